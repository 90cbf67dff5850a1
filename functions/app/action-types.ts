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
  /** The `nextCursor` of the previous page. Default: the first page. */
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
  /** Only for `list`. Works like the dashboard's search box, with up to five words, such as `'customerId:cus_4711'`. */
  readonly search?: string;
  /** Jobs that were added at this time or later. */
  readonly from?: Date;
  /** Jobs that were added before this time. */
  readonly until?: Date;
}

/** A job in a list. To read its result, use `jobs.get`. */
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
  /** The cursor for the next page, or undefined on the last page. A page can be short or empty even if more pages follow. */
  readonly nextCursor: string | undefined;
}

/** A job that `jobs.list` returns when you pass a definition. */
export type ListedWithPayload<J extends Job> = ListedJob<J['type']> & {
  /** The payload as the handler receives it, or undefined if the stored payload doesn't match the schema. */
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
  /** Inside a transaction's callback, pass `null` to confirm that a rollback won't undo this call. Otherwise the call throws. */
  readonly tx?: null;
}

export interface ReasonOption extends NoTxOption {
  /** The reason to record in the history. Up to 1,000 characters. */
  readonly reason?: string;
}

/** Up to 1,000 references, or a filter with at least one field, such as `{ where: { tag: 'user:42' } }`. */
export type JobSelection =
  JobRef | readonly JobRef[] | { readonly where: Omit<JobFilter, 'search'>; readonly id?: never };

/** Safeguards for changing jobs by a filter. */
export interface FilterOptions {
  /** Changes nothing, and counts up to 100,000 matches. */
  readonly dryRun?: boolean;
  /** Unless exactly this many jobs match, the call changes nothing and throws `count_mismatch`. */
  readonly expectedCount?: number;
}

/** A call that changes one job, a list of jobs, or all jobs that match a filter. */
export interface ChangeJobs<Options, Outcome> {
  (job: JobRef, options?: Options): Promise<SingleResult<Outcome>>;
  (jobs: JobSelection, options?: Options & FilterOptions): Promise<ActionResult<Outcome>>;
}

export interface RetryOptions extends ReasonOption {
  /** Forgets this step and all later ones, so that they run again. Their effects may happen twice. Default: finished steps stay. */
  readonly fromStep?: string;
  /**
   * Reruns the step whose error ended the job, even if the handler already acted on that error. If that step is unknown, as after a
   * crash, the last step that failed is rerun. Later steps stay done, so a refunded order could ship. Prefer `jobs.rerun`.
   */
  readonly anyway?: boolean;
  /** How many of the jobs become due per second. Default: all at once. */
  readonly perSecond?: number;
}

/** Give at least one field, and not both `delay` and `runAt`. */
export interface RescheduleOptions {
  /** Start after this delay, counted from now. */
  readonly delay?: Duration;
  /** Start at this time. A time in the past means now. */
  readonly runAt?: Date;
  readonly priority?: Priority;
}

/** The unfinished jobs of a queue. Each count stops at 1,000. */
export interface JobCounts extends Readonly<Record<CountedState, number>> {
  /** True if a count reached its cap, so the real number is higher. */
  readonly capped: boolean;
}

/** A queue as it is stored. */
export interface QueueStatus {
  readonly name: string;
  /** The details of the pause, or undefined if the queue isn't paused. */
  readonly paused:
    { readonly since: Date; readonly by: string; readonly reason: string | undefined } | undefined;
  /** All settings, in the form that `configure` accepts. Durations use the unit they are stored in, such as `'30 seconds'`. */
  readonly settings: Required<QueueOptions>;
}

/** A page of queues. */
export interface QueueList {
  readonly queues: readonly QueueStatus[];
  /** The cursor for the next page, or undefined on the last page. */
  readonly nextCursor: string | undefined;
}

/** The name of a queue, or the definition of one of its jobs. */
export type QueueRef = string | Pick<Job, 'queue'>;

/** The queues of the app. */
export interface Queues {
  /** Reads the settings of a queue, and whether it is paused. Returns undefined if the queue doesn't exist yet. */
  get(queue: QueueRef): Promise<QueueStatus | undefined>;
  /** Lists all queues in pages, sorted by name. */
  list(options?: PageOptions): Promise<QueueList>;
  /**
   * Creates a queue or changes its settings. Omitted settings keep their current value, and `null` removes a limit.
   *
   * @throws {LeaseholdError} `invalid_request` naming the setting
   * @example await jobs.queues.configure(sendMail, { concurrency: 5, rateLimit: { units: 100, per: '1 min' } });
   */
  configure(queue: QueueRef, settings: QueueOptions & NoTxOption): Promise<QueueStatus>;
  /** Pauses a queue, so that no more of its jobs start. Running jobs continue, and you can still add jobs. An unknown name throws `not_found`. */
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
  /** Why the schedule failed to add its last job, if it did fail. */
  readonly failure: string | undefined;
  /** Whether the schedule comes from the `cron` option of a job definition. */
  readonly fromCode: boolean;
}

