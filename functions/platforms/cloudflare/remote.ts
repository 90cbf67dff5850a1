/**
 * On Cloudflare, the live feed and the metrics cache run in a Durable Object (`timer.ts`). This file contains the Worker-side
 * clients, and the message formats that both sides share.
 */
import type { LiveFeed } from '../../../shared/history/log.ts';
import { feedFull } from '../../../shared/history/viewers.ts';
import { waitAtMost } from '../../../shared/lib/async.ts';
import { defined } from '../../../shared/lib/collections.ts';
import { LeaseholdError } from '../../../shared/lib/errors.ts';
import { FEED_BATCH_MS, FEED_HINT_TIMEOUT_MS } from '../../../shared/lib/limits.ts';
import type { Clock, EventFeed, Timer } from '../../../shared/lib/ports.ts';
import type { Metrics, MetricsSource } from '../../../shared/metrics/metrics.ts';

/** In `sendBatched`, one request sends at most this many batches. After that, a later request takes over. */
const MAX_WAKE_BATCHES = 8;

/** The HTTP status that the feed's Durable Object returns when it can't accept another stream. */
export const FEED_FULL_STATUS = 503;

/** Creates a client for a live feed that runs in a Durable Object. The object's streams are proxied unchanged. */
export function createRemoteFeed(
  hints: EventFeed,
  fetch: (address: string) => Promise<Response>,
): LiveFeed {
  return {
    changed: () => hints.changed(),
    open: async (viewer) => {
      const { ok, status, body } = await fetch(toObjectUrl(FEED_URL, viewer));
      if (status === FEED_FULL_STATUS) throw feedFull();
      if (!ok || body === null) throw new Error('The live feed returned no stream.');
      return body;
    },
  };
}

const FEED_URL = 'https://leasehold.internal/stream';

/** Encodes arguments as JSON in a URL, because the Worker uses `fetch` to open a stream from a Durable Object. */
export function toObjectUrl(base: string, request: object): string {
  return `${base}?${encodeURIComponent(JSON.stringify(request))}`;
}

export function parseObjectUrl(url: string): unknown {
  return JSON.parse(decodeURIComponent(new URL(url).search.slice(1)));
}

/**
 * A Durable Object's response to a metrics query. Errors are returned as values, because thrown errors lose their class over RPC.
 */
export type MetricsResult =
  | { readonly ok: true; readonly metrics: Metrics }
  | ({ readonly ok: false } & Pick<LeaseholdError, 'code' | 'message' | 'retryAfterSeconds'>);

/** Reads the metrics and wraps them in a `MetricsResult`. Runs inside the Durable Object. */
export async function toMetricsResult(read: () => Promise<Metrics>): Promise<MetricsResult> {
  try {
    return { ok: true, metrics: await read() };
  } catch (thrown) {
    // Rethrow unexpected errors. Their message still reaches the Worker, which logs them.
    if (!(thrown instanceof LeaseholdError)) throw thrown;
    const { code, message, retryAfterSeconds } = thrown;
    return { ok: false, code, message, retryAfterSeconds };
  }
}

/**
 * Creates a client for the metrics that a Durable Object caches for all isolates. `changed` is a no-op, because the object
 * already receives the live feed's notifications.
 */
export function createRemoteMetrics(
  read: (options: { readonly fresh: boolean }) => Promise<MetricsResult>,
): MetricsSource {
  return {
    read: async (options) => {
      const result = await read(options);
      if (result.ok) return result.metrics;
      const { code, message, retryAfterSeconds } = result;
      throw new LeaseholdError(code, message, defined({ retryAfterSeconds }));
    },
    changed: async () => undefined,
  };
}

interface BatchedEventFeedOptions extends Pick<
  SendBatchedOptions<true>,
  'clock' | 'timer' | 'batch'
> {
  readonly waitUntil: (task: Promise<unknown>) => void;
  /** Tells the live feed that something has changed. */
  readonly notify: () => Promise<void>;
}

/**
 * Notifies the live feed of changes in the background, coalescing bursts into a single notification. A lost notification only
 * delays the feed, because the next one also picks up earlier changes.
 */
export function createBatchedEventFeed(options: BatchedEventFeedOptions): EventFeed {
  const { waitUntil, notify, ...ports } = options;
  const announce = async (): Promise<void> =>
    await sendBatched(true, {
      ...ports,
      pauseMs: FEED_BATCH_MS,
      cutOffMs: 2 * (FEED_BATCH_MS + FEED_HINT_TIMEOUT_MS),
      combine: () => true,
      send: async () => await waitAtMost(ports.timer, FEED_HINT_TIMEOUT_MS, notify),
    });
  return { changed: () => waitUntil(announce()) };
}

/** Batching state that an isolate keeps between requests. It is safe to lose. */
export interface Batch<Value> {
  /** The values that are waiting to be sent, merged into one. */
  waiting?: Value | undefined;
  /**
   * When the last batch was sent, or undefined if no request is sending batches. One request at a time does the sending for all
   * the others.
   */
  sentAt?: number | undefined;
}

interface SendBatchedOptions<Value> {
  readonly clock: Clock;
  readonly timer: Timer;
  readonly batch: Batch<Value>;
  /** The pause between calls to `send`. */
  readonly pauseMs: number;
  /**
   * One request sends batches on behalf of the others. If it sends nothing for this long, we assume that it was terminated, and
   * the next request takes over.
   */
  readonly cutOffMs: number;
  readonly combine: (one: Value, other: Value) => Value;
  readonly send: (value: Value) => Promise<unknown>;
}

/**
 * Batches calls to `send` across an isolate's requests. The first request sends its value immediately, and then acts as the
 * sender for a short time. Requests that arrive during that time add their values to its next batch, and return without waiting.
 *
 * @throws any error from `send`. The unsent value is kept for the next request.
 */
export async function sendBatched<Value>(
  value: Value,
  { clock, timer, batch, pauseMs, cutOffMs, combine, send }: SendBatchedOptions<Value>,
): Promise<void> {
  const keep = (more: Value): void => {
    batch.waiting = batch.waiting === undefined ? more : combine(batch.waiting, more);
  };
  keep(value);
  if (batch.sentAt !== undefined && clock.now() - batch.sentAt < cutOffMs) return;
  try {
    for (let round = 1; round <= MAX_WAKE_BATCHES; round += 1) {
      const next = batch.waiting;
      if (next === undefined) break;
      batch.waiting = undefined;
      // While `sentAt` is set, other requests leave their values for this loop to send. Clear it in the last round, because the
      // loop won't pick up any more values.
      batch.sentAt = round < MAX_WAKE_BATCHES ? clock.now() : undefined;
      await send(next).catch((error: unknown) => {
        keep(next);
        throw error;
      });
      if (round < MAX_WAKE_BATCHES) await timer.sleep(pauseMs);
    }
  } finally {
    batch.sentAt = undefined;
  }
}
