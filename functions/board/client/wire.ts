/** The API's messages, under the names that the board uses. */
export type { DryRun, Resolved } from '../../../shared/people/api.ts';
export type { CappedCount as Count } from '../../../shared/api/fields.ts';
export type {
  Job,
  JobAttempt,
  JobPage,
  JobStep,
  JobSummary,
} from '../../../shared/jobs/schemas.ts';
export type {
  LogChanges as Change,
  LogEvent as BoardEvent,
  PastBoard,
} from '../../../shared/history/api.ts';
export type { OutboxMetrics } from '../../../shared/outbox/api.ts';
export type { OutboxEventSummary as OutboxEvent } from '../../../shared/outbox/api.ts';
export type { Overview, QueueOverview as QueueHealth } from '../../../shared/queues/schemas.ts';
export type { BlockedKeys, QueueDocument } from '../../../shared/queues/schemas.ts';
export type { Change as LoggedChange, ChangePage } from '../../../shared/history/api.ts';
export type { ScheduleAnswer as Schedule, ScheduleSummary } from '../../../shared/schedules/api.ts';
export type { JobChild } from '../../../shared/steps/api.ts';
export { LOG_EVENT_TYPES } from '../../../shared/history/log.ts';

/** The session, as `GET /board/session` returns it. */
export interface Session {
  readonly actor: string;
  readonly scopes: readonly string[];
  /** The only queues that this person may see. Null: all. */
  readonly queues: readonly string[] | null;
  /** When the session ends. Null: the app around the board has signed the person in. */
  readonly expires_at: string | null;
}
