/** `leasehold/api-docs`: serves the HTTP API's documentation from your app. */
export { apiDocs } from '../extensions/api-docs.ts';
