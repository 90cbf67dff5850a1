/** `leasehold/react`: a React hook for showing a job's live status. */
export { useJob } from '../react.ts';
export type { UsedJob } from '../react.ts';
export type { WatchToken } from '../../shared/output/tokens.ts';
