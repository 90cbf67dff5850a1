import { afterAll, expect, test } from 'vitest';

import { rollUpStats } from '../../../shared/stats/roll-up.ts';
import { listErrors, readStats } from '../../../shared/stats/stats.ts';
import { breaksInvariant } from '../../support/audit.ts';
import { addJob } from '../../support/sql/lease-core.ts';
import { advanceClock, shareClock } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { untilBlocked } from '../../support/locks.ts';
import { waitForStableLog } from '../../support/stable-log.ts';
import { addCompletions, rollUpAll } from './support/history.ts';

const db = await useDatabase();
const session = await db.pool.connect();
afterAll(async () => {
  session.release(true);
});

const stats = (queue: string, range: '1h' | '24h' | '7d' = '1h') =>
  readStats(db.sql, { range, queues: [queue], byType: true });
const done = async (queue: string) => (await stats(queue)).total.done;
const rows = async (text: string) => (await db.pool.query<object>(text)).rows;

test('leasehold.current_stats: an event counts in the step of its own time, before and after the roll-up', async () => {
  const job = await addJob(db.sql, { queue: 'ages' });
  const ages = ['10 min', '90 min', '30 hours', '10 days', '20 days'];
  for (const [index, ago] of ages.entries()) await addCompletions(db.pool, job, 2 ** index, ago);
  const {
    rows: [newest],
  } = await db.pool.query<{ at: Date }>('select max(ended_at) as at from leasehold.attempts');
  for (let round = 0; round < 2; round += 1) {
    const hour = await stats('ages');
    expect(hour).toMatchObject({ total: { done: 1 }, done_before: 2 });
    expect(hour.series.done.indexOf(1)).toBe(
      Math.floor((Number(newest?.at) - Date.parse(hour.from)) / 60_000),
    );
    expect(hour.parts).toEqual([
      {
        name: 'email.send',
        total: hour.total,
        done: hour.series.done,
        failed: hour.series.retried,
        lost: hour.series.dead,
      },
    ]);
    expect(await stats('ages', '24h')).toMatchObject({ total: { done: 3 }, done_before: 4 });
    expect(await stats('ages', '7d')).toMatchObject({ total: { done: 7 }, done_before: 8 });
    await rollUpAll(db);
  }
});

test(
  'the first minutes come in steps of seconds, unless the history cannot tell them all',
  { tags: 'slow' },
  async () => {
    const fitted = (queue: string) =>
      readStats(db.sql, { range: '1h', queues: [queue], byType: true, fit: true });
    const young = await addJob(db.sql, { queue: 'young' });
    const older = await addJob(db.sql, { queue: 'older' });
    await addCompletions(db.pool, older, 1, '20 min');
    await addCompletions(db.pool, young, 1, '20 s');
    await addCompletions(db.pool, young, 2, '10 s');
    await rollUpAll(db);
    await addCompletions(db.pool, young, 3);
    const { step_seconds, series } = await fitted('young');
    expect([step_seconds, series.done.filter(Boolean)]).toEqual([3, [1, 2, 3]]);
    expect(await stats('young')).toMatchObject({ step_seconds: 60 });
    expect(await fitted('older')).toMatchObject({ step_seconds: 60 });
    await addCompletions(db.pool, older, 9996);
    await rollUpAll(db);
    expect(await fitted('young')).toMatchObject({ step_seconds: 60, total: { done: 6 } });
  },
);

test('leasehold.count_events: percentiles are within 10%, across steps, roll-ups and new events', async () => {
  const job = await addJob(db.sql, { queue: 'times' });
  await addCompletions(db.pool, job, 3000, '20 min');
  await waitForStableLog(db.sql);
  await rows('select leasehold.roll_up_stats(1000)');
  await rollUpAll(db);
  await addCompletions(db.pool, job, 1000);
  const { total } = await stats('times');
  expect(total).toMatchObject({ done: 4000, wait_p50_ms: null });
  expect(Math.abs(Number(total.run_p50_ms) - 1000)).toBeLessThan(100);
  expect(Math.abs(Number(total.run_p95_ms) - 2800)).toBeLessThan(280);
});

