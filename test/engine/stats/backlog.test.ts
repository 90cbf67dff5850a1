/** The chart of the backlog, and a job's place in it. */
import { beforeEach, expect, test } from 'vitest';

import { callRow, callValue } from '../../../shared/database/call-sql.ts';
import { describeLine } from '../../../shared/health/wait-reason.ts';
import { job as jobSchema } from '../../../shared/jobs/schemas.ts';
import { readStats } from '../../../shared/stats/stats.ts';
import { advanceClock, advanceClockTo } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { BY_MARIA } from '../../support/sql/job-states.ts';
import { claimJob, newJob } from '../../support/sql/lease-core.ts';
import { callStep } from '../../support/sql/step-calls.ts';
import { withQueue } from '../../support/sql/with-queue.ts';
import { rollUpAll } from './support/history.ts';

const db = await useDatabase();
const scene = withQueue(db);
const { sql, pool } = db;
const { queue } = scene;
const limits = [{ key_id: 'plan:', cost: 1 }];

// Otherwise a minute could end during a test.
beforeEach(() => advanceClockTo(pool, `select date_trunc('minute', now()) + '70 s'`));

test('the chart shows how a backlog grew, keeps it after it has drained, and ends it there', async () => {
  await add(7, { queue: 'other' });
  const ids = await add(2);
  await advanceClock(pool, '2 min');
  ids.push(...(await add(1)));
  await advanceClock(pool, '1 min');
  expect((await stats()).backlog.series.slice(-5)).toEqual([0, 2, 2, 3, 3]);
  await rollUpAll(db);
  expect((await stats()).backlog.series.slice(-5)).toEqual([0, 2, 2, 3, 3]);

  for (const job_id of ids) await callValue(sql, 'cancel', { job_id, ...BY_MARIA });
  await advanceClock(pool, '2 min');
  const { series, ...now } = (await stats()).backlog;
  expect(series.slice(-7)).toEqual([0, 2, 2, 3, 3, 0, 0]);
  expect(now).toEqual({ count: 0, oldest_at: null });
  const week = await readStats(sql, { range: '7d', byType: false });
  expect(Math.max(...week.backlog.series)).toBe(10);

  await advanceClock(pool, '15 days');
  await rollUpAll(db);
  expect(await db.select('select distinct queue from leasehold.backlog_stats')).toEqual(['other']);
});

test('in buckets of seconds, a drained backlog ends when its last job starts, not with that minute', async () => {
  await add(2);
  await rollUpAll(db);
  const readLastBars = async () =>
    (await readStats(sql, { range: '1h', byType: false, fit: true })).backlog.series.slice(-4);
  await claimJob(sql, queue);
  await advanceClock(pool, '9 s');
  expect(await readLastBars()).toEqual([2, 2, 2, 2]);
  await claimJob(sql, queue);
  await advanceClock(pool, '6 s');
  expect(await readLastBars()).toEqual([2, 2, 0, 0]);
});

test('the wait of a step for its limit is backlog at first, and a waiting time once it is over', async () => {
  await scene.configure({ lease_seconds: 3600, timeout_seconds: 3600 });
  const holder = await acquire('');
  await callStep(sql, await acquire('call'), 'wait', 'call', 'step');
  await advanceClock(pool, '10 min');
  expect((await stats()).backlog.series.filter(Boolean)).toHaveLength(11);
  await callRow(sql, 'release_limits', { requests: [{ ...holder, limits }] });
  await claimJob(sql, queue);
  expect((await stats()).total.wait_p95_ms).toBeGreaterThan(500_000);
});

test('in a full queue, a job stands behind higher priorities, and names the holder and the pause', async () => {
  await scene.configure({ concurrency: 1 });
  const [holder, ...ids] = await add(3);
  await claimJob(sql, queue);
  ids.push(...(await add(1, { priority: 'high' })));
  expect(await countAhead(ids)).toEqual([1, 2, 0]);
  await callValue(sql, 'set_queue_paused', { queue, paused: true, ...BY_MARIA });
  const job = await read(ids[0]);
  expect(job.line?.holders).toEqual([holder]);
  expect(describeLine(job, 0)).toEqual([
    'Queue paused by maria: checked',
    'This job is number 2 in line',
  ]);
});

test.for([{}, { key_mode: 'fair' }] as const)(
  'a key has its own line, with %o',
  async (settings) => {
    await scene.configure(settings);
    await add(3, { ordering_key: 'other' });
    const [, ...ids] = await add(4, { ordering_key: 'own' });
    expect(await countAhead(ids)).toEqual([0, 1, 2]);
  },
);

test('in the line of a limit, types take turns behind the holder of the permit', async () => {
  const holder = await acquire('');
  const ids = [...(await add(3, { limits, type: 'a' })), ...(await add(2, { limits, type: 'b' }))];
  expect(await countAhead(ids)).toEqual([0, 2, 4, 1, 3]);
  expect((await read(ids[0])).line?.holders).toEqual([holder.job_id]);
});

test.for([{}, { limits }])('counting a line stops at 1,000, with %o', async (job) => {
  await acquire('');
  await add(1000, job);
  const last = await read((await add(3, job))[2]);
  expect(describeLine(last, 0)).toEqual(['More than 1000 jobs are ahead of this one']);
});

async function add(length: number, job: object = {}): Promise<string[]> {
  const jobs = Array.from({ length }, () => ({ ...newJob({ queue }), ...job }));
  await pool.query(`select leasehold.enqueue_batch($1, 'test')`, [JSON.stringify(jobs)]);
  await advanceClock(pool, 2);
  return jobs.map(({ id }) => id);
}

/** Starts a job, which asks for the only permit. */
async function acquire(step: string) {
  await pool.query(
    `insert into leasehold.limits (id, concurrency) values ('plan', 1) on conflict do nothing`,
  );
  await add(1);
  const lease = await claimJob(sql, queue);
  await callRow(sql, 'acquire_limits', {
    requests: [{ ...lease, step, limits }],
    owner: lease.owner,
  });
  return lease;
}

const stats = () => readStats(sql, { range: '1h', queues: [queue], byType: true });
const read = async (job_id = '') => jobSchema.parse(await callValue(sql, 'get_job', { job_id }));
const countAhead = (ids: string[]) =>
  Promise.all(ids.map(async (id) => (await read(id)).line?.ahead.count));