export interface ScheduleStatus<Payload = unknown> extends ListedSchedule {
  readonly payload: Payload;
}

export interface ScheduleList {
  readonly schedules: readonly ListedSchedule[];
  /** The cursor for the next page, or undefined on the last page. */
  readonly nextCursor: string | undefined;
}

/** Manages schedules at run time. Schedules that you create here are never removed by a deploy. */
export interface Schedules {
  /**
   * Creates or replaces the schedule with this name. Omitted options get their defaults, and a paused schedule stays paused. It is safe
   * to repeat, and never loses a run that is already due, even if `cron` or `timeZone` changes. Names are shared by all job types, so it
   * throws if another type's schedule has this name. To change the type, `delete` the schedule first.
   *
   * @throws {LeaseholdError} `invalid_request` naming the option, or the field of the payload
   * @example await jobs.schedules.upsert(`sync:${id}`, syncCustomer, { cron: '0 6 * * *', timeZone, payload: { id } });
   */
  readonly upsert: Upsert<Promise<ScheduleStatus>, TxOption>;
  /** Reads a schedule with its payload. Returns undefined if no schedule has this name. */
  get(name: string): Promise<ScheduleStatus | undefined>;
  /** Lists all schedules in pages, sorted by name, without payloads. */
  list(options?: PageOptions): Promise<ScheduleList>;
  /** The schedule adds no jobs until you resume it. Runs that fall within the pause are skipped. An unknown name throws `not_found`. */
  pause(name: string, options?: TxOption): Promise<ScheduleStatus>;
  /** Ends the pause. An unknown name throws `not_found`. */
  resume(name: string, options?: TxOption): Promise<ScheduleStatus>;
  /** Deletes a schedule, but not the jobs that it already added. Returns false if no schedule has this name. */
  readonly delete: (name: string, options?: TxOption) => Promise<boolean>;
  /** Builds an `upsert` for the query list of `jobs.transaction`. It does nothing until that transaction runs. */
  readonly upsertQuery: Upsert<ScheduleQuery>;
  /** Builds a `delete` for the query list of `jobs.transaction`. It does nothing until that transaction runs. */
  deleteQuery(name: string): ScheduleQuery;
}

/** The status of one key of a limit. `rate` and `concurrency` are the values in effect, with `per` in milliseconds, such as `'60000 ms'`. */
export interface LimitStatus extends LimitValues {
  readonly name: string;
  readonly key: string;
  /** The overrides from `set`, or undefined if the key uses the values from `defineLimit`. */
  readonly own: LimitValues | undefined;
  /** The units spent beyond the burst. Nothing starts until the rate has repaid them, or `reset` clears them. */
  readonly debt: number;
  /** How many jobs and steps are running under this key. Always 0 if the limit has no `concurrency`. */
  readonly running: number;
  /** How many jobs and steps are waiting for this key. If `capped` is true, the real number is higher. */
  readonly waiting: { readonly count: number; readonly capped: boolean };
  /** If a `RetryAfter` paused this key, when the pause ends. */
  readonly pausedUntil: Date | undefined;
}

/** A page of the keys that have their own values. */
export interface LimitKeyList {
  readonly keys: readonly { readonly key: string; readonly own: LimitValues }[];
  /** The cursor for the next page, or undefined on the last page. */
  readonly nextCursor: string | undefined;
}

/** Overrides a limit for individual keys, such as one customer. Each call throws `not_found` if no app lists the limit in `leasehold({ limits })`. */
export interface Limits {
  /**
   * Replaces a key's overrides, even for jobs that are already waiting. Omitted values come from `defineLimit`. Deploys keep the
   * overrides.
   *
   * @throws {LeaseholdError} `invalid_request` for an invalid value, or if you set `concurrency` on a limit defined without it
   * @example await jobs.limits.set(plan.for('acme'), { concurrency: 10 }, { tx });
   */
  set(key: LimitUse, values: LimitValues, options?: TxOption): Promise<LimitStatus>;
  /** Removes a key's overrides and clears its debt. It doesn't refill the burst or end a pause. */
  reset(key: LimitUse, options?: TxOption): Promise<LimitStatus>;
  /** Reads a key's values, and how many jobs and steps are running and waiting. */
  get(key: LimitUse): Promise<LimitStatus>;
  /** Lists the keys that have overrides, one page at a time, sorted by key. */
  list(limit: Limit, options?: PageOptions): Promise<LimitKeyList>;
}
