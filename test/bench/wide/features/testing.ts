import assert from 'node:assert/strict';
import { defineJob, unchecked } from '../../../../functions/package/index.ts';
import { leasehold } from '../../../../functions/package/node.ts';
import { checkDeploy } from '../../../../functions/package/testing.ts';
import { createTestQueue } from '../../../../functions/testing/pglite.ts';
import type { TestQueue } from '../../../../functions/testing/pglite.ts';
import type { NodeJobs } from '../../../../functions/platforms/node/leasehold.ts';
import { SILENT_LOGGER } from '../../support/silent-logger.ts';
import { each, range } from '../feature.ts';
import type { Feature } from '../feature.ts';
import { countRows, settle } from '../jobs.ts';

const drip = defineJob({
  type: 'drip',
  schema: unchecked<number>(),
  run: (job, ctx) => each(range(job.payload), (index) => ctx.sleep(`s${index}`, '1 h')),
});

/** Jobs with the same payload wait at the same place. */
const waiting = defineJob({
  type: 'waiting',
  schema: unchecked<number>(),
  run: async (job, ctx) => {
    await each(range(job.payload), (index) => ctx.step(`s${index}`, () => index));
    await ctx.sleep('rest', '1 h');
  },
});

async function withQueue<Value>(use: (jobs: NodeJobs, queue: TestQueue) => Promise<Value>) {
  const jobs = leasehold({ jobs: [drip], logger: SILENT_LOGGER });
  const { PGlite } = await import('@electric-sql/pglite');
  const database = new PGlite();
  const queue = await createTestQueue(jobs, database);
  try {
    return await use(jobs, queue);
  } finally {
    await queue.close();
    if (!database.closed) await database.close();
  }
}

export const TESTING: readonly Feature[] = [
  {
    name: 'create-test-queue',
    size: 2,
    kit: ({ n }) => each(range(n), () => withQueue((_, queue) => queue.list())),
  },
  {
    // This includes creating one queue.
    name: 'advance',
    size: 10,
    kit: ({ n }) =>
      withQueue(async (jobs, queue) => {
        const job = await jobs.enqueue(drip, n);
        await queue.advance(`${n + 1} h`);
        return await jobs.result(job);
      }),
  },
  {
    name: 'check-deploy',
    size: 100,
    app: { jobs: [waiting], suspendGrace: '0 s' },
    prepare: async (round) => {
      await round.jobs.enqueue(range(round.n).map((index) => waiting.job(index % round.keys)));
      await round.jobs.runDue();
      await settle(round);
    },
    code: async ({ jobs }) => assert.deepEqual(await checkDeploy(jobs), []),
    count: countRows(`leasehold.steps where name = 'rest'`),
  },
];
