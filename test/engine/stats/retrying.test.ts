/** Covers leasehold.delay_kind, leasehold.run_retries, leasehold.is_retrying, leasehold.is_in_backoff, leasehold.backoff_error and leasehold.edit_pending. */
import { expect, test } from 'vitest';

import { callSql, callValue } from '../../../shared/database/call-sql.ts';
import { useApp } from '../../support/app.ts';
import { withCli } from '../../support/with-cli.ts';
import {
  addJob,
  claimJob,
  expireLease,
  makeDue,
  type Lease,
} from '../../support/sql/lease-core.ts';
import { advanceClock } from '../../support/clock.ts';
import { rollUpAll } from './support/history.ts';

const cli = await withCli(await useApp({ clock: 'shared' }));
const { api } = cli.client;
const { sql, pool } = cli.app.database;
const HOUR_MS = 3_600_000;

async function start(queue: string, type = 'mail'): Promise<Lease> {
  await addJob(sql, { queue, type });
  return await claimJob(sql, queue);
}

async function fail(lease: Lease, code = 'down', retry_after_ms = HOUR_MS): Promise<string> {
  await callSql(sql, 'fail', { ...lease, error: { code, message: code }, retry_after_ms });
  return lease.job_id;
}

async function restartAfterFailure(queue: string): Promise<Lease> {
  await makeDue(pool, await fail(await start(queue), 'down', 0));
  return await claimJob(sql, queue);
}

const suspend = (lease: Lease, kind: string) =>
  callSql(sql, 'wait', {
    ...lease,
    waits: [{ name: 'a', kind, timeout_ms: HOUR_MS }],
    suspend: true,
  });
const list = async (filter: Parameters<typeof api.listJobs>[0]) =>
  new Set((await api.listJobs(filter)).jobs.map(({ id }) => id));
const groupsOf = async (queue: string) => (await api.listErrors({ queue })).groups;

test(
  'a backoff is retrying in all lists and counts; a delay, a sleep, a snooze or a chosen time is not',
  { tags: 'slow' },
  async () => {
    const queue = 'states';
    const delayed = await addJob(sql, { queue, delay_ms: HOUR_MS });
    const sleeping = await restartAfterFailure(queue);
    await suspend(sleeping, 'sleep');
    const snoozed = await restartAfterFailure(queue);
    await callSql(sql, 'snooze', { ...snoozed, delay_ms: HOUR_MS });
    const moved = await fail(await start(queue));
    await api.rescheduleJob({
      job: moved,
      run_at: new Date(Date.now() + 48 * HOUR_MS).toISOString(),
    });
    const retrying = await fail(await start(queue));
    await api.rescheduleJob({ job: retrying, priority: 'high' });

    const scheduled = new Set([delayed, snoozed.job_id, moved]);
    expect(await list({ queue, state: 'waiting' })).toEqual(new Set([sleeping.job_id]));
    expect(await list({ queue, state: 'retrying' })).toEqual(new Set([retrying]));
    expect(await list({ queue, state: 'scheduled' })).toEqual(scheduled);
    expect(await callValue(sql, 'overview', {})).toMatchObject({
      queues: [{ scheduled: { count: 3 }, waiting: { count: 1 }, retrying: { count: 1 } }],
    });
    expect(await callValue(sql, 'metrics', {})).toMatchObject({
      queues: [{ scheduled: 3, waiting: 1, retrying: 1 }],
    });
    expect(await list({ waiting_for: 'time' })).toEqual(new Set([delayed, moved]));
    expect(await list({ waiting_for: 'snooze' })).toEqual(new Set([snoozed.job_id]));
    expect((await cli.run(['status'])).err).toContain('states: 1 sleeping, 1 snoozed, 2 delayed.');
    expect((await cli.run(['list'])).out.match(/retrying/g)).toHaveLength(1);
    expect((await cli.run(['list', '--state', 'retrying'])).out).toContain(retrying);

    const { out } = await cli.run(['api', 'run-retries', '--queue', queue, '--json']);
    expect(JSON.parse(out)).toMatchObject({ count: 1 });
    expect(await list({ queue, state: 'scheduled' })).toEqual(scheduled);
    expect((await claimJob(sql, queue)).job_id).toBe(retrying);
  },
);

test('the backoff after a second crash is retrying', async () => {
  const { job_id } = await start('crashes');
  await expireLease(pool, job_id);
  await claimJob(sql, 'crashes');
  await expireLease(pool, job_id);
  await pool.query(`select leasehold.claim('crashes', 'w', gen_random_uuid())`);
  expect(await groupsOf('crashes')).toMatchObject([{ retrying: 1, retried: 2 }]);
});

test('the backoff of a step is retrying, has a group, and can end now', async () => {
  const queue = 'steps';
  const lease = await start(queue);
  const { job_id } = lease;
  const result = '{"message": "Mail is down"}';
  await callSql(sql, 'save_step', {
    ...lease,
    name: 'a',
    state: 'retrying',
    result,
    failures: 1,
    backoff_ms: HOUR_MS,
  });
  await suspend(lease, 'step');
  const [group] = await groupsOf(queue);
  expect(group).toMatchObject({ retrying: 1, sample: { message: 'Mail is down' } });
  const filter = { queue, fingerprint: group?.fingerprint };
  expect(await list({ ...filter, state: 'retrying' })).toEqual(new Set([job_id]));
  expect(await api.runRetries(filter)).toMatchObject({ count: 1 });
  await claimJob(sql, queue);
  const steps = await pool.query(
    'select until <= clock_timestamp() as is_due from leasehold.steps where job_id = $1',
    [job_id],
  );
  expect(steps.rows).toEqual([{ is_due: true }]);
});

