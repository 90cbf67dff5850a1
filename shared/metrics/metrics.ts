/**
 * Reads the metrics, and caches them until something changes. shared/api/metrics.ts formats them.
 */
import { callValue } from '../database/call-sql.ts';
import { ensureSchema } from '../database/schema.ts';
import type { SchemaGate } from '../database/schema.ts';
import type { Problems } from '../health/problems.ts';
import { MAX_METRICS_CACHE_MS, METRICS_CACHE_MS } from '../lib/limits.ts';
import type { Clock, Sql } from '../lib/ports.ts';
import type { Delivery } from '../queues/settings.ts';

export interface MetricsSource {
  /** @param options.fresh query the database, even if there are cached metrics */
  read(options: { readonly fresh: boolean }): Promise<Metrics>;
  /** Call this after a change. It is only a hint: a call that gets lost delays new metrics, nothing more. */
  changed(): Promise<void>;
}

interface MetricsPorts {
  readonly sql: Sql;
  readonly clock: Clock;
  readonly schema: SchemaGate;
}

/** Creates metrics with a shared store, in an object that learns of every change. */
export function createStoredMetrics(ports: MetricsPorts, store: MetricsStore): MetricsCache {
  return new MetricsCache({ store, clock: ports.clock, read: () => readMetrics(ports) });
}

/**
 * Creates metrics that one isolate caches for itself. It only learns of changes that it made itself, so it queries the
 * database again after a while in any case.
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

/** Stores values between calls. It may lose them. */
export interface MetricsStore {
  get<Value>(key: string): Promise<Value | undefined>;
  put<Value>(key: string, value: Value): Promise<void>;
}

interface MetricsCacheOptions {
  readonly store: MetricsStore;
  readonly clock: Clock;
  readonly read: () => Promise<Metrics>;
  /** Query the database after this time, even if no change was reported. Default: never. */
  readonly atMostMs?: number;
}

interface Cached {
  readonly metrics: Metrics;
  readonly readAt: number;
}

const CACHED = 'metrics';
const CHANGED = 'metrics_changed';

/**
 * Caches metrics until something changes. So a monitor can ask every few seconds without waking a sleeping database.
 *
 * If a change was not reported, the metrics stay old until the next change is. Each tick counts as
 * a change, and so does the time at which a problem can begin.
 */
export class MetricsCache implements MetricsSource {
  readonly #options: MetricsCacheOptions;
  /** Whether the store already knows about a change since the last read. */
  #changeNoted = false;
  #isReading = false;

  constructor(options: MetricsCacheOptions) {
    this.#options = options;
  }

  /** Marks the cache as old. It is still used until it is `METRICS_CACHE_MS` old. */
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

/** All metrics at one moment. Times are ISO 8601; `shared/api/metrics.ts` converts them to ages. */
export interface Metrics extends Problems {
  /** How long the database took to read the metrics. */
  readonly read_ms: number;
  /** Counts of jobs stop here. A count that is one higher means that there are more. */
  readonly counted_up_to: number;
  readonly queues: readonly QueueMetrics[];
  /** The number of queues that are not listed. */
  readonly left_out: number;
  /** The last five minutes, or less when there were more events than the query reads. */
  readonly recent: {
    readonly from: string;
    readonly queues: Readonly<Record<string, RecentMetrics>>;
  };
  /** Reports and heartbeats of the last five minutes that came after their lease had expired. */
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
  readonly outbox: {
    readonly oldest_unpublished_at: string | null;
    readonly oldest_quarantined_at: string | null;
  };
  readonly last_tick_at: string | null;
}

export interface QueueMetrics {
  readonly name: string;
  readonly paused: boolean;
  readonly delivery: Delivery;
  readonly concurrency: number | null;
  /** When the first pending job is or was due. */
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
  /** How long a claim takes to find the first due jobs; null when no job was taken in the last five minutes. */
  readonly peek_ms: number | null;
}

export interface RecentMetrics {
  /** The number of events per type. */
  readonly transitions: Readonly<Record<string, number>>;
  /** From due to taken. */
  readonly claim_ms: Quantiles | null;
  /** From taken to completed. */
  readonly run_ms: Quantiles | null;
  /** From added to completed. */
  readonly total_ms: Quantiles | null;
  /** Retries per error code and attempt. The entry with nulls counts all rarer combinations. */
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
