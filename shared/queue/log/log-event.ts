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
  'discarded',
  'noted',
  'step',
  'step_settled',
  'suspended',
  'signalled',
  'configured',
  'paused',
  'resumed',
  'push_rested',
  'deleted',
] as const;
export type LogEventType = (typeof LOG_EVENT_TYPES)[number];

/** Whether the log starts with the oldest or the newest events. */
export const LOG_ORDERS = ['oldest', 'newest'] as const;
export type LogOrder = (typeof LOG_ORDERS)[number];

/** Selects events of the log. Every field is optional. */
export interface LogFilter {
  readonly queue?: string;
  /** Only events of these queues. */
  readonly queues?: readonly string[];
  readonly actor?: string;
  readonly type?: LogEventType;
}
