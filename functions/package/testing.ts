/** `leasehold/testing`: runs a job in a test, without a database. */
export { runBatchOnce, runOnce } from '../leasehold/run-once.ts';
export type { Ran, RanBatch } from '../leasehold/run-once.ts';
