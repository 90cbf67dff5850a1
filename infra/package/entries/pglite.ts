/** `leasehold/pglite`: tests of your app with a real queue, and without a server. */
export { createTestQueue } from '../../pglite.ts';
export type { PGliteDatabase, TestJob, TestQueue, TestQueueOptions } from '../../pglite.ts';
