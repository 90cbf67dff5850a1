/** What is known of a run: the notes that the app has taken, and what the database says. The rules read only this. */
import type pg from 'pg';

import { DIGEST, getJob, LETTER, OLD_PREFIX, POLL, PRINT } from './plan.ts';
import type { Plan, PlannedJob, Use, Way } from './plan.ts';

export interface Evidence {
  readonly plan: Plan;
  readonly notes: readonly Note[];
  readonly jobs: readonly StoredJob[];
  /** What the handlers' transactions have committed, as `<job> transaction` and `<job> finish`. */
  readonly effects: readonly string[];
  readonly outputs: readonly { id: string; text: string; lines: string[] }[];
  /** How many starts the rate limit of each queue has counted. */
  readonly countedStarts: Readonly<Record<string, number>>;
  readonly schedules: readonly string[];
}

/** `by` names one call that adds jobs, or one transaction. `part` is the name of a step, or `handler`. */
export type Fact =
  | { kind: 'began'; id: string; part: string }
  /** `mayRepeat`: it was told to stop before it returned, or its result is provisional. */
  | { kind: 'finished'; id: string; part: string; mayRepeat: boolean }
  | { kind: 'opened'; by: string; job?: string; keys: string[]; pid?: number }
  | { kind: 'added'; by: string; id: string; isCreated: boolean; isUndone?: boolean; step?: string }
  | { kind: 'closed'; by: string; isCommitted: boolean }
  /** The app has begun a transaction on the backend `pid`, for an action such as a cancel. */
  | { kind: 'acting'; pid: number }
  /** The backend `pid` waits for the idle transaction `by`. */
  | { kind: 'blocked'; by: string; pid: number; query: string }
  | { kind: 'threw'; by: string; error: string; code: unknown }
  | { kind: 'joined'; id: string; children: readonly string[]; answers: Answer[] }
  | { kind: 'result'; id: string; answer: Answer }
  | { kind: 'heard'; id: string; reply: unknown }
  /** The last update of `jobs.watch`. */
  | { kind: 'watched'; id: string; answer: Answer; text: string }
  /** `since` is when the attempt began. */
  | { kind: 'asked'; id: string; since: number; willRetry: boolean }
  | { kind: 'told'; id: string; hook: string }
  | { kind: 'cancelling' | 'rescheduling' | 'stalled'; id: string }
  | { kind: 'cancelled'; id: string; isByTag: boolean }
  /** `copied`: a loop has done all its iterations. `looking`: code outside of steps begins beside a wait. */
  | { kind: 'copied' | 'looking'; id: string }
  /** Old code has run a job with a field that it doesn't know. */
  | { kind: 'misread'; id: string }
  /** `spent`: a step begins, which was called at `since`. `occupied`: a job or a step has run since then. */
  | { kind: 'spent' | 'occupied'; id: string; uses: readonly Use[]; since: number }
  /** Code has begun to outlive its attempt or step, or has found its transaction still open. */
  | { kind: 'outliving' | 'locked'; id: string }
  /** That code has tried to add its letter. */
  | { kind: 'outlived'; id: string; way: Way; error: string | undefined }
  /** A fan-out has added its last letter. */
  | { kind: 'fanned'; id: string }
  /** A job has called the provider with this idempotency key. */
  | { kind: 'requested'; id: string; key: string }
  /** A callback breaks its own connection. */
  | { kind: 'cut' }
  | { kind: 'killed' }
  | { kind: 'lost'; routine: string }
  /** No invocation was open, although these jobs could go on. */
  | { kind: 'cron'; names: readonly string[] }
  | { kind: 'logged'; line: string };

/** `at` is `Date.now()`. The database runs on the same machine. */
export type Note = Fact & { readonly at: number };

export interface Answer {
  readonly state: string;
  /** The job whose undisturbed result this is. Undefined: it is no such result. */
  readonly resultOf: string | undefined;
}

export interface StoredJob {
  readonly id: string;
  /** The name that the new version gives it. */
  readonly queue: string;
  readonly isInOldQueue: boolean;
  readonly maxAttempts: number;
  /** The unfinished jobs with its dedup key. */
  readonly rivals: readonly string[];
  readonly type: string;
  /** For a letter, its recipient. For a poll, its number. */
  readonly name: string;
  readonly parentId: string | null;
  /** The job that has added it. */
  readonly addedBy: string | null;
  readonly orderingKey: string | null;
  readonly dedupKey: string | null;
  readonly events: readonly JobEvent[];
  /** The names of its open waits. */
  readonly waits: readonly string[];
  /** Undefined for a letter, a poll, and the job of a hook. */
  readonly planned: PlannedJob | undefined;
}

export interface JobEvent {
  /** If one event has caused another, it has the smaller id. */
  readonly id: number;
  readonly type: string;
  readonly at: number;
  /** For a claim: when the job became due. */
  readonly since: number | null;
  readonly endsAttempt: boolean;
  readonly nextState: string | null;
  readonly details: {
    name?: string;
    reason?: string;
    by?: string;
    state?: string;
    queue?: string;
  } | null;
  readonly error: { code: string; message: string } | null;
  readonly succeeded: boolean | null;
}

