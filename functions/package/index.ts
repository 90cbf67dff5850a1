/** `leasehold`: what jobs are made of. It holds no platform, so any code can import it. */
export { defineJob } from '../../shared/handlers/define-job.ts';
export type { Job, JobOptions, Run } from '../../shared/handlers/define-job.ts';
export { defineLimit } from '../../shared/jobs/define-limit.ts';
export type {
  Limit,
  LimitCost,
  LimitOptions,
  LimitUse,
  LimitUses,
  LimitValues,
} from '../../shared/jobs/define-limit.ts';
export { defineEvent } from '../../shared/jobs/define-event.ts';
export type {
  EventDefinition,
  EventOptions,
  EventRequest,
  Publish,
  Published,
  PublishOptions,
} from '../../shared/jobs/define-event.ts';
export type { Enqueue, Enqueued, JobRequest } from '../../shared/jobs/enqueue.ts';
export type {
  AttemptEnd,
  BatchContext,
  BatchJob,
  Env,
  Find,
  FindContext,
  HandlerJob,
  UndoJob,
  JobContext,
  Middleware,
  MiddlewareContext,
  OnError,
} from '../../shared/handlers/context.ts';
export type { Debounce, EnqueueOptions } from '../../shared/jobs/options.ts';
export type {
  JobCounts,
  JobSelection,
  Queues,
  JobFilter,
  QueueStatus,
  LimitStatus,
  ListedJob,
  ListedSchedule,
  Schedules,
  ScheduleStatus,
} from '../app/action-types.ts';
export type { ScheduleOptions, ScheduleWriter } from '../../shared/schedules/write.ts';
export type { JobKey, JobRef } from '../../shared/jobs/keys.ts';
export type {
  ActionResult,
  SingleResult,
  JobDetails,
  JobProgress,
  JobResult,
  JobStatus,
  ResultOptions,
} from '../../shared/jobs/job-status.ts';
export { JobFailedError, ResultTimeoutError } from '../../shared/jobs/result-errors.ts';
export type {
  Cancellation,
  DeadJob,
  DeadJobError,
  EndedJob,
  OnCancel,
  OnDead,
} from '../../shared/handlers/on-end.ts';
export type { Alert, OnAlert } from '../../shared/alerts/types.ts';
export type { AddingJob } from '../../shared/jobs/middleware.ts';
export { unchecked } from '../../shared/lib/standard-schema.ts';
export type { StandardSchema } from '../../shared/lib/standard-schema.ts';
export {
  Escalate,
  JobStopped,
  PermanentError,
  RetryAfter,
  Snooze,
  TransientError,
} from '../../shared/jobs/errors.ts';
export { StepNotDone } from '../../shared/steps/errors.ts';
export type {
  EndedChild,
  JoinOptions,
  LoopEnd,
  LoopOptions,
  PersonAnswer,
  RaceResult,
  ReceivedSignal,
  Iteration,
  StepContext,
  StepOptions,
  Undo,
  Undoes,
} from '../../shared/steps/types.ts';
export type { SignalUrlOptions, WatchToken } from '../../shared/output/tokens.ts';
export type { Jobs } from '../app/jobs.ts';
export type { Stored } from '../../shared/lib/values.ts';
export type { RunDueOptions, RunDueResult } from '../../shared/dispatch/run-due.ts';
export { LeaseholdError } from '../../shared/lib/errors.ts';
export type { Duration } from '../../shared/lib/time.ts';
export type { Logger } from '../../shared/lib/ports.ts';
export type { JobLog, Stream } from '../../shared/output/writer.ts';
export type { Backoff } from '../../shared/jobs/backoff.ts';
