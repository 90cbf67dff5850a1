/** Short ways to bring a job into a state, and to read its row. Those that claim need a queue without other due jobs. */
import type pg from 'pg';

import { callRow } from '../../../shared/database/call-sql.ts';
import type { NewJob } from '../../../shared/jobs/options.ts';
import type { Sql } from '../../../shared/lib/ports.ts';
import { addJob, claimJob } from './lease-core.ts';
import type { Lease } from './lease-core.ts';

export const BY_MARIA = { actor: 'maria', reason: 'checked' };

export async function configure(sql: Sql, settings: object, queue = 'emails'): Promise<void> {
  await callRow(sql, 'configure_queue', { queue, settings, actor: 'test' });
}

/** Fails the attempt, and returns the outcome. */
export async function failAs(sql: Sql, lease: Lease, errorClass: string): Promise<string | null> {
  const error = { code: 'timeout', message: 'No answer.' };
  return (await callRow(sql, 'fail', { ...lease, error, class: errorClass })).outcome;
}

export async function addRunning(sql: Sql, job: Partial<NewJob> = {}): Promise<Lease> {
  await addJob(sql, job);
  return claimJob(sql, job.queue);
}

export async function addRetrying(sql: Sql, job: Partial<NewJob> = {}): Promise<string> {
  const lease = await addRunning(sql, job);
  await failAs(sql, lease, 'unknown');
  return lease.job_id;
}

export async function addDead(sql: Sql, job: Partial<NewJob> = {}): Promise<string> {
  const lease = await addRunning(sql, job);
  await failAs(sql, lease, 'permanent');
  return lease.job_id;
}

export async function addEscalated(sql: Sql, job: Partial<NewJob> = {}): Promise<string> {
  const lease = await addRunning(sql, job);
  await callRow(sql, 'escalate', { ...lease, question: 'Which address?' });
  return lease.job_id;
}

/** The job's row of `job_state`, with its `state`. Empty if it has succeeded, or was cancelled. */
export async function rowOf(pool: pg.Pool, jobId: string): Promise<Record<string, unknown>> {
  const { rows } = await pool.query<Record<string, unknown>>(
    `select s.*, coalesce(d.state, leasehold.live_state(s)) as state
     from leasehold.job_state s left join leasehold.dead_jobs d using (job_id)
     where s.job_id = $1`,
    [jobId],
  );
  return rows[0] ?? {};
}

/** The whole seconds until a time in the job's row of `job_state`. */
export async function secondsUntil(
  pool: pg.Pool,
  jobId: string,
  column: 'run_at' | 'retry_until' | 'expires_at',
): Promise<number | undefined> {
  const { rows } = await pool.query<{ seconds: number }>(
    `select extract(epoch from ${column} - clock_timestamp())::int as seconds from leasehold.job_state where job_id = $1`,
    [jobId],
  );
  return rows[0]?.seconds;
}
