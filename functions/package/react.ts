/** `leasehold/react`: shows a job while it runs. */
export { useJob } from '../react.ts';
export type { UsedJob } from '../react.ts';
export type { WatchToken } from '../../shared/output/tokens.ts';
