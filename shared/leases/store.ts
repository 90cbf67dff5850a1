/**
 * All that a worker asks of the database, as types. Fields have their SQL names.
 *
 * There are two stores: `shared/worker/sql-store.ts` calls the SQL functions, and `shared/client/work.ts` calls the HTTP API.
 */
import type { Args } from '../database/call-sql.ts';
import type { FailureClass } from '../jobs/errors.ts';
import type { NewJob, Origin } from '../jobs/options.ts';
import type { JobState } from '../jobs/states.ts';
import type { JsonObject, JsonValue } from '../lib/json.ts';
import type { Limit, LimitUse, StoredUse } from '../jobs/define-limit.ts';

/** Identifies a lease. Every call about the lease must send all three values; otherwise the lease is treated as lost. */
export interface Lease {
  readonly jobId: string;
  readonly owner: string;
  /** From the claim. A 64-bit number as text. */
  readonly fencingToken: string;
}

/** The worker's last acknowledged writes, by which the database detects a failover: see `migrations/routines/leases/fence.sql`. */
export type Seen = Readonly<{
  position?: number | undefined;
  name?: string;
  stream?: number;
  log?: number;
}>;

/** Picks the fields that each write under a lease sends. */
export function toLeaseArgs({ job_id, fencing_token, claim_id, seen }: LeaseArgs): LeaseArgs {
  return { job_id, fencing_token, claim_id, seen };
}

/** A job and the lease on it, as `leasehold.claim` returns them. */
export type ClaimedJob = {
  readonly job_id: string;
  readonly queue: string;
  readonly type: string;
  readonly payload: JsonValue;
  readonly payload_types?: JsonValue;
  readonly headers: JsonObject;
  readonly schema_version: number;
  /** Grows with each claim of the job. A 64-bit number as text. */
  readonly fencing_token: string;
  readonly attempt: number;
  readonly max_attempts: number;
  readonly lease_seconds: number;
  /** Milliseconds that were left when the database responded, as text. Unlike a time, they don't depend on clock skew. */
  readonly lease_remaining_ms: string;
  readonly run_remaining_ms: string;
  readonly run_deadline_at: Date;
  readonly created_at: Date;
  readonly ordering_key: string | null;
  readonly note: string | null;
  /** Whether a lease of the job has expired before. */
  readonly recovered: boolean;
  readonly origin?: Origin | null;
  /** Whether other jobs may wait for its slot. */
  readonly is_limited?: boolean;
  /** Whether an earlier attempt has recorded a step. */
  readonly has_steps?: boolean;
  readonly is_first_lease?: boolean;
  /** If this lease expires, the job has reached its `max_crashes`. */
  readonly stops_at_crash?: boolean;
  /** Set by the worker, not by the database. */
  claim_id?: string | undefined;
};

export interface Claimed {
  readonly jobs: readonly ClaimedJob[];
  /** When the request that took the jobs was sent, in local milliseconds. Leases are counted from there. */
  readonly sentAt: number;
  /** Whether it has met a job that must not be prefetched: see `migrations/routines/leases/prefetch.sql`. */
  readonly metLastChance?: boolean;
}

/** The routines that end an attempt without a success. */
export type ReportName = 'fail' | 'decline' | 'escalate' | 'snooze' | 'release' | 'pause';

/** The arguments of a routine, without the owner: the store knows it. */
export type Request<Name extends ReportName | 'claim_as_app' | 'complete' | 'heartbeat'> = Omit<
  Args<Name>,
  'owner'
>;

/** What the report of an attempt says about its steps. `leasehold.fail` explains the fields. */
export type StepFacts = Pick<Request<'fail'>, 'step' | 'has_work'>;

export type Success = Pick<
  Request<'complete'>,
  keyof LeaseArgs | 'result' | 'result_types' | 'result_problem' | 'run_ms'
>;

/** The state of a job after a report. */
export type Reported = {
  readonly outcome: Exclude<JobState, 'running'> | 'lease_lost';
  readonly run_at?: Date | null;
  readonly more_due?: boolean;
  readonly keyed_queue?: string | null;
  readonly wakes_parent?: boolean | null;
  readonly gave_up?: boolean | null;
  readonly unread_signals?: number | null;
};

export const LEASE_LOST = { outcome: 'lease_lost' } as const;

