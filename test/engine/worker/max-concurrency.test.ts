/** Resident workers under the `maxConcurrency` of their app. */
import { expect, test } from 'vitest';

import { leasehold } from '../../../functions/package/node.ts';
import { defineJob } from '../../../shared/handlers/define-job.ts';
import { NO_GRACE } from '../../support/clock.ts';
import { addJob, claimJob } from '../../support/sql/lease-core.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const db = await useDatabase({ clock: 'running' });

const createApp = (maxConcurrency: number, jobs: Parameters<typeof leasehold>[0]['jobs']) =>
  leasehold({ jobs, maxConcurrency, database: db.pool, ...NO_GRACE, logger: new RecordingLog() });

async function add(types: string): Promise<void> {
  for (const type of types) await addJob(db.sql, { queue: type, type, payload: null });
}

test('a second process gets no slot while the first has all', async () => {
  const end = Promise.withResolvers<void>();
  let started = 0;
  const job = defineJob({ type: 'a', run: () => ((started += 1) <= 2 ? end.promise : undefined) });
  await add('aaaaa');
  const first = createApp(2, [job]).runDue();
  await expect.poll(() => started, { timeout: 20_000 }).toBe(2);
  const second = await createApp(2, [job]).runDue();
  end.resolve();
  expect([(await first).succeeded, second.succeeded]).toEqual([5, 0]);
});

test(
  'queues take turns in the one slot that another process leaves',
  { tags: 'slow' },
  async () => {
    const order: string[] = [];
    const jobs = ['a', 'b', 'c'].map((type) =>
      defineJob({ type, run: () => void order.push(type) }),
    );
    await add('abc'.repeat(12));
    await claimJob(db.sql, 'a');
    await createApp(2, jobs).runDue();
    expect([order.length, new Set(order.slice(0, 9)).size]).toEqual([35, 3]);
  },
);

test('one slot is enough for a whole batch, and for a parent with its child', async () => {
  const sizes: number[] = [];
  const batch = defineJob({ type: 'b', runBatch: (jobs) => void sizes.push(jobs.length) });
  const child = defineJob({ type: 'c', run: () => 1 });
  const parent = defineJob({ type: 'p', run: (_, ctx) => ctx.call('child', child) });
  await add('bbbp');
  const { succeeded } = await createApp(1, [batch, child, parent]).runDue();
  expect([sizes, succeeded]).toEqual([[3], 5]);
});

test('no queue loses its slot to a report that is still on its way', { tags: 'slow' }, async () => {
  let order = '';
  const jobs = ['a', 'b', 'c'].map((type) => defineJob({ type, run: () => void (order += type) }));
  await add('abc'.repeat(12));
  await createApp(1, jobs).runDue();
  expect(order).toBe('abc'.repeat(12));
});
