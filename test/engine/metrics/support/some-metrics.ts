import type { Metrics, QueueMetrics } from '../../../../shared/metrics/metrics.ts';

export const READ_AT = Date.UTC(2030, 0, 1);

/** The time this many seconds before the query. */
export const secondsBefore = (seconds: number): string =>
  new Date(READ_AT - seconds * 1000).toISOString();

export function someQueue(overrides: Partial<QueueMetrics> = {}): QueueMetrics {
  return {
    name: 'emails',
    paused: false,
    delivery: 'handler',
    concurrency: null,
    first_run_at: null,
    first_lease_end_at: null,
    oldest_dead_at: null,
    oldest_escalated_at: null,
    due: 0,
    scheduled: 0,
    waiting: 0,
    retrying: 0,
    parked: 0,
    running: 0,
    close_to_expiry: 0,
    expired: 0,
    dead: 0,
    escalated: 0,
    peek_ms: 0.2,
    ...overrides,
  };
}

/** The metrics of a quiet deployment at `READ_AT`. */
export function someMetrics(overrides: Partial<Metrics> = {}): Metrics {
  return {
    at: secondsBefore(0),
    problems: [],
    check_at: null,
    read_ms: 4,
    counted_up_to: 1000,
    queues: [someQueue()],
    left_out: 0,
    recent: { from: secondsBefore(300), queues: {} },
    lost: [],
    database: { connections: 3, max_connections: 100, lock_waits: 0, dead_rows: 0, live_rows: 0 },
    outbox: someOutbox(),
    last_tick_at: null,
    ...overrides,
  };
}

/** The metrics of an outbox that has never had an event. */
export function someOutbox(overrides: Partial<Metrics['outbox']> = {}): Metrics['outbox'] {
  const none = { count: 0, capped: false };
  return {
    oldest_unpublished_at: null,
    oldest_quarantined_at: null,
    pending: none,
    held: none,
    quarantined: none,
    last_minutes: { failure_rate: 0, per_second: 0, failures_per_second: 0 },
    batches: { mean_ms: null, longest_ms: null, mean_events: null },
    consumers: [],
    tables: [],
    retention: { oldest_event_at: null, payloads_dropped_until: null },
    ...overrides,
  };
}

export function someConsumer(overrides: Partial<Metrics['outbox']['consumers'][number]> = {}) {
  const lag = { mean_lag_ms: 200, longest_lag_ms: 1500 };
  const counts = { accepted: 200, duplicates: 0, parked: 0 };
  return { consumer: 'stock', last_at: secondsBefore(1), ...counts, ...lag, ...overrides };
}
