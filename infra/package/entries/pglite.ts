/** `leasehold/pglite`: tests of your app with a real queue, and without a server. */
export { createTestQueue } from '../../../functions/testing/pglite.ts';
export type {
  PGliteDatabase,
  TestJob,
  TestQueue,
  TestQueueOptions,
} from '../../../functions/testing/pglite.ts';