/** Another transaction holds the row of the job, and nothing has changed. */
export type Locked = { readonly outcome: 'locked' };

export type Completed = Reported | Locked;

export type Heartbeat = {
  readonly outcome: 'held' | 'lease_lost';
  readonly lease_expires_at: Date;
  readonly lease_remaining_ms: string;
  readonly cancel_requested: boolean;
};

/** A piece of a job's output. `leasehold.append_output` explains the fields. */
export interface Chunk {
  readonly seq: number;
  readonly kind: 'log' | 'stream' | 'progress';
  readonly name: string | undefined;
  readonly value: JsonValue | undefined;
  readonly step: string | undefined;
  readonly after_call?: string | undefined;
  readonly is_alone?: true | undefined;
  readonly age_ms?: number | undefined;
}

export type OutputStored = {
  readonly outcome: 'stored' | 'lease_lost';
  readonly cancel_requested: boolean;
};

/**
 * Where a worker claims jobs and reports on them: the SQL functions, or the HTTP API. Any call may reject with its outcome
 * unknown, so each is idempotent.
 */
export interface Store {
  /** The owner of its leases. */
  readonly owner: string;
  /** @param stop fires when the worker stops. Jobs that were claimed all the same must be returned, so that it releases them */
  claim(
    request: Request<'claim_as_app'> & { readonly queue: string; readonly claim_id: string },
    stop: AbortSignal,
  ): Promise<Claimed>;
  heartbeat(request: Request<'heartbeat'>, signal?: AbortSignal): Promise<Heartbeat>;
  /**
   * Reports 1 to 100 successes in one commit. Returns their outcomes in the same order.
   *
   * @param mayWait only for a single success: it may wait for a lock, instead of returning `locked`
   */
  complete(successes: readonly Success[], mayWait: boolean): Promise<readonly Completed[]>;
  report<Name extends ReportName>(name: Name, request: Request<Name>): Promise<Reported>;
  /** Undefined: the jobs have no handler of their own, so nothing is stored. */
  readonly output?:
    | {
        readonly append: (lease: LeaseArgs, chunks: readonly Chunk[]) => Promise<OutputStored>;
        /** The shortest pause between two calls of an attempt, if it is longer than usual. */
        readonly intervalMs?: number | undefined;
      }
    | undefined;
  /** Undefined over HTTP, because the API has no calls for steps. */
  readonly steps?: StepStore;
}

/** The routines of steps: in the database, or in memory for `leasehold/testing`. Each call is idempotent. */
export interface StepStore {
  /** Only in the test kit, which has no app: returns the limits of these uses, as if an app had listed them. */
  declareLimits?(uses: readonly LimitUse[]): readonly Limit[];
  /** Reads a page of what the job has recorded. `leasehold.load_steps` explains the rows. */
  load(
    lease: LeaseArgs,
    page: Pick<Args<'load_steps'>, 'after' | 'after_position'>,
  ): Promise<readonly LoadedRow[]>;
  write(lease: LeaseArgs, write: StepWrite): Promise<StepWritten>;
  /** Writes 1 to 100 steps of any jobs in one commit, and waits for no lock. Returns their outcomes in the same order. */
  readonly saveAll?: (
    steps: readonly (LeaseArgs & Extract<StepWrite, { routine: 'save_step' }>)[],
  ) => Promise<readonly (StepWritten | Locked)[]>;
  /** Opens and decides waits. `leasehold.wait` explains the rows. */
  wait(
    lease: LeaseArgs,
    waits: readonly Wait[],
    suspend: boolean,
    known: number,
  ): Promise<readonly (StepWritten | StillOpen)[]>;
  /** Takes or gives back the limits of 1 to 100 jobs or steps. Only `acquire_limits` returns a row for each, in their order. */
  callLimits(
    routine: 'acquire_limits' | 'release_limits',
    requests: readonly LimitRequest[],
  ): Promise<readonly (Acquired | Locked)[]>;
  /** Records that the handler has acted on the errors of these steps. Returns false if the lease is lost. */
  keepErrors?(lease: LeaseArgs, names: readonly string[]): Promise<boolean>;
  /** Wakes the dispatcher to start undos that are now owed, and to advance wait lists that the losers of a race have left. */
  wakeDispatcher?(): void;
  /** For `shared/steps/late-code.ts`. */
  readonly lateCode?: {
    /** The option `suspendGrace`. */
    readonly graceMs: number;
    /** Keeps the invocation until this task has ended. The task holds no slot. */
    keepAlive(task: Promise<unknown>): void;
    /** Makes a job due whose attempt has ended too early. `leasehold.resume` explains it. */
    resume(lease: LeaseArgs, idleMs: number): void;
    /** For a job that another attempt would not help. `leasehold.record_stall` explains it. */
    recordStall(lease: LeaseArgs): Promise<unknown>;
  };
  loadConcurrentOutput?(lease: LeaseArgs): Promise<readonly ConcurrentOutput[]>;
  /** Reads a page of the list of a spawn or a join, after its first `after` entries. Only if the step has no result. */
  loadChildren?(
    lease: LeaseArgs,
    page: { readonly name: string; readonly after: number },
  ): Promise<readonly (StepValue & { readonly is_last: boolean })[]>;
}

