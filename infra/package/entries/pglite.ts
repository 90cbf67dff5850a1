/** `leasehold/pglite`: lets you test your app against a real queue without running a database server. */
export { createTestQueue } from '../../../functions/testing/pglite.ts';
export type { TestJob, TestQueue, TestQueueOptions } from '../../../functions/testing/pglite.ts';
export type { PGliteDatabase } from '../../../functions/testing/neon.ts';
