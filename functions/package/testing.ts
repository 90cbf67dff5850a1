/** `leasehold/testing`: runs a job in a test, without a database. */
export { rehearse } from '../leasehold/testing/rehearse.ts';
export type { Rehearsed, RehearseOptions } from '../leasehold/testing/rehearse.ts';
export { runBatchOnce, runOnce } from '../leasehold/testing/run-once.ts';
export type { Ran, RanBatch } from '../leasehold/testing/run-once.ts';
