/** Retries and waits among more jobs than one call reads. */
import { expect, test } from 'vitest';

import { callSql, callValue } from '../../../shared/database/call-sql.ts';
import { useApp } from '../../support/app.ts';
import { withCli } from '../../support/with-cli.ts';
import { addJob, claimJob, makeDue, type Lease } from '../../support/sql/lease-core.ts';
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

test('more than 1,000 retries run in pages', async () => {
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

test('hundreds of groups of dead jobs push out no error that is retried', async () => {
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
});

test('a wait shows behind 1,200 delayed jobs, and is the oldest unfinished job', async () => {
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
});
