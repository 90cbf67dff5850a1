/** What work takes from the key of a limit, and what it gives back. */
import { beforeEach, expect, test } from 'vitest';

import { advanceClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { expireLease } from '../../../support/sql/lease-core.ts';
import type { Lease } from '../../../support/sql/lease-core.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';

const db = await useDatabase();
const scene = withQueue(db);

beforeEach(async () => {
  await db.pool.query(`insert into leasehold.limits (id, units, per_ms, burst, concurrency)
    values ('api', 10, 100000, 10, null), ('plan', null, null, null, 2)`);
});

const toRequests = ({ job_id, fencing_token }: Lease, use: object, step: string) =>
  JSON.stringify([{ job_id, fencing_token, step, limits: [{ key_id: 'api:a', cost: 1, ...use }] }]);
const acquire = (job: Lease, use = {}, step = '') =>
  scene.value(
    `select coalesce(notice ->> 'code', outcome) from leasehold.acquire_limits($1, $2)`,
    job.owner,
    toRequests(job, use, step),
  );
const release = (job: Lease, use = {}, step = '') =>
  scene.value('leasehold.release_limits($1)', toRequests(job, use, step));
const debts = () => db.select('select round(debt) from leasehold.limit_keys order by id');
const pausedSeconds = () =>
  db.select(
    `select round(date_part('epoch', paused_until - clock_timestamp())) from leasehold.limit_keys order by id`,
  );
const get = (name: string) => scene.value(`leasehold.get_limit($1, 'a')`, name);
const set = (name: string, key: string, values: object) =>
  scene.value('leasehold.set_limit($1, $2, $3)', name, key, values);
const PLAN = { key_id: 'plan:a' };

test('a later pause extends that of its own key, and never shortens it', async () => {
  const job = await scene.start();
  await acquire(job, { key_id: 'api:b' });
  for (const step of 'abc') await acquire(job, {}, step);
  await release(job, { pause_ms: 5000 }, 'a');
  await release(job, { pause_ms: 20_000 }, 'b');
  await release(job, { pause_ms: 1000 }, 'c');
  expect(await pausedSeconds()).toEqual([20, null]);
});

test('a pause that is over is not shown, and the key can be paused again', async () => {
  const job = await scene.start();
  await acquire(job, {}, 'a');
  await release(job, { pause_ms: 1000 }, 'a');
  await advanceClock(db.pool, '2 s');
  expect(await get('api')).toMatchObject({ paused_until: null });
  expect(await acquire(job, {}, 'b')).toBe('acquired');
  await release(job, { pause_ms: 5000 }, 'b');
  expect(await acquire(job, {}, 'c')).toBe('waiting');
});

test('a pause also stops a key without a rate', async () => {
  const job = await scene.start();
  await acquire(job, PLAN, 'a');
  await release(job, { ...PLAN, pause_ms: 5000 }, 'a');
  expect(await acquire(job, PLAN, 'b')).toBe('waiting');
});

test('a pause lasts up to the longest backoff of its queue, if that is more than an hour', async () => {
  await scene.configure({ backoff_max_ms: 7_200_000 });
  const job = await scene.start();
  await acquire(job);
  await release(job, { pause_ms: 9_000_000 });
  expect(await pausedSeconds()).toEqual([7200]);
});

test.for([
  [60_000, 360],
  [7_200_000, 720],
])(
  'with a backoff of up to %i ms, wrong costs leave a debt of %i',
  async ([backoff_max_ms, debt = 0]) => {
    await scene.configure({ backoff_max_ms });
    const job = await scene.start();
    for (const step of 'ab') await acquire(job, {}, step);
    for (const step of 'ab') await release(job, { cost: 1e12 }, step);
    await advanceClock(db.pool, '1000 s');
    expect(await scene.value(`leasehold.list_limits() #> '{limits,0,keys,0,debt}'`)).toBeCloseTo(
      debt - 100,
      0,
    );
  },
);

test('the bound on debt forgives no estimate', async () => {
  await set('api', 'a', { units: 5, per_ms: 86_400_000 });
  const job = await scene.start();
  await acquire(job, { cost: 5 });
  await release(job, { cost: 6 });
  expect(await debts()).toEqual([5]);
});

test('a reset clears the debt of its own key and moves the list on, and new values do not', async () => {
  const job = await scene.start();
  for (const key_id of ['api:a', 'api:b']) {
    await acquire(job, { key_id }, 'a');
    await release(job, { key_id, cost: 100 }, 'a');
  }
  expect(await acquire(job, {}, 'b')).toBe('waiting');
  await set('api', 'b', { units: 1, per_ms: 1000 });
  expect(await set('api', 'a', {})).toMatchObject({ debt: 0 });
  expect(await debts()).toEqual([10, 100]); // the burst stays spent
  await advanceClock(db.pool, '10 s');
  await scene.value('leasehold.promote_waiting()');
  expect(await acquire(job, {}, 'b')).toBe('acquired');
  expect(
    await db.select(
      `select details #>> '{fields,0,name}' from leasehold.queue_events where type = 'limit_reset'`,
    ),
  ).toEqual(['debt']);
});

test('a cost that could underflow is rejected', async () => {
  await expect(acquire(await scene.start(), { cost: 5e-324 })).rejects.toThrow('from 1e-6');
});

test('an older job is not blocked by the room that its flow has kept for a younger one', async () => {
  const [old, young, holder] = [await scene.start(), await scene.start(), await scene.start()];
  const limits = ['plan:a', 'plan:b'].map((key_id) => ({ key_id, cost: 1 }));
  const askForBoth = ({ job_id, fencing_token, owner }: Lease) =>
    scene.value(
      'select outcome from leasehold.acquire_limits($1, $2)',
      owner,
      JSON.stringify([{ job_id, fencing_token, step: 'both', limits }]),
    );
  for (const key of 'ab') await set('plan', key, { concurrency: 1 });
  await acquire(holder, { key_id: 'plan:b' }, 'b');
  await askForBoth(young);
  for (const [take, free] of ['ab', 'ba']) {
    await acquire(holder, { key_id: `plan:${take}` }, take);
    await release(holder, { key_id: `plan:${free}` }, free);
  }
  expect(await db.select(`select job_id from leasehold.permits where state = 'reserved'`)).toEqual([
    young.job_id,
  ]);
  await askForBoth(old);
  await release(holder, { key_id: 'plan:b' }, 'b');
  expect(await db.select('select job_id from leasehold.tickets where due_at is not null')).toEqual([
    old.job_id,
  ]);
});

test('a repeated call neither charges nor refunds twice', async () => {
  const job = await scene.start();
  await acquire(job, { cost: 4 });
  await acquire(job, { cost: 4 });
  expect(await debts()).toEqual([4]);
  await release(job, { cost: 3 });
  await release(job, { cost: 3 });
  expect(await debts()).toEqual([3]);
});

test('neither idle time nor a refund fills a bucket beyond its burst', async () => {
  const job = await scene.start();
  await acquire(job, {}, 'a');
  await advanceClock(db.pool, '10 s');
  await release(job, { cost: 0 }, 'a');
  expect(await debts()).toEqual([0]);
  await advanceClock(db.pool, '10 s');
  await acquire(job, { cost: 10 }, 'b');
  expect(await acquire(job, {}, 'c')).toBe('waiting');
});

test('a cost may be as high as the burst of its own key, and no higher', async () => {
  await set('api', 'a', { units: 10, per_ms: 1000, burst: 20 });
  const job = await scene.start();
  expect(await acquire(job, { cost: 21 })).toBe('never_fits');
  expect(await acquire(job, { cost: 20, key_id: 'api:b' })).toBe('never_fits');
  expect(await acquire(job, { cost: 20 })).toBe('acquired');
});

test('a key with its own rate does not inherit the declared burst', async () => {
  await set('api', 'a', { units: 50, per_ms: 1000 });
  expect(await acquire(await scene.start(), { cost: 50 })).toBe('acquired');
});

test('a step may take any rate, but a permit only if its job holds none', async () => {
  const [rated, holder] = [await scene.start(), await scene.start()];
  await acquire(rated);
  await acquire(holder, PLAN);
  expect(await acquire(rated, {}, 'a')).toBe('acquired');
  expect(await acquire(rated, PLAN, 'b')).toBe('acquired');
  expect(await acquire(holder, {}, 'a')).toBe('acquired');
  expect(await acquire(holder, { key_id: 'plan:b' }, 'b')).toBe('second_permit');
  expect(await acquire(holder, PLAN, 'b')).toBe('second_permit');
});

test('a job that resumes pays its rate again only after a crash', async () => {
  const job = await scene.start();
  await scene.waitFor(job);
  await scene.signal(job);
  await acquire(await scene.claim());
  expect(await debts()).toEqual([0]);
  await expireLease(db.pool, job.job_id);
  await acquire(await scene.claim());
  expect(await debts()).toEqual([1]);
});

test('a job that stops for other code as it resumes still pays nothing', async () => {
  const job = await scene.start();
  await scene.waitFor(job);
  await scene.signal(job);
  const { job_id, owner, fencing_token } = await scene.claim();
  const error = { code: 'step_not_reached', message: 'Mark it.' };
  await scene.value('leasehold.decline($1, $2, $3, $4)', job_id, owner, fencing_token, error);
  await scene.value(`leasehold.retry($1, 'Go on', 'maria', p_anyway => true)`, `["${job_id}"]`);
  await acquire(await scene.claim());
  expect(await debts()).toEqual([0]);
});

test('a permit counts neither while its job waits, nor for the next lease', async () => {
  const job = await scene.start();
  await acquire(job, PLAN);
  expect(await get('plan')).toMatchObject({ running: 1 });
  await scene.waitFor(job);
  expect(await get('plan')).toMatchObject({ running: 0 });
  await scene.resumeAfterTimeout(job);
  expect(await get('plan')).toMatchObject({ running: 0 });
});

test('new values of a key replace all of its old ones, and the rest is as declared', async () => {
  await set('plan', 'a', { concurrency: 5 });
  expect(await set('plan', 'a', { units: 3, per_ms: 1000 })).toMatchObject({
    values: { units: 3, concurrency: 2 },
  });
});

test('the use of the window before counts by the part that still overlaps', async () => {
  await db.pool.query(
    `select test_clock.advance((100 - extract(epoch from clock_timestamp()) % 100 + 25) * interval '1 s')`,
  );
  const used = () => scene.value(`round((leasehold.get_limit('api', 'a') -> 'used')::float8)`);
  await acquire(await scene.start(), { cost: 8 });
  await advanceClock(db.pool, '100 s');
  expect(await used()).toBe(6);
  const job = await scene.claim();
  for (const step of 'ab') await acquire(job, {}, step);
  expect(await used()).toBe(8);
  await advanceClock(db.pool, '200 s');
  expect(await used()).toBe(0);
});

test('a wait for a limit keeps the counts of errors and the retry time of its job', async () => {
  await acquire(await scene.start(), { cost: 10 });
  const job = await scene.start({ retry_for_seconds: 20 });
  await db.pool.query(
    'update leasehold.job_state set attempt = 4, unknown_failures = 2, lease_expiries = 1',
  );
  expect([await acquire(job), await acquire(job)]).toEqual(['suspended', 'suspended']);
  await advanceClock(db.pool, '1 min');
  await scene.value('leasehold.promote_waiting()');
  expect(
    await scene.value(
      `select array[attempt, unknown_failures, lease_expiries, date_part('epoch', retry_until - run_at)::int]
       from leasehold.job_state where job_id = $1`,
      job.job_id,
    ),
  ).toEqual([3, 2, 1, 20]);
});

test('a step that asks again keeps its place, and so do the other steps of its job', async () => {
  const job = await scene.start();
  const tickets = () =>
    db.select('select (place, step, since)::text from leasehold.tickets order by step');
  for (const step of 'abcd') await acquire(job, PLAN, step);
  const before = await tickets();
  await advanceClock(db.pool, '1 s');
  expect(await acquire(job, PLAN, 'c')).toBe('waiting');
  expect(await tickets()).toEqual(before);
  expect(await get('plan')).toMatchObject({
    running: 2,
    waiting: { count: 2 },
    oldest: [{ step: 'c' }, { step: 'd' }],
  });
});

test('jobs get their permits back oldest first, and before a newer job starts', async () => {
  await set('plan', 'a', { concurrency: 1 });
  const [first, second] = [await scene.start(), await scene.start()];
  const [newer, holder] = [await scene.start(), await scene.start()];
  for (const job of [holder, newer]) await acquire(job, PLAN);
  for (const job of [second, first]) {
    await scene.waitFor(job);
    await scene.signal(job);
    expect(await acquire(await scene.claim(), PLAN)).toBe('suspended');
  }
  await release(holder, PLAN);
  for (const { job_id } of [first, second, newer]) {
    const next = await scene.claim();
    expect([next.job_id, await acquire(next, PLAN)]).toEqual([job_id, 'acquired']);
    await release(next, PLAN);
  }
});
