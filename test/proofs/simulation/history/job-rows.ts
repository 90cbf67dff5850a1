import type pg from 'pg';
import { RowsByJob } from './rows.ts';

export interface EventRow {
  readonly job_id: string;
  readonly id: string;
  readonly type: string;
  /** Milliseconds since 1970, with microseconds as decimals. */
  readonly at: number;
  readonly actor: string;
  readonly token: number | null;
  readonly next_state: string | null;
  readonly details: Record<string, unknown> | null;
}

export interface AttemptRow {
  readonly job_id: string;
  readonly token: number;
  readonly attempt: number;
  readonly owner: string;
  readonly outcome: string;
  readonly error: unknown;
}

export interface JobRow {
  readonly job_id: string;
  readonly queue: string;
  readonly max_attempts: number;
  readonly max_errors: number | null;
  /** From the current settings, if the queue escalates. */
  readonly escalate_after: number | null;
  readonly ordering_key: string | null;
  /** With fair share, the log does not say who has a place. */
  readonly is_fair: boolean;
  readonly steps: Record<string, string> | null;
}

export interface LiveRow {
  readonly job_id: string;
  readonly lane: number;
  readonly run_at: number;
  readonly token: number;
  readonly attempt: number;
  readonly owner: string | null;
  readonly manual_retries: number;
  readonly unknown_failures: number;
  readonly cancel_requested: boolean;
}

/** A job that is dead, needs a person, or that a person has claimed. */
export interface DeadRow {
  readonly job_id: string;
  readonly state: string;
  readonly owner: string | null;
  readonly run_at: number;
  readonly token: number;
  readonly attempt: number;
  readonly manual_retries: number;
}

export interface FinishedRow {
  readonly job_id: string;
  readonly state: string;
  readonly token: number;
  readonly attempt: number;
  readonly result: unknown;
}

/** All rows of one job. */
export interface JobRows {
  readonly id: string;
  readonly job: JobRow | undefined;
  readonly live: readonly LiveRow[];
  readonly dead: readonly DeadRow[];
  readonly finished: readonly FinishedRow[];
  readonly attempts: readonly AttemptRow[];
  readonly events: readonly EventRow[];
}

const MS = (column: string): string => `(extract(epoch from ${column}) * 1000)::float8`;

const QUERIES = {
  jobs: `select j.id as job_id, j.queue, j.max_attempts, j.max_errors, j.ordering_key,
      exists (select from leasehold.queues q where q.name = j.queue and q.key_mode = 'fair') as is_fair,
      (select coalesce(j.escalate_after, q.escalate_after) from leasehold.queues q
       where q.name = j.queue and q.on_exhausted = 'escalate') as escalate_after,
      (select jsonb_object_agg(t.name, t.state) from leasehold.steps t where t.job_id = j.id) as steps
    from leasehold.jobs j order by j.id`,
  live: `select job_id, lane::int, ${MS('run_at')} as run_at, fencing_token::float8 as token, attempt, owner, manual_retries,
      unknown_failures, cancel_requested_at is not null as cancel_requested
    from leasehold.job_state where lane not in (6, 7, 8) order by job_id`,
  dead: `select job_id, case lane when 6 then 'held' when 7 then 'escalated' else 'dead' end as state, owner,
      ${MS('run_at')} as run_at, fencing_token::float8 as token, attempt, manual_retries
    from leasehold.job_state where lane in (6, 7, 8) order by job_id`,
  finished: `select job_id, state, fencing_token::float8 as token, attempt, result from leasehold.finished_jobs order by job_id`,
  attempts: `select job_id, fencing_token::float8 as token, attempt, owner, outcome, error
    from leasehold.attempts order by job_id, fencing_token`,
  events: `select job_id, id::text, type, ${MS('at')} as at, actor, next_state, fencing_token::float8 as token,
      leasehold.event_details(e) as details
    from leasehold.job_events e order by job_id, e.id`,
};

/** Reads one job after another, ordered by id, from one snapshot. */
export async function* readJobs(client: pg.ClientBase): AsyncGenerator<JobRows, void> {
  const jobs = await RowsByJob.open<JobRow>(client, QUERIES.jobs);
  const live = await RowsByJob.open<LiveRow>(client, QUERIES.live);
  const dead = await RowsByJob.open<DeadRow>(client, QUERIES.dead);
  const finished = await RowsByJob.open<FinishedRow>(client, QUERIES.finished);
  const attempts = await RowsByJob.open<AttemptRow>(client, QUERIES.attempts);
  const events = await RowsByJob.open<EventRow>(client, QUERIES.events);
  const all = [jobs, live, dead, finished, attempts, events];
  for (;;) {
    let id: string | undefined;
    for (const { job } of all) if (job !== undefined && (id === undefined || job < id)) id = job;
    if (id === undefined) return;
    yield {
      id,
      job: (await jobs.take(id))[0],
      live: await live.take(id),
      dead: await dead.take(id),
      finished: await finished.take(id),
      attempts: await attempts.take(id),
      events: await events.take(id),
    };
  }
}
