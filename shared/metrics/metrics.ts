/**
 * Reads the metrics, and caches them until something changes. shared/api/metrics.ts formats them.
 */
import { callValue } from '../database/call-sql.ts';
import { ensureSchema } from '../database/schema.ts';
import type { SchemaGate } from '../database/schema.ts';
import type { Problems } from '../health/problems.ts';
import type { CappedCount } from '../lib/fields.ts';
import { MAX_METRICS_CACHE_MS, METRICS_CACHE_MS } from '../lib/limits.ts';
import type { Clock, Sql } from '../lib/ports.ts';
import type { Delivery } from '../queues/settings.ts';

export interface MetricsSource {
  /** @param options.fresh query the database, even if there are cached metrics */
  read(options: { readonly fresh: boolean }): Promise<Metrics>;
  /** Invalidates the cache after a change. This is best effort, because a missed call only delays fresh metrics. */
  changed(): Promise<void>;
}

interface MetricsPorts {
  readonly sql: Sql;
  readonly clock: Clock;
  readonly schema: SchemaGate;
}

/**
 * Creates a metrics cache backed by a shared store. The cache has no maximum age, so you must call its `changed` method after
 * every change.
 */
export function createStoredMetrics(ports: MetricsPorts, store: MetricsStore): MetricsCache {
  return new MetricsCache({ store, clock: ports.clock, read: () => readMetrics(ports) });
}

/**
 * Creates a metrics cache that is local to one isolate. The isolate isn't notified of changes made elsewhere, so the cache also
 * expires after a fixed time.
 */
export function createIsolateMetrics(ports: MetricsPorts): MetricsSource {
  return new MetricsCache({
    store: createMemoryStore(),
    clock: ports.clock,
    read: () => readMetrics(ports),
    atMostMs: MAX_METRICS_CACHE_MS,
  });
}

async function readMetrics({ sql, schema }: MetricsPorts): Promise<Metrics> {
  await ensureSchema(sql, schema);
  return await callValue(sql, 'metrics', {});
}

/** A key-value store for the metrics cache. It doesn't have to be durable. */
export interface MetricsStore {
  get<Value>(key: string): Promise<Value | undefined>;
  put<Value>(key: string, value: Value): Promise<void>;
}

interface MetricsCacheOptions {
  readonly store: MetricsStore;
  readonly clock: Clock;
  readonly read: () => Promise<Metrics>;
  /** When cached metrics expire even if no change was reported, as an age in milliseconds. Default: never. */
  readonly atMostMs?: number;
}

interface Cached {
  readonly metrics: Metrics;
  readonly readAt: number;
}

const CACHED = 'metrics';
const CHANGED = 'metrics_changed';

/**
 * Caches metrics until something changes, so that a monitor can poll every few seconds without waking a sleeping database.
 *
 * If a change notification is lost, the metrics stay stale until the next notification. The cache is also invalidated by every
 * tick, and at `check_at`, the earliest time when a new problem could begin.
 */
export class MetricsCache implements MetricsSource {
  readonly #options: MetricsCacheOptions;
  /** True if the store has already been marked as stale since the last read. */
  #changeNoted = false;
  #isReading = false;

  constructor(options: MetricsCacheOptions) {
    this.#options = options;
  }