test('only the retries that a dry run has counted run now, and a repeat runs none twice', async () => {
  const queue = 'exact';
  const id = await fail(await start(queue));
  await fail(await start(queue), 'other');
  await fail(await start(queue, 'sms'));
  await fail(await start('elsewhere'));
  const filter = { queue, type: 'mail', fingerprint: 'down' };
  const { count, failed_before } = await api.runRetries({ ...filter, dry_run: true });
  expect(count).toBe(1);
  await advanceClock(pool, 2);
  await fail(await start(queue));
  expect(await api.runRetries({ ...filter, failed_before })).toMatchObject({ count: 1 });
  expect(await list({ queue, state: 'queued' })).toEqual(new Set([id]));
  await fail(await claimJob(sql, queue));
  expect(await api.runRetries({ ...filter, failed_before })).toMatchObject({ count: 0 });
});

test('an error has not recovered while it keeps a job with a person', async () => {
  const queue = 'board';
  await api.putQueue({ queue, on_exhausted: 'escalate', escalate_after: 2 });
  const job = await fail(await restartAfterFailure(queue));
  await advanceClock(pool, '31 min');
  await callSql(sql, 'complete', await start(queue));
  expect(await groupsOf(queue)).toMatchObject([{ has_recovered: false }]);
  await api.cancelJobs({ job });
  expect(await groupsOf(queue)).toMatchObject([{ has_recovered: true }]);
});

test('an error has recovered only when a job succeeds after it', async () => {
  const queue = 'back';
  const complete = (lease: Lease) => callSql(sql, 'complete', lease);
  const hasRecovered = async () => (await groupsOf(queue))[0]?.has_recovered;
  await complete(await start(queue));
  const lease = await restartAfterFailure(queue);
  expect(await hasRecovered()).toBe(false);
  await complete(lease);
  expect(await hasRecovered()).toBe(true);
  await api.cancelJobs({ job: await fail(await start(queue)) });
  await advanceClock(pool, '30 min');
  await complete(await start(queue, 'sms'));
  expect(await hasRecovered()).toBe(false);
  await complete(await start(queue));
  expect(await hasRecovered()).toBe(true);
});

async function addMany(queue: string, count: number): Promise<void> {
  await pool.query(
    `select leasehold.enqueue(leasehold.new_job_id(), $1, 'mail', '{}') from generate_series(1, $2::int)`,
    [queue, count],
  );
}

/** Without a code, each job gets one of its own. */
async function failAll(queue: string, code: string | null, failureClass: string): Promise<void> {
  const failSome = `select leasehold.fail(job_id, 'w', fencing_token, jsonb_build_object('code', coalesce($2, job_id::text)), $3)
    from leasehold.claim($1, 'w', gen_random_uuid(), p_limit => 100)`;
  for (let more = true; more;)
    more = (await pool.query(failSome, [queue, code, failureClass])).rows.length > 0;
}

test('more than 1,000 retries run in pages', { tags: 'slow' }, async () => {
  const queue = 'many';
  await addMany(queue, 1001);
  await failAll(queue, 'down', 'transient');
  const counts = await pool.query(
    'select retrying::int, has_more_later from leasehold.queue_counts($1, clock_timestamp(), 10)',
    [queue],
  );
  expect(counts.rows).toEqual([{ retrying: 11, has_more_later: true }]);
  expect(await api.runRetries({ queue })).toMatchObject({ count: 1000, more: true });
  expect(await api.runRetries({ queue })).toMatchObject({ count: 1, more: false });
});

test(
  'hundreds of groups of dead jobs push out no error that is retried',
  { tags: 'slow' },
  async () => {
    const queue = 'crowded';
    await addMany(queue, 210);
    await failAll(queue, null, 'permanent');
    await rollUpAll(cli.app.database);
    await restartAfterFailure(queue);
    await fail(await start(queue), 'live');
    await rollUpAll(cli.app.database);
    const { groups, left_out } = await api.listErrors({ queue });
    expect(left_out).toBe(10);
    expect(groups.slice(200)).toMatchObject([
      { fingerprint: 'live', retrying: 1, retried: 1 },
      { fingerprint: 'down', retrying: 0, retried: 1 },
    ]);
  },
);

test(
  'a wait shows behind 1,200 delayed jobs, and is the oldest unfinished job',
  { tags: 'slow' },
  async () => {
    const queue = 'behind';
    await pool.query(
      `select leasehold.enqueue(leasehold.new_job_id(), $1, 'mail', '{}', p_delay_ms => 60000) from generate_series(1, 1200)`,
      [queue],
    );
    const waiting = await start(queue);
    await suspend(waiting, 'sleep');
    await advanceClock(pool, '1 s');
    await start(queue);
    expect(await callValue(sql, 'overview', { queues: [queue] })).toMatchObject({
      queues: [
        { delayed_by: { sleep: { count: 1, capped: true } }, oldest_job: { id: waiting.job_id } },
      ],
    });
  },
);