export type LeaseArgs = Readonly<
  Pick<ClaimedJob, 'job_id' | 'fencing_token' | 'claim_id'> & { seen?: Seen | undefined }
>;

/** A routine that writes a step, and its arguments. Inside a loop, the name starts with `<loop>/<iteration>/`. */
export type StepWrite = { readonly name: string } & (
  | (StepValue & {
      readonly routine: 'save_step';
      readonly state:
        'done' | 'failed' | 'retrying' | 'begun' | 'not_done' | 'rejected' | 'committed';
      /** How often the step has failed so far. */
      readonly failures: number;
      readonly took_ms: number;
      readonly backoff_ms?: number | undefined;
      /** With an error. `leasehold.count_step_error` explains it. */
      readonly retry?: {
        readonly class: FailureClass;
        readonly retry_after_ms: number | undefined;
        readonly attempts: number | undefined;
        readonly min_delay_ms: number | undefined;
        readonly called_after: number;
        readonly effect?: 'none' | 'refused' | undefined;
        readonly settle_ms?: number | undefined;
      };
      readonly result_problem?: string;
    })
  /** Ends an iteration of a loop, and deletes its steps. `iteration` comes next and starts with `value`. Null ends the loop, and so does `is_last`. */
  | (Omit<StepValue, 'result'> & {
      readonly routine: 'next_iteration';
      readonly iteration: number;
      readonly value: string | null;
      readonly is_last: boolean;
      readonly keep_undos?: boolean | undefined;
    })
  /**
   * Stores a step's undo before the step runs or, if no job is given, marks the step as a pivot. The result is the step's idempotency key.
   */
  | {
      readonly routine: 'begin_undo';
      readonly key: string;
      readonly job: NewJob | undefined;
      readonly settle_ms: number | undefined;
    }
  /** Records the winner of a race, and withdraws the open calls of the other branches. */
  | {
      readonly routine: 'end_race';
      readonly winner: string;
      readonly has_thrown: boolean;
      /** All names that the losers have used. */
      readonly lost: readonly string[];
      readonly losers: readonly Pick<LoadedStep, 'name' | 'kind'>[];
    }
  /** Adds children and records their ids, in one commit. */
  | ({ readonly routine: 'add_as_step' } & Additions)
  | {
      readonly routine: 'spawn';
      readonly jobs: readonly NewJob[];
      readonly is_call?: true | undefined;
    }
);

export type Wait = {
  readonly name: string;
  /** `step`: the backoff of a step. */
  readonly kind: 'sleep' | 'signal' | 'join' | 'question' | 'step';
  /** A call of this attempt has left it open. */
  readonly is_open?: true;
  /** Default: no limit. */
  readonly timeout_ms?: number | undefined;
  readonly options?: {
    readonly signals?: readonly string[];
    readonly topic?: string;
    readonly called_after?: number;
    readonly on_dead_child?: 'continue' | 'fail' | 'wait' | undefined;
    readonly question?: string;
    readonly choices?: readonly string[] | undefined;
  };
};

export type StepValue = {
  /** The result or the error, as JSON text. */
  readonly result: string | null;
  /** Its `TypeAnnotations`, as JSON text. */
  readonly result_types?: string | null;
};

