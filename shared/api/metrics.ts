/** Serves `GET /metrics` in the Prometheus text format. This file is bundled only into apps that use the metrics extension. */
import * as z from 'zod';

import { isCounted, JOB_STATES } from '../jobs/states.ts';
import { DATABASE_ERRORS, operation } from './operation.ts';
import type { CallContext } from './operation.ts';
import { stating } from '../lib/parse.ts';
import type {
  Metrics,
  MetricsSource,
  Quantiles,
  QueueMetrics,
  RecentMetrics,
} from '../metrics/metrics.ts';

export const METRICS_API = {
  readMetrics: operation(
    {
      route: 'GET /metrics',
      summary: 'Read all metrics, for Prometheus',
      description:
        'Queries the database only if something has changed since the last query, or once an hour on some platforms, so that monitoring does not keep the database awake. With `fresh=1` the call always queries. Ages are calculated as of the call.',
      access: 'read',
      queueCheck: 'all',
      database: false,
      letsSleep: true,
      query: z.strictObject({ fresh: z.literal('1', stating('must be 1')).optional() }),
      responses: { 200: { description: 'The metrics.', mediaType: 'text/plain' } },
      errors: DATABASE_ERRORS,
    },
    async ({ fresh }, { metrics, clock }: CallContext & { readonly metrics: MetricsSource }) => {
      const read = await metrics.read({ fresh: fresh !== undefined });
      return new Response(prometheusText(toSamples(read, clock.now())), {
        headers: { 'content-type': 'text/plain; version=0.0.4; charset=utf-8' },
      });
    },
  ),
};

/** A metric. All metrics are gauges, because they are read from the database and not counted in a process. */
export interface Measure {
  readonly help: string;
  readonly labels: readonly string[];
}

const queue = ['queue'] as const;

