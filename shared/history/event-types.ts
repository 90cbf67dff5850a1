/** The event types. These lists can't be tree-shaken, so they are kept out of `log.ts`, which is loaded on every cold start. */

/** Changes to queues and schedules. */
const SETTING_EVENT_TYPES = [
  'configured',
  'paused',
  'resumed',
  'deleted',
  'schedule_created',
  'schedule_edited',
  'schedule_paused',
  'schedule_resumed',
  'schedule_deleted',
] as const;

/**
 * The event types for changes that people can make. Answering a question is logged as `answered`, and completing any other job by
 * hand as `completed`.
 */
export const CHANGE_TYPES = [
  ...SETTING_EVENT_TYPES,
  'retried',
  'rerun',
  'cancelled',
  'edited',
  'answered',
  'completed',
  'sent_back',
  'limit_set',
  'limit_reset',
  'jobs_deleted',
] as const;

/** The types of events in the log. Later versions may add more. */
export const LOG_EVENT_TYPES = [
  'created',
  'claimed',
  'heartbeat',
  'progressed',
  'completed',
  'failed',
  'lease_expired',
  'dead',
  'escalated',
  'snoozed',
  'released',
  'cancel_requested',
  'cancelled',
  'edited',
  'unparked',
  'retried',
  'noted',
  'step',
  'step_resolved',
  'undo',
  'undos_skipped',
  'suspended',
  'throttled',
  'stalled',
  'signalled',
  'signals_unread',
  ...SETTING_EVENT_TYPES,
  'jobs_deleted',
] as const;