  /** Marks the cached metrics as stale. They are still served until they are `METRICS_CACHE_MS` old. */
  async changed(): Promise<void> {
    if (this.#changeNoted) return;
    this.#changeNoted = true;
    const { store } = this.#options;
    if ((await store.get<boolean>(CHANGED)) !== true) await store.put(CHANGED, true);
  }

  async read({ fresh }: { readonly fresh: boolean }): Promise<Metrics> {
    const { store, clock, atMostMs = Number.POSITIVE_INFINITY } = this.#options;
    const cached = await store.get<Cached>(CACHED);
    if (cached !== undefined && !fresh) {
      const age = clock.now() - cached.readAt;
      const { at, check_at } = cached.metrics;
      const isDue = check_at !== null && age >= Date.parse(check_at) - Date.parse(at);
      const changed = age >= METRICS_CACHE_MS && (isDue || (await store.get<boolean>(CHANGED)));
      if (this.#isReading || (!changed && age < atMostMs)) return cached.metrics;
    }
    return await this.#refresh();
  }

  async #refresh(): Promise<Metrics> {
    const { store, clock, read } = this.#options;
    this.#isReading = true;
    try {
      // Reset this before the query, because the query may miss changes that happen while it runs.
      this.#changeNoted = false;
      await store.put(CHANGED, false);
      const readAt = clock.now();
      const metrics = await read();
      // If the metrics are too large for the store, return them anyway, and query again next time.
      await store.put<Cached>(CACHED, { metrics, readAt }).catch(() => this.changed());
      return metrics;
    } catch (error) {
      await this.changed();
      throw error;
    } finally {
      this.#isReading = false;
    }
  }
}

export function createMemoryStore(): MetricsStore {
  const values = new Map<string, unknown>();
  return {
    get: async <Value>(key: string) => values.get(key) as Value | undefined,
    put: async (key, value) => {
      values.set(key, value);
    },
  };
}

/** A snapshot of all metrics. Timestamps are in ISO 8601 format, and `shared/api/metrics.ts` converts them to ages. */
export interface Metrics extends Problems {
  /** How long the database took to read the metrics. */
  readonly read_ms: number;
  /** Jobs are only counted up to this number. If there are more, the count is this number plus one. */
  readonly counted_up_to: number;
  readonly queues: readonly QueueMetrics[];
  /** The number of queues omitted from `queues`. */
  readonly left_out: number;
  /** Activity in the last five minutes. The window is shorter if the query reached its limit on events. */
  readonly recent: {
    readonly from: string;
    readonly queues: Readonly<Record<string, RecentMetrics>>;
  };
  /** Counts the reports and heartbeats in the last five minutes that arrived after their lease had expired. */
  readonly lost: readonly {
    readonly queue: string;
    readonly kind: string;
    readonly count: number;
  }[];
  readonly database: {
    readonly connections: number;
    readonly max_connections: number;
    readonly lock_waits: number;
    readonly dead_rows: number;
    readonly live_rows: number;
  };
  readonly outbox: OutboxSnapshot;
  readonly last_tick_at: string | null;
}

/** The metrics of the outbox and the inbox. `leasehold.outbox_metrics` describes the fields and their windows. */
interface OutboxSnapshot extends Readonly<Record<'pending' | 'held' | 'quarantined', CappedCount>> {
  readonly oldest_unpublished_at: string | null;
  readonly oldest_quarantined_at: string | null;
  readonly last_minutes: Readonly<
    Record<'per_second' | 'failures_per_second' | 'failure_rate', number>
  >;
  readonly batches: Readonly<Record<'mean_ms' | 'longest_ms' | 'mean_events', number | null>>;
  readonly consumers: readonly {
    readonly consumer: string;
    readonly accepted: number;
    readonly duplicates: number;
    readonly parked: number;
    readonly last_at: string | null;
    readonly mean_lag_ms: number | null;
    readonly longest_lag_ms: number | null;
  }[];
  readonly tables: readonly {
    readonly table: string;
    readonly bytes: number;
    readonly rows: number;
  }[];
  readonly retention: Readonly<Record<'oldest_event_at' | 'payloads_dropped_until', string | null>>;
}

export interface QueueMetrics {
  readonly name: string;
  readonly paused: boolean;
  readonly delivery: Delivery;
  readonly concurrency: number | null;
  /** The earliest due time of any pending job, which may be in the past. */
  readonly first_run_at: string | null;
  readonly first_lease_end_at: string | null;
  readonly oldest_dead_at: string | null;
  readonly oldest_escalated_at: string | null;
  readonly due: number;
  readonly scheduled: number;
  readonly waiting: number;
  readonly retrying: number;
  readonly parked: number;
  readonly running: number;
  readonly close_to_expiry: number;
  readonly expired: number;
  readonly dead: number;
  readonly escalated: number;
  /** How long a claim takes to find the first due jobs. Null if no jobs were claimed in the last five minutes. */
  readonly peek_ms: number | null;
}

export interface RecentMetrics {
  /** The number of events per type. */
  readonly transitions: Readonly<Record<string, number>>;
  /** Time from when a job became due until a worker claimed it. */
  readonly claim_ms: Quantiles | null;
  /** Time from when a worker claimed a job until the job completed. */
  readonly run_ms: Quantiles | null;
  /** Time from when a job was enqueued until it completed. */
  readonly total_ms: Quantiles | null;
  /** Retry counts by error code and attempt number. Rare combinations are merged into one entry where both are null. */
  readonly retries: readonly {
    readonly code: string | null;
    readonly attempt: number | null;
    readonly count: number;
  }[];
}

export interface Quantiles {
  readonly count: number;
  readonly p50: number;
  readonly p95: number;
  readonly p99: number;
}
