/** The API's messages, under the names that the board uses. */
export type { DryRun, Settled } from '../../../shared/api/dead-jobs.ts';
export type { CappedCount as Count } from '../../../shared/api/fields/response-parts.ts';
export type { Job, JobAttempt, JobPage, JobStep, JobSummary } from '../../../shared/api/job.ts';
export type {
  LogChanges as Change,
  LogEvent as BoardEvent,
  PastBoard,
} from '../../../shared/api/log.ts';
export type { OutboxMetrics } from '../../../shared/api/outbox-metrics.ts';
export type { OutboxEventSummary as OutboxEvent } from '../../../shared/api/outbox.ts';
export type { Overview, QueueOverview as QueueHealth } from '../../../shared/api/overview.ts';
export type { BlockedKeys, QueueDocument } from '../../../shared/api/queues.ts';
export type { Change as LoggedChange, ChangePage } from '../../../shared/api/changes.ts';
export type { ScheduleAnswer as Schedule, ScheduleSummary } from '../../../shared/api/schedules.ts';
export type { JobChild } from '../../../shared/api/steps.ts';
export { LOG_EVENT_TYPES } from '../../../shared/queue/log/log-event.ts';

/** The session, as `GET /board/session` returns it. */
export interface Session {
  readonly actor: string;
  readonly scopes: readonly string[];
  /** The only queues that this person may see. Null: all. */
  readonly queues: readonly string[] | null;
  /** When the session ends. Null: the app around the board has signed the person in. */
  readonly expires_at: string | null;
}