/** All metrics that `GET /metrics` returns, keyed by name. */
export const MEASURES = {
  leasehold_problem_age_seconds: {
    help: 'Age of each problem shown on the dashboard, such as failing. Relay problems have no queue.',
    labels: ['queue', 'kind', 'severity'],
  },
  leasehold_oldest_due_age_seconds: {
    help: 'Time since the oldest claimable job became due.',
    labels: queue,
  },
  leasehold_oldest_expired_lease_age_seconds: {
    help: 'Time since the oldest lease expired, among jobs that have not been reclaimed.',
    labels: queue,
  },
  leasehold_oldest_dead_age_seconds: {
    help: 'Age of the oldest dead job that was not retried, cancelled or settled.',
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
  leasehold_jobs_parked: {
    help: 'Queued jobs waiting behind an earlier job with the same key.',
    labels: ['queue'],
  },
  leasehold_leases_expired: { help: 'Queued jobs whose lease has expired.', labels: ['queue'] },
  leasehold_leases_close_to_expiry: {
    help: 'Running jobs with less than a third of their lease left, because heartbeats are missing.',
    labels: queue,
  },
  leasehold_queue_paused: { help: '1 while the queue is paused.', labels: queue },
  leasehold_queue_saturation_ratio: {
    help: 'Running jobs divided by the concurrency limit, for queues with such a limit.',
    labels: queue,
  },
  leasehold_transitions_per_second: {
    help: 'Job state changes per second by type, averaged over the window.',
    labels: ['queue', 'type'],
  },
  leasehold_claim_latency_seconds: {
    help: 'Time until a ready job is claimed, excluding waits for keys and limits, over the window.',
    labels: ['queue', 'quantile'],
  },
  leasehold_run_seconds: {
    help: 'Time from claim to completion, over the window.',
    labels: ['queue', 'quantile'],
  },
  leasehold_completion_latency_seconds: {
    help: 'Time from enqueue to completion, over the window.',
    labels: ['queue', 'quantile'],
  },
  leasehold_retries: {
    help: 'Failed attempts in the window that will be retried, by error code and attempt.',
    labels: ['queue', 'code', 'attempt'],
  },
  leasehold_lost_reports: {
    help: 'Reports and heartbeats in the window that arrived after their lease ended.',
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
    help: 'Queues omitted because at most 1,000 are reported.',
    labels: [],
  },
  leasehold_lock_waits: { help: 'Lock requests waiting on the database server.', labels: [] },
  leasehold_connections: { help: 'Open connections to the database server.', labels: [] },
  leasehold_connections_limit: {
    help: 'Maximum number of connections to the database server.',
    labels: [],
  },
  leasehold_state_rows: {
    help: 'Estimated rows in the table that claims read. Dead rows are awaiting vacuum.',
    labels: ['kind'],
  },
  leasehold_outbox_oldest_unpublished_age_seconds: {
    help: 'How long the oldest unpublished outbox event has waited.',
    labels: [],
  },
  leasehold_outbox_oldest_quarantined_age_seconds: {
    help: 'Age of the oldest quarantined event that was neither replayed nor skipped.',
    labels: [],
  },
  leasehold_outbox_events: {
    help: 'Unpublished events: pending, held or quarantined. Each count stops at 10,000.',
    labels: ['state'],
  },
  leasehold_outbox_attempts_per_second: {
    help: 'Attempts per second over five minutes: published (the throughput) or failed.',
    labels: ['outcome'],
  },
  leasehold_outbox_failure_ratio: {
    help: 'Share of the attempts to publish that failed in the last five minutes.',
    labels: [],
  },
  leasehold_outbox_batch_seconds: {
    help: 'Mean and max time of the latest batch of each shard, in the last five minutes.',
    labels: ['stat'],
  },
  leasehold_outbox_batch_events: { help: 'Mean number of events in those batches.', labels: [] },
  leasehold_outbox_table_bytes: {
    help: 'Size of each table of the outbox and the inbox, including its indexes.',
    labels: ['table'],
  },
  leasehold_outbox_table_rows: {
    help: 'Estimated rows in each table of the outbox and the inbox.',
    labels: ['table'],
  },
  leasehold_outbox_oldest_retained_age_seconds: {
    help: 'Age of the oldest stored event. It stops growing if retention keeps up.',
    labels: [],
  },
  leasehold_outbox_payload_cleanup_age_seconds: {
    help: 'Retention has dropped the payloads of events published longer ago than this.',
    labels: [],
  },
  leasehold_inbox_accepted: {
    help: 'Events that a consumer accepted in the last hour.',
    labels: ['consumer'],
  },
  leasehold_inbox_duplicates: {
    help: 'Repeated deliveries of those events, which the consumer ignored.',
    labels: ['consumer'],
  },
  leasehold_inbox_lag_seconds: {
    help: 'Mean and max time from append to acceptance, for events from this database.',
    labels: ['consumer', 'stat'],
  },
  leasehold_inbox_parked: {
    help: 'Received events that are waiting for an earlier version.',
    labels: ['consumer'],
  },
  leasehold_last_tick_timestamp_seconds: {
    help: 'Time of the last successful scheduled tick, recorded at most once every five minutes.',
    labels: [],
  },
  leasehold_read_timestamp_seconds: {
    help: 'When these metrics were read from the database. Ages are always up to date.',
    labels: [],
  },
  leasehold_read_seconds: { help: 'How long reading these metrics took.', labels: [] },
} as const satisfies Readonly<Record<string, Measure>>;

type MeasureName = keyof typeof MEASURES;

export interface Sample {
  readonly name: MeasureName;
  readonly labels: Readonly<Record<string, string>>;
  readonly value: number;
}

/** These state changes are reported even when their count is zero, so that graphs have no gaps. */
const ALWAYS_REPORTED = ['created', 'claimed', 'completed', 'failed', 'lease_expired', 'dead'];
const WINDOW_MS = 5 * 60_000;
const INBOX_WINDOW_MS = 60 * 60_000;
/** The app chooses its consumers' names, so it could generate any number of them. */
const MAX_CONSUMERS = 100;

type Labels = Readonly<Record<string, string>>;

/**
 * Converts metrics into samples. The metrics may come from a cache, so we compute ages from `nowMs` to keep them growing.
 *
 * We drop rates and latencies once the metrics are five minutes old. Any activity would have refreshed the cache, so nothing has
 * happened in those five minutes, and the cached numbers no longer apply.
 */
export function toSamples(metrics: Metrics, nowMs: number): readonly Sample[] {
  const readMs = Date.parse(metrics.at);
  const isRecent = nowMs - readMs < WINDOW_MS;
  const windowSeconds = isRecent
    ? Math.max(1, (readMs - Date.parse(metrics.recent.from)) / 1000)
    : WINDOW_MS / 1000;
  return [
    ...metrics.problems.map(({ queue, kind, severity, since }) =>
      sample('leasehold_problem_age_seconds', age(since, nowMs), {
        queue: queue ?? '',
        kind,
        severity,
      }),
    ),
    ...metrics.queues.flatMap((queue) => queueSamples(queue, metrics.counted_up_to, nowMs)),
    ...metrics.queues.flatMap(({ name }) =>
      recentSamples(name, isRecent ? metrics.recent.queues[name] : undefined, windowSeconds),
    ),
    ...(isRecent ? metrics.lost : []).map(({ queue, kind, count }) =>
      sample('leasehold_lost_reports', count, { queue, kind }),
    ),
    sample('leasehold_jobs_counted_up_to', metrics.counted_up_to),
    sample('leasehold_window_seconds', windowSeconds),
    sample('leasehold_queues_left_out', metrics.left_out),
    sample('leasehold_lock_waits', metrics.database.lock_waits),
    sample('leasehold_connections', metrics.database.connections),
    sample('leasehold_connections_limit', metrics.database.max_connections),
    sample('leasehold_state_rows', metrics.database.live_rows, { kind: 'live' }),
    sample('leasehold_state_rows', metrics.database.dead_rows, { kind: 'dead' }),
    ...outboxSamples(metrics.outbox, isRecent, nowMs),
    ...inboxSamples(metrics.outbox.consumers, nowMs),
    ...(metrics.last_tick_at === null
      ? []
      : [sample('leasehold_last_tick_timestamp_seconds', Date.parse(metrics.last_tick_at) / 1000)]),
    sample('leasehold_read_timestamp_seconds', readMs / 1000),
    sample('leasehold_read_seconds', metrics.read_ms / 1000),
  ];
}

function queueSamples(queue: QueueMetrics, cap: number, nowMs: number): Sample[] {
  const one = (name: MeasureName, value: number, more: Labels = {}): Sample =>
    sample(name, value, { queue: queue.name, ...more });
  const counts = { ...queue, queued: Math.min(queue.due + queue.parked + queue.expired, cap + 1) };
  const leased = queue.running + queue.expired;
  return [
    one('leasehold_oldest_due_age_seconds', age(queue.first_run_at, nowMs)),
    one('leasehold_oldest_expired_lease_age_seconds', age(queue.first_lease_end_at, nowMs)),
    one('leasehold_oldest_dead_age_seconds', age(queue.oldest_dead_at, nowMs)),
    one('leasehold_oldest_escalated_age_seconds', age(queue.oldest_escalated_at, nowMs)),
    ...JOB_STATES.filter(isCounted).map((state) => one('leasehold_jobs', counts[state], { state })),
    one('leasehold_jobs_parked', queue.parked),
    one('leasehold_leases_expired', queue.expired),
    one('leasehold_leases_close_to_expiry', queue.close_to_expiry),
    one('leasehold_queue_paused', Number(queue.paused)),
    ...(queue.concurrency === null
      ? []
      : [one('leasehold_queue_saturation_ratio', leased / queue.concurrency)]),
    ...(queue.peek_ms === null ? [] : [one('leasehold_claim_query_seconds', queue.peek_ms / 1000)]),
  ];
}

function recentSamples(
  queue: string,
  recent: RecentMetrics | undefined,
  seconds: number,
): Sample[] {
  const quantiles = (name: MeasureName, ms?: Quantiles | null) =>
    Object.entries(ms ? { '0.5': ms.p50, '0.95': ms.p95, '0.99': ms.p99 } : {}).map(
      ([quantile, value]) => sample(name, value / 1000, { queue, quantile }),
    );
  const zeros = Object.fromEntries(ALWAYS_REPORTED.map((type) => [type, 0]));
  return [
    ...Object.entries({ ...zeros, ...recent?.transitions }).map(([type, count]) =>
      sample('leasehold_transitions_per_second', count / seconds, { queue, type }),
    ),
    ...quantiles('leasehold_claim_latency_seconds', recent?.claim_ms),
    ...quantiles('leasehold_run_seconds', recent?.run_ms),
    ...quantiles('leasehold_completion_latency_seconds', recent?.total_ms),
    ...(recent?.retries ?? []).map(({ code, attempt, count }) =>
      sample('leasehold_retries', count, {
        queue,
        code: code ?? 'other',
        attempt: String(attempt ?? 'other'),
      }),
    ),
  ];
}

function outboxSamples(outbox: Metrics['outbox'], isRecent: boolean, nowMs: number): Sample[] {
  const { pending, held, quarantined, retention } = outbox;
  const recent = isRecent ? outbox.last_minutes : undefined;
  const batches = isRecent ? outbox.batches : undefined;
  const since = (name: MeasureName, instant: string | null) => sample(name, age(instant, nowMs));
  return [
    since('leasehold_outbox_oldest_unpublished_age_seconds', outbox.oldest_unpublished_at),
    since('leasehold_outbox_oldest_quarantined_age_seconds', outbox.oldest_quarantined_at),
    ...Object.entries({ pending, held, quarantined }).map(([state, { count }]) =>
      sample('leasehold_outbox_events', count, { state }),
    ),
    ...Object.entries({ published: recent?.per_second, failed: recent?.failures_per_second }).map(
      ([outcome, rate = 0]) => sample('leasehold_outbox_attempts_per_second', rate, { outcome }),
    ),
    sample('leasehold_outbox_failure_ratio', recent?.failure_rate ?? 0),
    ...meanAndMax('leasehold_outbox_batch_seconds', batches?.mean_ms, batches?.longest_ms),
    ...(batches?.mean_events ? [sample('leasehold_outbox_batch_events', batches.mean_events)] : []),
    ...outbox.tables.flatMap(({ table, bytes, rows }) => [
      sample('leasehold_outbox_table_bytes', bytes, { table }),
      sample('leasehold_outbox_table_rows', rows, { table }),
    ]),
    since('leasehold_outbox_oldest_retained_age_seconds', retention.oldest_event_at),
    ...(retention.payloads_dropped_until === null
      ? []
      : [since('leasehold_outbox_payload_cleanup_age_seconds', retention.payloads_dropped_until)]),
  ];
}

function inboxSamples(consumers: Metrics['outbox']['consumers'], nowMs: number): Sample[] {
  return consumers
    .toSorted((left, right) => right.parked - left.parked || right.accepted - left.accepted)
    .slice(0, MAX_CONSUMERS)
    .flatMap((one) => {
      const labels = { consumer: one.consumer };
      const recent = nowMs - Date.parse(one.last_at ?? '') < INBOX_WINDOW_MS ? one : undefined;
      return [
        sample('leasehold_inbox_accepted', recent?.accepted ?? 0, labels),
        sample('leasehold_inbox_duplicates', recent?.duplicates ?? 0, labels),
        sample('leasehold_inbox_parked', one.parked, labels),
        ...meanAndMax(
          'leasehold_inbox_lag_seconds',
          recent?.mean_lag_ms,
          recent?.longest_lag_ms,
          labels,
        ),
      ];
    });
}

/** Converts two times in milliseconds to samples in seconds, and omits them if nothing was measured. */
function meanAndMax(
  name: MeasureName,
  mean: number | null | undefined,
  max: number | null | undefined,
  labels: Labels = {},
): Sample[] {
  return Object.entries({ mean, max }).flatMap(([stat, ms]) =>
    typeof ms === 'number' ? sample(name, ms / 1000, { ...labels, stat }) : [],
  );
}

/** Returns the seconds elapsed since `instant`, or 0 if it is null or in the future. */
function age(instant: string | null, nowMs: number): number {
  return instant === null ? 0 : Math.max(0, (nowMs - Date.parse(instant)) / 1000);
}

function sample(name: MeasureName, value: number, labels: Labels = {}): Sample {
  return { name, labels, value };
}

/** Formats samples as Prometheus text, grouping them by metric as the format requires. */
export function prometheusText(samples: readonly Sample[]): string {
  const lines = [...Map.groupBy(samples, ({ name }) => name)].flatMap(([name, group]) => [
    `# HELP ${name} ${MEASURES[name].help}`,
    // A gauge may not have the label `quantile`, and a summary needs a count that only grows.
    `# TYPE ${name} ${(MEASURES[name] as Measure).labels.includes('quantile') ? 'untyped' : 'gauge'}`,
    ...group.map(line),
  ]);
  return `${lines.join('\n')}\n`;
}

function line({ name, labels, value }: Sample): string {
  const pairs = Object.entries(labels).map(([label, text]) => `${label}="${escaped(text)}"`);
  return `${name}${pairs.length === 0 ? '' : `{${pairs.join(',')}}`} ${value}`;
}

function escaped(text: string): string {
  return text.replaceAll('\\', '\\\\').replaceAll('"', '\\"').replaceAll('\n', '\\n');
}