/** Reads the tables, because the API has neither one order for the events of all jobs, nor times finer than a millisecond. */
export async function readJobs(pool: pg.Pool, plan: Plan): Promise<StoredJob[]> {
  const { rows } = await pool.query<Omit<StoredJob, 'planned'>>({
    name: 'jobs',
    text: `
      select j.id, j.queue, j.type, coalesce(j.payload ->> 'name', j.payload ->> 'to', j.payload ->> 'poll') as name,
        j.origin ->> 'parent_id' as "parentId", j.added_by as "addedBy",
        j.ordering_key as "orderingKey", j.dedup_key as "dedupKey", j.max_attempts as "maxAttempts",
        array(select s.job_id from leasehold.job_state s where s.dedup_key = j.dedup_key order by 1) as rivals,
        array(select t.name from leasehold.steps t where t.job_id = j.id and t.state = 'open') as waits,
        (select coalesce(json_agg(json_build_object(
           'id', e.id, 'type', e.type, 'at', date_part('epoch', e.at) * 1000, 'since', date_part('epoch', e.since) * 1000,
           'endsAttempt', e.next_state is not null, 'details', e.details, 'error', e.error - 'stack',
           'nextState', e.next_state, 'succeeded', e.next_state = 'succeeded') order by e.id), '[]')
         from leasehold.job_events e where e.job_id = j.id) as events
      from leasehold.jobs j where j.type <> 'leasehold.question' order by j.created_at, j.id`,
  });
  return rows.map((row) => ({
    ...row,
    queue: row.queue.replace(OLD_PREFIX, ''),
    isInOldQueue: row.queue.startsWith(OLD_PREFIX),
    planned:
      [LETTER, POLL, DIGEST, PRINT].includes(row.type) || row.type.includes('.on')
        ? undefined
        : getJob(plan, row.name),
  }));
}

export async function readEvidence(
  pool: pg.Pool,
  plan: Plan,
  notes: readonly Note[],
): Promise<Evidence> {
  const { rows } = await pool.query<
    Pick<Evidence, 'effects' | 'outputs' | 'countedStarts' | 'schedules'>
  >({
    name: 'evidence',
    text: `
      select array(select name from effects${plan.schema ?? ''}) as effects, array(select name from leasehold.schedules) as schedules,
        array(select json_build_object('id', o.job_id,
            'text', (select coalesce(string_agg(c ->> 'value', ''), '')
                     from jsonb_array_elements(leasehold.watch_job(o.job_id) -> 'chunks') c),
            'lines', jsonb_path_query_array(leasehold.read_logs(o.job_id), '$.lines[*].message'))
          from leasehold.outputs o) as outputs,
        (select coalesce(json_object_agg(queue, count), '{}')
         from (select queue, count(*) from leasehold.rate_starts group by queue) s) as "countedStarts"`,
  });
  const { effects = [], outputs = [], countedStarts = {}, schedules = [] } = rows[0] ?? {};
  return {
    plan,
    notes,
    jobs: await readJobs(pool, plan),
    effects,
    outputs,
    countedStarts,
    schedules,
  };
}

export function getNotes<Kind extends Fact['kind']>(
  notes: readonly Note[],
  kind: Kind,
): (Note & { kind: Kind })[] {
  return notes.filter((note): note is Note & { kind: Kind } => note.kind === kind);
}

/** Whether some code has yet to add its late letter. */
export function hasLateCode(notes: readonly Note[]): boolean {
  return getNotes(notes, 'outlived').length < getNotes(notes, 'outliving').length;
}

export function getEvents({ events }: StoredJob, ...types: string[]): JobEvent[] {
  return events.filter(({ type }) => types.includes(type));
}

/** The event that has ended the job for good. */
export function getEnd({ events }: StoredJob): JobEvent | undefined {
  return events.find(({ type, succeeded }) => succeeded === true || type === 'cancelled');
}

/** Whether a claim has ended before the handler, because the job must wait for a limit. */
export function isLimitWait({ type, details }: JobEvent): boolean {
  return type === 'suspended' && details?.name === '/limit';
}

export function getState(job: StoredJob): 'open' | 'dead' | 'succeeded' | 'cancelled' {
  const end = getEnd(job);
  if (end !== undefined) return end.succeeded === true ? 'succeeded' : 'cancelled';
  return getEvents(job, 'dead', 'retried').at(-1)?.type === 'dead' ? 'dead' : 'open';
}

/** Tells the run in the order of time, for a person who looks for the cause of a failure. */
export function describeRun({ jobs, notes }: Evidence): string[] {
  const lines = [
    ...notes.map(({ at, kind, ...rest }) => ({ at, text: `app: ${kind} ${JSON.stringify(rest)}` })),
    ...jobs.flatMap(({ id, type: jobType, events }) =>
      events.map(({ at, type, details, error }) => ({
        at,
        text: `${id} (${jobType}) ${type} ${JSON.stringify({ ...details, error: error?.message })}`,
      })),
    ),
  ].sort((left, right) => left.at - right.at);
  const toName = (id: string): string => jobs.find((job) => job.id === id)?.name ?? id;
  return lines.map(({ at, text }) => {
    const ms = String(Math.round(at - (lines[0]?.at ?? 0))).padStart(6);
    return `${ms} ${text.replaceAll(/[\da-f]{8}-[\da-f-]{27}/g, toName).slice(0, 300)}`;
  });
}
