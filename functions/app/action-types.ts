/** The types of `jobs.list`, `jobs.retry`, `jobs.schedules` and the other calls that do in code what the dashboard can. */
import type { TxOption } from '../../shared/database/adapters.ts';
import type { Job } from '../../shared/handlers/define-job.ts';
import type { JobInput } from '../../shared/jobs/enqueue.ts';
import type { ActionResult, JobStatus, SingleResult } from '../../shared/jobs/job-status.ts';
import type { JobRef } from '../../shared/jobs/keys.ts';
import type { Stored } from '../../shared/lib/values.ts';
import type { Priority } from '../../shared/jobs/options.ts';
import type { CountedState, JobState } from '../../shared/jobs/states.ts';
import type { Duration } from '../../shared/lib/time.ts';
import type { Limit, LimitUse, LimitValues } from '../../shared/jobs/define-limit.ts';
import type { QueueOptions } from '../../shared/queues/settings.ts';
import type { ScheduleQuery } from '../../shared/schedules/queries.ts';
import type { ScheduleTimes, Upsert } from '../../shared/schedules/write.ts';

/** Which page of a list to read. */
export interface PageOptions {
  /** The most items of one page, 1 to 200. Default: 50. */
  readonly limit?: number;
  /** The `nextCursor` of the page before. Default: the first page. */
  readonly cursor?: string | undefined;
}

/** Which jobs to list, cancel, retry or delete. A job must match every field, and a field that is undefined is an error. */
export interface JobFilter {
  /** The name of a queue, or the definition of one of its jobs. */
  readonly queue?: QueueRef;
  /** The type of a job, or its definition. */
  readonly type?: string | Pick<Job, 'type'>;
  /** One of the nine states, such as `'dead'`, or a list of them, such as `['scheduled', 'queued']` (docs/concepts.md). */
  readonly state?: JobState | readonly JobState[];
  /** One of the job's `tags`. */
  readonly tag?: string;
  /** The job's `orderingKey`. */
  readonly orderingKey?: string;
  /** The job's `dedupKey`. */
  readonly dedupKey?: string;
  /** Only for `list`. As the search of the dashboard: up to five words, such as `'customerId:cus_4711'`. */
  readonly search?: string;
  /** Jobs that were added at this time or later. */
  readonly from?: Date;
  /** Jobs that were added before this time. */
  readonly until?: Date;
}

/** A job in a list. `jobs.get` also has its result. */
export interface ListedJob<Type extends string = string> extends Omit<
  JobStatus,
  'result' | 'progress'
> {
  readonly type: Type;
  readonly priority: Priority;
  /** The newest error, with the first 200 characters of its message. Undefined after a success. */
  readonly error: { readonly code: string; readonly message: string } | undefined;
  readonly tags: readonly string[];
  readonly orderingKey: string | undefined;
  readonly dedupKey: string | undefined;
}

export interface JobList<Item = ListedJob> {
  readonly jobs: readonly Item[];
  /** Undefined: this is the last page. A page can be short or empty although more follow. */
  readonly nextCursor: string | undefined;
}

/** A job in the list of one definition. */
export type ListedWithPayload<J extends Job> = ListedJob<J['type']> & {
  /** What the handler gets. Undefined: the stored payload does not fit the schema. */
  readonly payload: PayloadOutput<J> | undefined;
};

type PayloadOutput<J extends Job> =
  NonNullable<J['~options']['run']> extends (job: infer Handled, context: never) => unknown
    ? Handled[keyof Handled & 'payload']
    : never;

export type StoredPayload<J> = '~input' extends keyof J ? Stored<JobInput<J>> : unknown;

export interface ListJobs {
  (filter?: JobFilter & PageOptions): Promise<JobList>;
  <J extends Job>(
    job: J,
    filter?: Omit<JobFilter, 'type'> & PageOptions,
  ): Promise<JobList<ListedWithPayload<J>>>;
}

/** For a write that cannot join a transaction. */
export interface NoTxOption {
  /** In the callback of a transaction, the call throws unless this is `null`, because a rollback would not undo it. */
  readonly tx?: null;
}

export interface ReasonOption extends NoTxOption {
  /** Why you do it, for the history. Up to 1,000 characters. */
  readonly reason?: string;
}

