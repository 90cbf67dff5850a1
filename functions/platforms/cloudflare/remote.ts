/**
 * On Cloudflare, the live feed and the cache of the metrics run in a Durable Object (`timer.ts`). This file has the Worker's
 * side, and the formats that both sides share.
 */
import type { LiveFeed } from '../../../shared/history/log.ts';
import { feedFull } from '../../../shared/history/viewers.ts';
import { waitAtMost } from '../../../shared/lib/async.ts';
import { defined } from '../../../shared/lib/collections.ts';
import { LeaseholdError } from '../../../shared/lib/errors.ts';
import { FEED_BATCH_MS, FEED_HINT_TIMEOUT_MS } from '../../../shared/lib/limits.ts';
import type { Clock, EventFeed, Timer } from '../../../shared/lib/ports.ts';
import type { Metrics, MetricsSource } from '../../../shared/metrics/metrics.ts';

/** Messages that one request sends on behalf of other requests of its isolate. */
const MAX_WAKE_BATCHES = 8;

/** Status of the other object's response when it has no room for another stream. */
export const FEED_FULL_STATUS = 503;

/** A feed that runs in another object. Its streams pass through this request unchanged. */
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

/** A Worker opens a stream of an object with `fetch`, so the arguments travel as JSON in the URL. */
export function toObjectUrl(base: string, request: object): string {
  return `${base}?${encodeURIComponent(JSON.stringify(request))}`;
}

export function parseObjectUrl(url: string): unknown {
  return JSON.parse(decodeURIComponent(new URL(url).search.slice(1)));
}

/** The result of a durable object to a query for metrics. Errors are values here, because thrown ones lose their class. */
export type MetricsResult =
  | { readonly ok: true; readonly metrics: Metrics }
  | ({ readonly ok: false } & Pick<LeaseholdError, 'code' | 'message' | 'retryAfterSeconds'>);

/** Reads the metrics inside the durable object. */
export async function toMetricsResult(read: () => Promise<Metrics>): Promise<MetricsResult> {
  try {
    return { ok: true, metrics: await read() };
  } catch (thrown) {
    // An unexpected error reaches the Worker with its message, and is logged there.
    if (!(thrown instanceof LeaseholdError)) throw thrown;
    const { code, message, retryAfterSeconds } = thrown;
    return { ok: false, code, message, retryAfterSeconds };
  }
}

/** Metrics that a durable object caches for all isolates. The object learns of changes by itself. */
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
 * Announces changes in the background. Changes that come close together are one notice. A lost notice only delays the feed: the
 * next one covers its change too.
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

/** What an isolate keeps between requests. These values may be lost. */
export interface Batch<Value> {
  /** What was not sent yet. */
  waiting?: Value | undefined;
  /** When the sending request last sent something. Undefined: no request is sending. */
  sentAt?: number | undefined;
}

interface SendBatchedOptions<Value> {
  readonly clock: Clock;
  readonly timer: Timer;
  readonly batch: Batch<Value>;
  /** The time between two calls. */
  readonly pauseMs: number;
  /** A sender that has sent nothing for this long was cut off, so the next request takes over. */
  readonly cutOffMs: number;
  readonly combine: (one: Value, other: Value) => Value;
  readonly send: (value: Value) => Promise<unknown>;
}

/**
 * Limits how often an isolate calls something, however many requests need it. The first request sends its value at once. For a
 * short while, it also sends the combined values of the requests after it, which do not wait for it.
 *
 * @throws what `send` throws; the value is then kept for the next request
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
      // In the last round, hand over: the next request sends its own value.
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