test('leasehold.uncounted_events: a late commit counts once, and hides no later event', async () => {
  const job = await addJob(db.sql, { queue: 'late' });
  await session.query('begin');
  await addCompletions(session, job, 1);
  await addCompletions(db.pool, job, 2);
  await rollUpStats(db.sql, { calls: 1 });
  const meanwhile = await done('late');
  await session.query('commit');
  await rollUpAll(db);
  expect([meanwhile, await done('late')]).toEqual([2, 3]);
});

test.each(['commit', 'rollback'])(
  'overlapping roll-ups count once, after a %s of the first',
  async (end) => {
    await addCompletions(db.pool, await addJob(db.sql, { queue: end }), 5);
    await waitForStableLog(db.sql);
    await session.query('begin; select leasehold.roll_up_stats(100)');
    const second = rollUpStats(db.sql, { calls: 1 });
    await untilBlocked(db.pool);
    await session.query(end);
    await second;
    expect(await done(end)).toBe(5);
  },
);

test('a roll-up without new events writes nothing', async () => {
  await addCompletions(db.pool, await addJob(db.sql), 1);
  await rollUpAll(db);
  expect(
    await rows(
      'select leasehold.roll_up_stats(100) as events, pg_current_xact_id_if_assigned() as id',
    ),
  ).toEqual([{ events: 0, id: null }]);
});

test('leasehold.stats_gap: a read says from when on it has left events out', async () => {
  const job = await addJob(db.sql, { queue: 'behind' });
  await rollUpAll(db);
  await addCompletions(db.pool, job, 5000, '9 min');
  expect(await stats('behind')).toMatchObject({ complete_until: null, total: { done: 5000 } });
  await addCompletions(db.pool, job, 1, '5 min');
  const { complete_until: until, total } = await stats('behind');
  expect(total.done).toBe(5000);
  expect(
    await rows(
      `select leasehold.iso(max(ended_at)) as until from leasehold.attempts where job_id = '${job}'`,
    ),
  ).toEqual([{ until }]);
  await rollUpAll(db);
  expect(await stats('behind')).toMatchObject({ complete_until: null, total: { done: 5001 } });
});

test(
  'a queue keeps 100 types and codes per step, and its totals stay right',
  { tags: 'slow' },
  async () => {
    for (let n = 0; n < 120; n += 1) await addJob(db.sql, { queue: 'wide', type: `t${n}` });
    const { at } = await stats('wide');
    for (const types of [70, 120]) {
      breaksInvariant('no_lost_reports');
      await db.pool.query(
        `insert into leasehold.job_events (job_id, at, type, actor, next_state, error)
       select id, $1, 'failed', 'test', 'pending', jsonb_build_object('code', type)
       from leasehold.jobs where queue = 'wide' order by id limit $2`,
        [at, types],
      );
      await rollUpAll(db);
    }
    const { total, parts } = await stats('wide');
    const { groups } = await listErrors(db.sql, { range: '1h', queues: ['wide'] });
    expect([total.retried, parts.length, groups.length]).toEqual([190, 101, 101]);
    expect(parts[0]).toMatchObject({ name: '(other)', total: { retried: 20 } });
    expect(groups[0]).toMatchObject({ type: '(other)', fingerprint: '(other)', retried: 20 });
  },
);

test('steps that no chart shows are deleted', async () => {
  const job = await addJob(db.sql, { queue: 'old' });
  await addCompletions(db.pool, job, 1);
  await rollUpAll(db);
  await shareClock(db.pool);
  await advanceClock(db.pool, '3 days');
  await addJob(db.sql);
  await rollUpAll(db);
  expect(await rows(`select step_seconds from leasehold.stats where queue = 'old'`)).toEqual([
    { step_seconds: 7200 },
  ]);
});
