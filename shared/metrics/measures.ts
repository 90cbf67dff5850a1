/** A metric. All metrics are gauges, because they are read from the database and not counted in a process. */
export interface Measure {
  readonly help: string;
  readonly labels: readonly string[];
}

const queue = ['queue'] as const;

/** All metrics of `GET /metrics`, by name. */
export const MEASURES = {
  leasehold_oldest_due_age_seconds: {
    help: 'Time since the oldest job that could be claimed now came due.',
    labels: queue,
  },
  leasehold_oldest_expired_lease_age_seconds: {
    help: 'Time since the oldest expired lease ended without another worker taking the job.',
    labels: queue,
  },
  leasehold_oldest_dead_age_seconds: {
    help: 'Age of the oldest dead job that was neither retried nor discarded.',
    labels: queue,
  },
  leasehold_oldest_escalated_age_seconds: {
    help: 'How long the oldest job that needs a person has waited.',
    labels: queue,
  },
  leasehold_jobs: {
    help: 'Jobs by state. Counting stops at one more than leasehold_jobs_counted_up_to.',
    labels: ['queue', 'state'],
  },
  leasehold_jobs_counted_up_to: { help: 'Highest exact count of leasehold_jobs.', labels: [] },
  leasehold_leases_close_to_expiry: {
    help: 'Running jobs with less than a third of their lease left, because heartbeats are missing.',
    labels: queue,
  },
  leasehold_queue_paused: { help: '1 while the queue is paused.', labels: queue },
  leasehold_queue_resting: {
    help: '1 while pushes of the queue pause because its target fails.',
    labels: queue,
  },
  leasehold_queue_saturation_ratio: {
    help: 'Running jobs divided by the concurrency limit, for queues with such a limit.',
    labels: queue,
  },
  leasehold_transitions_per_second: {
    help: 'State changes of jobs per second by type, averaged over the window.',
    labels: ['queue', 'type'],
  },
  leasehold_claim_latency_seconds: {
    help: 'Time from due to claimed, over the window.',
    labels: ['queue', 'quantile'],
  },
  leasehold_run_seconds: {
    help: 'Time from claimed to completed, over the window.',
    labels: ['queue', 'quantile'],
  },
  leasehold_completion_latency_seconds: {
    help: 'Time from added to completed, over the window.',
    labels: ['queue', 'quantile'],
  },
  leasehold_retries: {
    help: 'Failed attempts in the window that will be retried, by error code and attempt.',
    labels: ['queue', 'code', 'attempt'],
  },
  leasehold_lost_reports: {
    help: 'Reports and heartbeats in the window that arrived after the end of their lease.',
    labels: ['queue', 'kind'],
  },
  leasehold_claim_query_seconds: {
    help: 'How long a claim takes to find the first due jobs, for queues with recent claims.',
    labels: queue,
  },
  leasehold_window_seconds: {
    help: 'Length of the window for rates, latencies, retries and lost reports.',
    labels: [],
  },
  leasehold_queues_left_out: {
    help: 'Queues missing here, because only a thousand are reported.',
    labels: [],
  },
  leasehold_databases_left_out: { help: 'Databases behind a front that are down.', labels: [] },
  leasehold_lock_waits: { help: 'Waiting lock requests of the database server.', labels: [] },
  leasehold_connections: { help: 'Open connections of the database server.', labels: [] },
  leasehold_connections_limit: {
    help: 'Maximum number of connections of the database server.',
    labels: [],
  },
  leasehold_state_rows: {
    help: 'Estimated rows of the table that claims read. Dead rows wait for vacuum.',
    labels: ['kind'],
  },
  leasehold_outbox_oldest_unpublished_age_seconds: {
    help: 'How long the oldest unpublished event of the outbox has waited.',
    labels: [],
  },
  leasehold_outbox_oldest_quarantined_age_seconds: {
    help: 'Age of the oldest quarantined event that was neither replayed nor skipped.',
    labels: [],
  },
  leasehold_last_tick_timestamp_seconds: {
    help: 'Time of the last successful scheduled tick, recorded every five minutes at most.',
    labels: [],
  },
  leasehold_read_timestamp_seconds: {
    help: 'When these metrics were read from the database. Ages are always up to date.',
    labels: [],
  },
  leasehold_read_seconds: { help: 'How long reading these metrics took.', labels: [] },
} as const satisfies Readonly<Record<string, Measure>>;

export type MeasureName = keyof typeof MEASURES;

/** One value of a metric. */
export interface Sample {
  readonly name: MeasureName;
  readonly labels: Readonly<Record<string, string>>;
  readonly value: number;
}
