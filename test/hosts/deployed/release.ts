/** `npm run accept` deploys this file twice, with another value the second time. */
export const RELEASE: string = 'first release';