/** Up to 1,000 references, or a filter with at least one field, such as `{ where: { tag: 'user:42' } }`. */
export type JobSelection =
  JobRef | readonly JobRef[] | { readonly where: Omit<JobFilter, 'search'>; readonly id?: never };

/** Safeguards for a write by a filter. */
export interface FilterOptions {
  /** Changes nothing, and counts up to 100,000 matches. */
  readonly dryRun?: boolean;
  /** Unless exactly this many jobs match, the call changes nothing and throws `count_mismatch`. */
  readonly expectedCount?: number;
}

/** A write that takes one job, a list or a filter. */
export interface ChangeJobs<Options, Outcome> {
  (job: JobRef, options?: Options): Promise<SingleResult<Outcome>>;
  (jobs: JobSelection, options?: Options & FilterOptions): Promise<ActionResult<Outcome>>;
}

export interface RetryOptions extends ReasonOption {
  /** Forgets this step and all later ones, so that they run again. Their effects may happen twice. Default: finished steps stay. */
  readonly fromStep?: string;
  /**
   * Runs the step whose error has ended the job again, even if the handler has built on that error. If that step is unknown, as
   * after a crash, it is the one that failed last. Later steps stay done, so a refunded order may ship: prefer `jobs.rerun`.
   */
  readonly anyway?: boolean;
  /** How many of the jobs become due per second. Default: all at once. */
  readonly perSecond?: number;
}

/** Give at least one field, and not both `delay` and `runAt`. */
export interface RescheduleOptions {
  /** Start after this time, counted from now. */
  readonly delay?: Duration;
  /** Start at this time. A time in the past means now. */
  readonly runAt?: Date;
  readonly priority?: Priority;
}

/** The unfinished jobs of a queue. Each count stops at 1,000. */
export interface JobCounts extends Readonly<Record<CountedState, number>> {
  /** Whether there are more jobs than a count says. */
  readonly capped: boolean;
}

/** A queue as it is stored. */
export interface QueueStatus {
  readonly name: string;
  /** Undefined: it is not paused. */
  readonly paused:
    { readonly since: Date; readonly by: string; readonly reason: string | undefined } | undefined;
  /** All settings, as `configure` takes them. A duration has its stored unit, such as `'30 seconds'`. */
  readonly settings: Required<QueueOptions>;
}

/** A page of queues. */
export interface QueueList {
  readonly queues: readonly QueueStatus[];
  /** Undefined: this is the last page. */
  readonly nextCursor: string | undefined;
}

/** The name of a queue, or the definition of one of its jobs. */
export type QueueRef = string | Pick<Job, 'queue'>;

/** The queues of the app. */
export interface Queues {
  /** Reads the settings of a queue, and whether it is paused. Undefined: it does not exist yet. */
  get(queue: QueueRef): Promise<QueueStatus | undefined>;
  /** Lists all queues in pages, sorted by name. */
  list(options?: PageOptions): Promise<QueueList>;
  /**
   * Creates a queue or changes its settings. What you leave out keeps its value, and `null` removes a limit.
   *
   * @throws {LeaseholdError} `invalid_request` naming the setting
   * @example await jobs.queues.configure(sendMail, { concurrency: 5, rateLimit: { units: 100, per: '1 min' } });
   */
  configure(queue: QueueRef, settings: QueueOptions & NoTxOption): Promise<QueueStatus>;
  /** No more jobs of this queue start. Running jobs continue, and you can still add jobs. An unknown name throws `not_found`. */
  pause(queue: QueueRef, options?: ReasonOption): Promise<QueueStatus>;
  /** Ends the pause. An unknown name throws `not_found`. */
  resume(queue: QueueRef, options?: ReasonOption): Promise<QueueStatus>;
  /** Counts the unfinished jobs of a queue by their state. Each count stops at 1,000. */
  count(queue: QueueRef): Promise<JobCounts>;
}

/** A schedule in a list. */
export interface ListedSchedule extends Required<ScheduleTimes> {
  readonly name: string;
  readonly type: string;
  readonly queue: string;
  readonly paused: boolean;
  /** When it adds its next job. Undefined while it is paused. */
  readonly nextRunAt: Date | undefined;
  readonly lastJobId: string | undefined;
  /** Why it could not add its last job. */
  readonly failure: string | undefined;
  /** Whether the `cron` of a definition has created it. */
  readonly fromCode: boolean;
}

