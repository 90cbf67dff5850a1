/** Seed scripts and imports set `session_replication_role = replica`, which turns our triggers off too. */
import { expect, test } from 'vitest';

import {
  defineEvent,
  defineJob,
  defineLimit,
  unchecked,
} from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { NO_GRACE } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const db = await useDatabase();

const one = defineLimit({ name: 'one', concurrency: 1 });
const createJobs = (jobs) =>
  leasehold({ ...NO_GRACE, database: db.pool, logger: new RecordingLog(), jobs, limits: [one] });
async function withoutTriggers(jobs, work) {
  await jobs.transaction(db.pool, async (tx) => {
    await tx.query('set local session_replication_role = replica');
    await work(tx);
  });
}

test.each([
  ['an ordering key', { orderingKey: () => 'k' }],
  ['a fair share', { fairShare: () => 'k' }],
  ['a limit', { limit: one }],
  ['no key', {}],
])('jobs with %s run, also in a new queue', async (_name, options) => {
  const ran = [];
  const job = defineJob({
    type: 'import',
    schema: unchecked(),
    ...options,
    run: ({ payload }) => void ran.push(payload),
  });
  const jobs = createJobs([job]);
  await withoutTriggers(jobs, async (tx) => {
    for (const row of [1, 2, 3]) await jobs.enqueue(job, row, { tx });
  });
  expect((await db.pool.query(`select from leasehold.queues where name = 'import'`)).rowCount).toBe(
    1,
  );
  await jobs.runDue();
  expect(ran.toSorted((one, other) => one - other)).toEqual([1, 2, 3]);
});

test('an event wakes the job that waits for it', async () => {
  const paid = defineEvent({ type: 'paid', schema: unchecked(), key: () => 'k' });
  const order = defineJob({ type: 'order', run: (_job, ctx) => ctx.waitFor(paid, { key: 'k' }) });
  const jobs = createJobs([order]);
  const { id } = await jobs.enqueue(order);
  await jobs.runDue();
  await withoutTriggers(jobs, (tx) => jobs.publish(paid, 10, { tx }));
  await jobs.runDue();
  expect(await jobs.get(id)).toMatchObject({ state: 'succeeded', result: 10 });
});
