import type pg from 'pg';
import { uuidv7 } from 'uuidv7';

import { callSql, queryClaim } from '../../../shared/database/call-sql.ts';
import type { Args } from '../../../shared/database/call-sql.ts';
import { enqueue, enqueueBatch } from '../../../shared/jobs/enqueue.ts';
import type { NewJob } from '../../../shared/jobs/options.ts';
import type { LeaseRow } from '../../../shared/api/claims.ts';
import type { Sql, SqlOptions } from '../../../shared/lib/ports.ts';
import type { Lease as ContextLease } from '../../../shared/leases/store.ts';
import { advanceClockTo } from '../clock.ts';

/** A row of `leasehold.claim`. */
export type ClaimedJob = LeaseRow;

/** The arguments that name a lease in every report. */
export interface Lease {
  readonly job_id: string;
  readonly owner: string;
  readonly fencing_token: string;
}

export function newJob(overrides: Partial<NewJob> = {}): NewJob {
  return {
    id: uuidv7(),
    queue: 'emails',
    type: 'email.send',
    payload: { to: 'a@example.com' },
    ...overrides,
  };
}

/** Adds one job and returns its id. */
export async function addJob(sql: Sql, overrides: Partial<NewJob> = {}): Promise<string> {
  const { job_id: jobId } = await enqueue(sql, { job: newJob(overrides), actor: 'test' });
  return jobId;
}

/** Adds jobs in one call. */
export async function addBatch(sql: Sql, jobs: readonly NewJob[]): Promise<void> {
  await enqueueBatch(sql, { jobs, actor: 'test' });
}

/** Takes one job. Throws when none is due. Without `leaseSeconds`, the lease is that of the queue. */
export async function claimJob(
  sql: Sql,
  queue = 'emails',
  owner = 'worker-a',
  leaseSeconds?: number,
): Promise<ClaimedJob & Lease> {
  const taken = await tryClaim(sql, {
    queue,
    owner,
    claim_id: uuidv7(),
    lease_seconds: leaseSeconds,
  });
  if (taken === undefined) throw new Error(`nothing was due in ${queue}`);
  return { ...taken, owner };
}

/** Takes one job, if one is due. */
export async function tryClaim(
  sql: Sql,
  args: Args<'claim_as_app'>,
  options?: SqlOptions,
): Promise<ClaimedJob | undefined> {
  return (await claimJobs(sql, args, options))[0];
}

/** Claims as a worker does: a broken job is quarantined, and the claim is repeated. */
export function claimJobs(
  sql: Sql,
  args: Args<'claim_as_app'>,
  options?: SqlOptions,
): Promise<ClaimedJob[]> {
  const claim = (): Promise<ClaimedJob[]> => callSql(sql, 'claim_as_app', args, options);
  return queryClaim(sql, args.queue ?? '', claim, options);
}

/** Takes one job as a person, if one is free. */
export async function tryClaimAsPerson(
  sql: Sql,
  args: Args<'claim_as_person'>,
): Promise<ClaimedJob | undefined> {
  const jobs: ClaimedJob[] = await callSql(sql, 'claim_as_person', args);
  return jobs[0];
}

/** The lease as `ctx.lease` shows it to a handler. */
export function toContextLease({ job_id, owner, fencing_token }: Lease): ContextLease {
  return { jobId: job_id, owner, fencingToken: fencing_token };
}

/** Lets time pass until the lease of a worker or a person has ended. That time passes for all other jobs too. */
export function expireLease(pool: pg.Pool, jobId: string): Promise<void> {
  return advanceClockTo(
    pool,
    `select run_at from leasehold.job_state where job_id = $1 and lane = any (leasehold.lanes('leased', 'with_person'))`,
    [jobId],
  );
}

/** Lets time pass until a pending job is due. That time passes for all other jobs too. */
export function makeDue(pool: pg.Pool, jobId: string): Promise<void> {
  return advanceClockTo(
    pool,
    `select run_at from leasehold.job_state
     where job_id = $1 and lane <> leasehold.lane('leased') and stop_reason is null`,
    [jobId],
  );
}

/** The types of the job's events, oldest first. */
export async function eventTypes(pool: pg.Pool, jobId: string): Promise<string[]> {
  const { rows } = await pool.query<{ type: string }>(
    'select type from leasehold.job_events where job_id = $1 order by id',
    [jobId],
  );
  return rows.map((row) => row.type);
}

export async function attemptsOf(pool: pg.Pool, jobId: string): Promise<Record<string, unknown>[]> {
  const { rows } = await pool.query(
    'select * from leasehold.attempts where job_id = $1 order by fencing_token',
    [jobId],
  );
  return rows as Record<string, unknown>[];
}

/** Runs a statement that changes the history. Triggers refuse this everywhere else. */
export async function rewriteHistory(
  pool: pg.Pool,
  text: string,
  values: unknown[],
): Promise<void> {
  const client = await pool.connect();
  try {
    await client.query('begin; set local session_replication_role = replica');
    await client.query(text, values);
  } finally {
    await client.query('commit');
    client.release();
  }
}

/** All stored data of a job, as text. Shows that a refused call changed nothing. */
export async function snapshot(pool: pg.Pool, jobId: string): Promise<string> {
  const { rows } = await pool.query(
    `select jsonb_build_object(
       'state', (select to_jsonb(s) from leasehold.job_state s where s.job_id = $1),
       'attempts', (select jsonb_agg(a order by a.fencing_token) from leasehold.attempts a where a.job_id = $1),
       'finished', (select to_jsonb(f) from leasehold.finished_jobs f where f.job_id = $1),
       'dead', (select to_jsonb(d) from leasehold.dead_jobs d where d.job_id = $1),
       'events', (select count(*) from leasehold.job_events e where e.job_id = $1)
     )::text as everything`,
    [jobId],
  );
  return (rows[0] as { everything: string }).everything;
}
