/** Also covers leasehold.is_expired_at, leasehold.will_expire and leasehold.expire. */
import { uuidv7 } from 'uuidv7';
import { expect, test } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import { callRow, callSql, callValue } from '../../../shared/database/call-sql.ts';
import { addJob, claimJob, claimJobs, expireLease, makeDue } from '../../support/sql/lease-core.ts';
import { wakeParents } from '../../support/sql/step-calls.ts';
import { useApp } from '../../support/app.ts';
import { advanceAllClocks, advanceClock } from '../../support/clock.ts';
import { withJobs } from '../../support/with-jobs.ts';

const code = defineJob({ type: 'code', expiresIn: '1 h', run: () => 'sent' });
const sleeper = defineJob({
  type: 'sleeper',
  expiresIn: '1 h',
  run: async (_job, ctx) => await ctx.sleep('rest', '2 h'),
});
const pulled = defineJob({ type: 'pulled', expiresIn: '1 h' });
const parent = defineJob({
  type: 'parent',
  run: async (_job, ctx) => {
    await ctx.spawn('children', [pulled.job()]);
    return await ctx.join('children', { onDeadChild: 'continue' });
  },
});
const { app, jobs, work } = withJobs(
  await useApp({ changesSchema: true, jobs: [code, sleeper, parent, pulled] }),
);
const { pool, sql } = app.database;

const EXPIRED = { state: 'cancelled', reason: 'expired' };
const HOUR = { expires_in_seconds: 3600 };
const read = async (id: string) => (await app.call('GET', `/v1/jobs/${id}`)).body;
const claim = async (queue: string, limit = 1) =>
  (await claimJobs(sql, { queue, owner: 'w', claim_id: uuidv7(), limit })).map((job) => job.job_id);
const passTheHour = () => advanceAllClocks(pool, '1 h');

test('a late job never starts, and the time counts from when it is due', async () => {
  const { id } = await jobs.enqueue(code);
  await passTheHour();
  await work('code');
  expect(await read(id)).toMatchObject({ ...EXPIRED, attempts: [] });

  const delayed = await jobs.enqueue(code, undefined, { delay: '1 day', expiresIn: '1 h' });
  expect(Date.parse(String((await read(delayed.id))['expires_at'])) - delayed.runAt.getTime()).toBe(
    3_600_000,
  );
  const runAt = new Date(delayed.runAt.getTime() + 86_400_000);
  await callValue(sql, 'edit_job', {
    job_id: delayed.id,
    run_at: runAt.toISOString(),
    priority: null,
    actor: 'ada',
  });
  expect(Date.parse(String((await read(delayed.id))['expires_at'])) - runAt.getTime()).toBe(
    3_600_000,
  );
});

test.each([
  ['one job', 1, {}],
  ['several jobs', 5, {}],
  ['an urgent job', 1, { priority: 'urgent' }],
  ['jobs of an ordering key', 1, { ordering_key: 'k' }],
] as const)(
  'a claim of %s ends the late ones, and takes the next',
  async (queue, limit, options) => {
    const late = [];
    for (let i = 0; i < 3; i += 1) late.push(await addJob(sql, { queue, ...HOUR, ...options }));
    const inTime = await addJob(sql, { queue, expires_in_seconds: 3660, ...options });
    await passTheHour();
    expect(await claim(queue, limit)).toEqual([inTime]);
    for (const id of late) expect(await read(id)).toMatchObject(EXPIRED);
  },
);

test('a late job gives its dedup key to a new one, but keeps its unique key', async () => {
  const job = { queue: 'keys', dedup_key: 'd', ...HOUR };
  const old = await addJob(sql, { ...job, unique_key: 'u' });
  expect(await addJob(sql, job)).toBe(old);
  await passTheHour();
  const fresh = await addJob(sql, job);
  expect(await read(old)).toMatchObject(EXPIRED);
  expect(await claim('keys')).toEqual([fresh]);
  expect(await addJob(sql, { queue: 'keys', unique_key: 'u' })).toBe(old);
});

test('a job keeps its dedup key while it runs, but not once it snoozes past its expiry', async () => {
  const job = { queue: 'snoozed', dedup_key: 'd', expires_in_seconds: 10 };
  const old = await addJob(sql, job);
  const lease = await claimJob(sql, job.queue);
  expect(await addJob(sql, job)).toBe(old);
  await callRow(sql, 'snooze', { ...lease, delay_ms: 60_000 });
  expect(await addJob(sql, job)).not.toBe(old);
});