export interface ScheduleStatus<Payload = unknown> extends ListedSchedule {
  readonly payload: Payload;
}

export interface ScheduleList {
  readonly schedules: readonly ListedSchedule[];
  /** Undefined: this is the last page. */
  readonly nextCursor: string | undefined;
}

/** Schedules that the app creates while it runs. No deployment removes them. */
export interface Schedules {
  /**
   * Creates the schedule with this name, or replaces it: options that you leave out get their default. A paused one stays paused.
   * It is safe to repeat, and loses no time that is due, even if `cron` or `timeZone` changes.
   * Names hold for all job types, so it throws if a schedule of another type has this name. To change the type, `delete` it first.
   *
   * @throws {LeaseholdError} `invalid_request` naming the option, or the field of the payload
   * @example await jobs.schedules.upsert(`sync:${id}`, syncCustomer, { cron: '0 6 * * *', timeZone, payload: { id } });
   */
  readonly upsert: Upsert<Promise<ScheduleStatus>, TxOption>;
  /** Reads a schedule with its payload. Undefined: there is none with this name. */
  get(name: string): Promise<ScheduleStatus | undefined>;
  /** Lists all schedules in pages, sorted by name, without payloads. */
  list(options?: PageOptions): Promise<ScheduleList>;
  /** The schedule adds no jobs until you resume it. Times during the pause are skipped. An unknown name throws `not_found`. */
  pause(name: string, options?: TxOption): Promise<ScheduleStatus>;
  /** Ends the pause. An unknown name throws `not_found`. */
  resume(name: string, options?: TxOption): Promise<ScheduleStatus>;
  /** Deletes a schedule. Jobs that it has added stay. False: there was none with this name. */
  readonly delete: (name: string, options?: TxOption) => Promise<boolean>;
  /** `upsert` as a query for the list of a `transaction`. Alone, it does nothing. */
  readonly upsertQuery: Upsert<ScheduleQuery>;
  /** `delete` as a query for the list of a `transaction`. Alone, it does nothing. */
  deleteQuery(name: string): ScheduleQuery;
}

/** One key of a limit. `rate` and `concurrency` are what applies to it now, with `per` in milliseconds, such as `'60000 ms'`. */
export interface LimitStatus extends LimitValues {
  readonly name: string;
  readonly key: string;
  /** What `set` has stored. Undefined: all is as declared. */
  readonly own: LimitValues | undefined;
  /** The units spent beyond the burst. Nothing starts until the rate has repaid them, or `reset` clears them. */
  readonly debt: number;
  /** The permits in use. Always 0 without a concurrency. */
  readonly running: number;
  /** The jobs and steps in its wait list. With `capped`, there are more. */
  readonly waiting: { readonly count: number; readonly capped: boolean };
  /** The end of the pause that a `RetryAfter` has asked for. */
  readonly pausedUntil: Date | undefined;
}

/** A page of the keys that have their own values. */
export interface LimitKeyList {
  readonly keys: readonly { readonly key: string; readonly own: LimitValues }[];
  /** Undefined: this is the last page. */
  readonly nextCursor: string | undefined;
}

/** The values of single keys, such as a customer's plan. Each call throws `not_found` for a limit that no app lists. */
export interface Limits {
  /**
   * Replaces the own values of a key, also for jobs that wait already. What you leave out is as declared. No deployment changes them.
   *
   * @throws {LeaseholdError} `invalid_request` for a wrong value, or a concurrency for a limit that declares none
   * @example await jobs.limits.set(plan.for('acme'), { concurrency: 10 }, { tx });
   */
  set(key: LimitUse, values: LimitValues, options?: TxOption): Promise<LimitStatus>;
  /** Gives a key the declared values again, and clears its debt. It gets no new burst, and a pause stays. */
  reset(key: LimitUse, options?: TxOption): Promise<LimitStatus>;
  /** Reads the values of a key, and how much runs and waits. */
  get(key: LimitUse): Promise<LimitStatus>;
  /** Lists the keys that have their own values in pages, sorted by key. */
  list(limit: Limit, options?: PageOptions): Promise<LimitKeyList>;
}
