/** `jobs.runDue()`, for scripts and outside schedulers. */
import { expect, test } from 'vitest';

import { defineJob, unchecked } from '../../../functions/package/index.ts';
import type { Job } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { publisher } from '../../../functions/package/relay.ts';
import { advanceAllClocks, advanceAllClocksTo, NO_GRACE } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { appendMany, pendingCount } from '../outbox/support/outbox.ts';
import { FAR_DAY } from '../schedules/support/far-day.ts';

const db = await useDatabase({ clock: 'running' });

const createJobs = (jobs: Job[], environment = 'production') =>
  leasehold({ jobs, database: db.pool, ...NO_GRACE, logger: new RecordingLog(), environment });

test('runs a backlog, children, their parent and the jobs of a key, and tells when to come again', async () => {
  let [running, most] = [0, 0];
  const allSlotsBusy = Promise.withResolvers<void>();
  const child = defineJob({
    type: 'child',
    schema: unchecked<string>(),
    run: async ({ payload }) => {
      most = Math.max(most, (running += 1));
      if (running === 3) allSlotsBusy.resolve();
      await allSlotsBusy.promise;
      await db.pool.query('select');
      running -= 1;
      if (payload === 'bad') throw new Error('No.');
    },
  });
  const parent = defineJob({
    type: 'parent',
    run: async (_, ctx) => {
      await ctx.spawn('all', [
        child.job('a', { orderingKey: 'k' }),
        child.job('b', { orderingKey: 'k' }),
      ]);
      await ctx.join('all');
    },
  });
  const jobs = createJobs([child, parent]);
  await jobs.enqueue([
    parent.job(),
    child.job('bad', { maxAttempts: 1 }),
    ...Array.from({ length: 110 }, () => child.job('c')),
  ]);
  const { runAt } = await jobs.enqueue(child, 'later', { delay: '1 h' });

  const { nextRunAt, succeeded, failed } = await jobs.runDue({ concurrency: 3 });
  expect([succeeded, failed, most, running]).toEqual([113, 1, 3, 0]);
  expect(Math.abs(Number(nextRunAt) - Number(runAt))).toBeLessThan(5000);
});

test('a job of another queue starts while a backlog still runs', { tags: 'slow' }, async () => {
  const gate = Promise.withResolvers<void>();
  const started: string[] = [];
  const bulk = defineJob({ type: 'bulk', run: () => (started.push('bulk'), gate.promise) });
  const urgent = defineJob({ type: 'urgent', run: () => void started.push('urgent') });
  const jobs = createJobs([bulk, urgent]);
  await jobs.enqueue([bulk.job(), bulk.job()]);
  const running = jobs.runDue({ concurrency: 3 });
  try {
    await expect.poll(() => started).toHaveLength(2);
    await createJobs([urgent]).enqueue([urgent.job()]);
    await expect.poll(() => started, { timeout: 10_000 }).toContain('urgent');
  } finally {
    gate.resolve();
  }
  expect(await running).toMatchObject({ succeeded: 3 });
});

test.each([
  ['plain', {}],
  ['ordered', { orderingKey: () => 'k' }],
  ['fair', { fairShare: () => 'k' }],
])(
  'a %s job of an unknown type rests until a version knows it',
  { tags: 'slow' },
  async (queue, options) => {
    const known = defineJob({ ...options, queue, type: `${queue}.old`, run: () => undefined });
    const added = defineJob({ ...options, queue, type: `${queue}.new`, run: () => undefined });
    const listed = () => db.sql.query('select from leasehold.quarantined_jobs(10)', []);
    const older = createJobs([known]);
    await older.runDue();
    await older.enqueue([added.job()]);
    expect(await older.runDue()).toMatchObject({ failed: 1 });
    expect(await listed()).toHaveLength(0);
    await advanceAllClocks(db.pool, '30 min');
    expect(await older.runDue()).toMatchObject({ failed: 0 });
    expect(await listed()).toHaveLength(1);
    expect(await createJobs([known, added]).runDue()).toMatchObject({ succeeded: 1 });
    expect(await listed()).toHaveLength(0);
  },
);

test('runs a cron that is due', async () => {
  const jobs = createJobs([
    defineJob({ type: 'yearly', cron: `0 0 ${FAR_DAY} *`, run: () => undefined }),
  ]);
  expect(await jobs.runDue()).toMatchObject({ succeeded: 0 });
  await advanceAllClocksTo(db.pool, 'select next_slot_at from leasehold.schedules');
  expect(await jobs.runDue()).toMatchObject({ succeeded: 1 });
});

test('after stopAfter it begins no job, and lets those that run finish', async () => {
  let begun = 0;
  const late = Promise.withResolvers<void>();
  const run = () => ((begun += 1), late.promise);
  const long = defineJob({ type: 'long', lease: '5 min', timeout: '5 min', maxAttempts: 1, run });
  const jobs = createJobs([long]);
  await jobs.enqueue([long.job(), long.job(), long.job()]);
  const running = jobs.runDue({ stopAfter: '1 min', concurrency: 2 });
  await expect.poll(() => begun).toBe(2);
  await advanceAllClocks(db.pool, '1 min');
  late.resolve();
  const result = await running;
  expect(result).toMatchObject({ succeeded: 2, failed: 0, other: 0 });
  expect(Number(result.nextRunAt)).toBeLessThan(Date.now() + 2000);
});

test.each([1, 20])(
  'after stopAfter it sends no more events of %i aggregates, and says that it is needed again',
  async (aggregates) => {
    let sent = 0;
    const late = Promise.withResolvers<void>();
    const use = [publisher(() => ((sent += 1), late.promise))];
    const jobs = leasehold({ jobs: [], database: db.pool, logger: new RecordingLog(), use });
    for (let at = 0; at < aggregates; at += 1) await appendMany(db.pool, `order ${at}`, 5);
    const running = jobs.runDue({ stopAfter: '20 s' });
    await expect.poll(() => sent).toBeGreaterThan(0);
    await advanceAllClocks(db.pool, '20 s');
    const begun = sent;
    late.resolve();
    const { nextRunAt } = await running;
    expect(sent).toBe(begun);
    expect(await pendingCount(db.pool)).toBe(aggregates * 5 - begun);
    expect(Number(nextRunAt)).toBeLessThan(Date.now() + 2000);
  },
);

test('throws in the database of another environment, and for a wrong option', async () => {
  await createJobs([]).runDue();
  await expect(createJobs([], 'preview').runDue()).rejects.toMatchObject({
    code: 'environment_mismatch',
  });
  await expect(createJobs([]).runDue({ concurrency: 0 })).rejects.toThrow(
    'concurrency must be an integer',
  );
  expect(() => leasehold({ jobs: [], log: console } as never)).toThrow(
    'log is not an option of this leasehold()',
  );
  for (const options of [undefined, null, {}, { jobs: {} }])
    expect(() => leasehold(options as never)).toThrow('jobs must be a list of jobs');
});