test('the dispatcher records the crash of a late job before it ends the job', async () => {
  const id = await addJob(sql, { queue: 'crashed', ...HOUR });
  await claimJob(sql, 'crashed');
  await passTheHour();
  await pool.query('select leasehold.expire_jobs()');
  await pool.query('select leasehold.expire_jobs()');
  expect(await read(id)).toMatchObject({ ...EXPIRED, attempts: [{ outcome: 'lease_expired' }] });
});

test('a running attempt may finish, but no retry starts late, after a failure or a crash', async () => {
  const queue = 'retries';
  const start = async (seconds: number) => {
    await addJob(sql, { queue, expires_in_seconds: seconds });
    return await claimJob(sql, queue);
  };
  const [done, early, failed, crashed] = [
    await start(10),
    await start(3600),
    await start(10),
    await start(10),
  ];
  await advanceClock(pool, '10 s');
  const error = { code: 'timeout', message: 'No answer.' };
  expect(await callRow(sql, 'complete', done)).toMatchObject({ outcome: 'succeeded' });
  expect(await callRow(sql, 'fail', { ...early, error })).toMatchObject({ outcome: 'retrying' });
  expect(await callRow(sql, 'fail', { ...failed, error })).toMatchObject({ outcome: 'cancelled' });
  await expireLease(pool, crashed.job_id);
  expect(await claim(queue, 5)).not.toContain(crashed.job_id);
  for (const { job_id } of [failed, crashed]) expect(await read(job_id)).toMatchObject(EXPIRED);
});

test('a job that a person retries, or that sleeps between steps, no longer expires', async () => {
  const dead = await addJob(sql, { queue: 'dead', ...HOUR });
  await callRow(sql, 'fail', { ...(await claimJob(sql, 'dead')), error: {}, class: 'permanent' });
  await passTheHour();
  await callSql(sql, 'retry', { job_ids: [dead], reason: 'fixed', actor: 'ada' });
  expect(await claim('dead')).toEqual([dead]);

  const { id } = await jobs.enqueue(sleeper);
  await work('sleeper');
  await makeDue(pool, id);
  expect(await read(id)).toMatchObject({ expires_at: null });
  expect(await claim('sleeper')).toEqual([id]);
});

test('a child that expires in the claim of a pull worker wakes its parent', async () => {
  const { id } = await jobs.enqueue(parent);
  await work('parent');
  const { rows } = await pool.query(
    'select leasehold.next_wake() = expires_at as wakes_then from leasehold.job_state where expires_at is not null',
  );
  expect(rows).toMatchObject([{ wakes_then: true }]);
  await passTheHour();
  const soon = await pool.query(
    `select leasehold.next_wake() < now() + interval '1 min' as is_soon`,
  );
  expect(soon.rows).toEqual([{ is_soon: true }]);

  expect((await app.call('POST', '/v1/queues/pulled/claims', { body: {} })).body).toMatchObject({
    jobs: [],
  });
  expect(await wakeParents(sql)).toEqual(['parent']);
  await work('parent');
  expect(await jobs.get(id)).toMatchObject({
    state: 'succeeded',
    result: [{ state: 'cancelled' }],
  });
});

test('a job that becomes late during a claim does not count towards the rate of its queue', async () => {
  const queue = 'rated';
  const settings = { rate_limit_units: 2, rate_limit_per_ms: 86_400_000 };
  await app.call('PUT', `/v1/queues/${queue}`, { body: settings });
  await addJob(sql, { queue, ...HOUR });
  await addJob(sql, { queue, expires_in_seconds: 60 });
  await pool.query(`select test_clock.advance('2 min')`);
  // The hour passes when the claim has chosen the first job, and ends the second.
  await pool.query(`
    create function pass_the_hour() returns trigger language plpgsql
      as $$ begin perform test_clock.advance('1 h'); return null; end $$;
    create trigger pass_the_hour after delete on leasehold.job_state for each row execute function pass_the_hour()`);
  expect(await claim(queue, 2)).toEqual([]);
  await pool.query('drop function pass_the_hour cascade');
  const next = [await addJob(sql, { queue }), await addJob(sql, { queue })];
  expect(await claim(queue, 2)).toEqual(next);
});