export type StepRecord = StepValue & {
  readonly name: string;
  /** `begun`: it may have happened. `retrying`: it may run again. `open`: a wait or a loop that is not over. `withdrawn`: it has lost a race. */
  readonly state: 'done' | 'failed' | 'begun' | 'retrying' | 'open' | 'withdrawn';
  /** Numbers the step results of a job in commit order. Null: the step has no result yet. */
  readonly position: number | null;
  readonly result_problem?: string | null;
  /** In the response to an error or a snooze: the milliseconds until the step runs again. */
  readonly due_ms?: string | null;
};

export type LoadedStep = StepRecord & {
  readonly kind: 'spawn' | 'loop' | 'race' | Wait['kind'];
  /** The failures of a step, or the iteration of a loop. */
  readonly count: number;
  /** Whether the backoff of a step still lasts. Null if it has none. */
  readonly backs_off?: boolean | null;
  /** Whether a step has no attempt left. If it is `begun`, only its check is missing. */
  readonly is_used_up?: boolean | null;
  /** A retry kept this step only for its check, so the handler has new work to do before it reaches the step. */
  readonly is_redone?: boolean | null;
  readonly is_built_on?: boolean | null;
  /** The type of an undo that it holds. */
  readonly undo_type?: string | null;
  /** The type of the step's undo if a pivot dropped that undo, or '' if the step is a pivot that has happened. */
  readonly kept_type?: string | null;
};

export type LoadedRow = (LoadedStep | { readonly name: null }) & {
  readonly id?: string | null;
  readonly has_more?: boolean | null;
  readonly has_concurrent_output?: boolean | null;
  readonly idle_ms?: number | null;
  readonly guard_ms?: number | null;
  readonly resumes_under_rate?: boolean | null;
};

/** Output that was written concurrently with a step. The value of a log line is its message. */
export type ConcurrentOutput = {
  readonly kind: string;
  readonly name: string;
  readonly value: JsonValue;
  readonly after_call: string;
};

/** What a write of a step returns. `leasehold.enter_step` explains the rejections. */
export type StepWritten =
  | (StepRecord & {
      /** `exists`: the step had ended before, and the stored result counts. `saved` does not repeat a result that was sent. */
      readonly outcome: 'saved' | 'exists';
      readonly lease_remaining_ms: string;
      readonly cancel_requested: boolean;
      /** Set if an undo is owed. */
      readonly run_at?: Date | null;
    })
  | { readonly outcome: 'suspended'; readonly run_at: Date | null }
  | { readonly outcome: 'cancelled' | 'cancel_requested' | 'lease_lost' }
  | {
      readonly outcome:
        'step_changed' | 'iteration_over' | 'withdrawn' | 'too_many_steps' | 'undos_held';
      readonly name: string;
    };

export type LimitRequest = LeaseArgs & {
  /** Empty for the job itself. */
  readonly step: string;
  readonly limits: readonly (StoredUse & { readonly pause_ms?: number | undefined })[];
};

/** What is wrong with the use of a limit. */
export type LimitNotice = {
  readonly code:
    | 'not_stored'
    | 'never_fits'
    | 'second_permit'
    | 'limit_capped'
    | 'limit_not_corrected'
    | 'resumed_under_rate';
  readonly limit?: string;
  /** The limit whose permit the job holds. */
  readonly held?: string;
  readonly wanted?: number;
  readonly most?: number;
};

/** `leasehold.acquire_limits` explains the outcomes. */
export type Acquired =
  | {
      readonly outcome: 'acquired';
      readonly wait_ms: number;
      readonly has_permit: boolean;
      readonly notice?: LimitNotice | null;
    }
  | { readonly outcome: 'rejected'; readonly notice: LimitNotice }
  | { readonly outcome: 'waiting' | Exclude<StepWritten['outcome'], 'saved'> };

/** No wait is over. The earliest timeout is in `due_ms`. */
export type StillOpen = { readonly outcome: 'open'; readonly due_ms: string | null };

/** The arguments of `leasehold.add_as_step`. */
export interface Additions {
  readonly jobs: readonly NewJob[];
  readonly events: readonly {
    readonly id: string;
    readonly jobs: number;
    readonly outbox: unknown;
  }[];
  readonly actor: string;
  /** The same events, for the test kit. */
  readonly published: readonly {
    readonly id: string;
    readonly type: string;
    readonly data: unknown;
  }[];
}
