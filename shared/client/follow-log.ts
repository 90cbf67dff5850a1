import type { LogChanges, LogEvent } from '../history/schemas.ts';
import { pause, waitAtMost } from '../lib/async.ts';
import { sendToEitherSlash } from '../lib/either-slash.ts';
import { EventStreamParser } from '../lib/event-stream.ts';
import type { StreamMessage } from '../lib/event-stream.ts';
import { isSuccessStatus } from '../lib/http.ts';
import type { Overview } from '../queues/schemas.ts';
import { toApiError, isRetryable, LeaseholdApiError, pauseMs } from './connection.ts';
import type { Connected, Connection } from './connection.ts';

export interface FollowOptions {
  /** Yields only events from this queue. Default: all queues. */
  readonly queue?: string | undefined;
  /** Resumes after the event with this cursor. By default, only new events are yielded. */
  readonly cursor?: string | undefined;
  readonly signal?: AbortSignal | undefined;
  /**
   * Called after you have handled each part of the stream, including heartbeats.
   * - `cursor` is your current position. Pass it to a later `followLog` call to resume from here.
   * - `polls` is true if keeping the stream open makes the server query the database even when nothing changes.
   */
  readonly onProgress?: (progress: { readonly cursor: string; readonly polls: boolean }) => unknown;
}

export type Followed =
  /** The stream is connected. Read the current state now: the messages that follow cover every later change. */
  | { readonly kind: 'connected'; readonly cursor: string | undefined }
  | ({ readonly kind: 'change' } & LogChanges)
  | { readonly kind: 'overview'; readonly overview: Overview }
  /** The service can't resume from the cursor, so you need to reload the current state. */
  | { readonly kind: 'reset' }
  /** The service couldn't read the database, so changes may be late. It keeps trying. */
  | { readonly kind: 'stale' }
  /** The connection was lost. The client reconnects automatically. */
  | { readonly kind: 'cut' };

/** The connection is considered lost after this long without data. This is three times the server's heartbeat interval. */
export const SILENCE_MS = 45_000;
/**
 * The server can send an event twice: first without a cursor, and again once it has one. We remember up to this many event ids,
 * so that we can drop the second copy.
 */
const MAX_EARLY_IDS = 10_000;

/**
 * Follows the event log until `signal` is aborted. Yields each event once, including events that happened while the client was
 * disconnected.
 *
 * @throws {LeaseholdApiError} if reconnecting wouldn't help, because the token has expired or isn't allowed to read the log
 * @example for await (const message of followLog(client, { queue: 'emails', signal })) …
 */
export async function* followLog(
  { '~connection': connection }: Connected,
  { queue, cursor, signal, onProgress }: FollowOptions = {},
): AsyncGenerator<Followed, void, void> {
  const early = new Set<string>();
  let last = cursor;
  for (let failures = 0; !hasFired(signal);) {
    const parser = new EventStreamParser();
    let isConnected = false;
    let thrown: unknown;
    try {
      const { reader, polls } = await openStream(connection, { queue, cursor: last, signal });
      try {
        for await (const chunk of readChunks(connection, reader, signal)) {
          failures = 0;
          for (const message of parser.push(chunk)) {
            if (!isConnected) yield { kind: 'connected', cursor: last };
            isConnected = true;
            if (message.event === 'reset') early.clear();
            const followed = toFollowed(message, early);
            if (followed !== undefined) yield followed;
          }
          last = parser.lastEventId ?? last;
          if (last !== undefined) await onProgress?.({ cursor: last, polls });
        }
      } finally {
        await reader.cancel().catch(() => undefined);
      }
    } catch (error) {
      thrown = error;
    }
    if (hasFired(signal)) return;
    const cut = thrown instanceof LeaseholdApiError ? thrown : streamCut(thrown);
    if (!isRetryable(cut)) throw cut;
    failures += 1;
    if (parser.retryMs === undefined) yield { kind: 'cut' };
    const waitMs = parser.retryMs ?? pauseMs(cut, failures, connection.random);
    await pause(connection.timer, waitMs, signal);
  }
}

async function openStream(
  { fetch, authorization, url, timer }: Connection,
  { queue, cursor, signal }: FollowOptions,
): Promise<{ reader: ReadableStreamDefaultReader<Uint8Array>; polls: boolean }> {
  const search = queue === undefined ? '' : `?${new URLSearchParams({ queue }).toString()}`;
  const init: RequestInit = {
    headers: {
      accept: 'text/event-stream, application/problem+json',
      ...(await authorization()),
      ...(cursor !== undefined && { 'last-event-id': cursor }),
    },
    redirect: 'manual',
    ...(signal === undefined ? {} : { signal }),
  };
  const open = () =>
    sendToEitherSlash(`${url}/v1/events/stream${search}`, (to) => fetch(new Request(to, init)));
  const response = await waitAtMost(timer, SILENCE_MS, open, signal);
  if (response.kind !== 'value')
    throw streamCut(response.kind === 'error' ? response.error : undefined);
  const { status, headers, body } = response.value;
  if (!isSuccessStatus(status)) {
    const text = await response.value.text().catch(() => '');
    throw toApiError(status, headers, text);
  }
  if (body === null || headers.get('content-type')?.startsWith('text/event-stream') !== true) {
    throw new LeaseholdApiError('The response is not an event stream.', {
      status,
      code: 'unexpected_response',
    });
  }
  return { reader: body.getReader(), polls: headers.get('leasehold-feed') === 'polls' };
}

async function* readChunks(
  { timer }: Connection,
  reader: ReadableStreamDefaultReader<Uint8Array>,
  signal: AbortSignal | undefined,
): AsyncGenerator<string, void, void> {
  const decoder = new TextDecoder();
  for (;;) {
    const read = await waitAtMost(timer, SILENCE_MS, async () => await reader.read(), signal);
    if (read.kind === 'error') throw streamCut(read.error);
    if (read.kind !== 'value' || read.value.done) return;
    yield decoder.decode(read.value.value, { stream: true });
  }
}

function toFollowed(message: StreamMessage, early: Set<string>): Followed | undefined {
  switch (message.event) {
    case 'change': {
      const { events, jobs } = JSON.parse(message.data) as LogChanges;
      const fresh = events.filter((event) => isNew(event, early));
      return fresh.length === 0 ? undefined : { kind: 'change', events: fresh, jobs };
    }
    case 'overview':
      return { kind: 'overview', overview: JSON.parse(message.data) as Overview };
    case 'reset':
    case 'stale':
      return { kind: message.event };
    default:
      return undefined;
  }
}

/** Checks whether the signal is aborted. Callers check repeatedly, because the signal can abort during any `await`. */
function hasFired(signal: AbortSignal | undefined): boolean {
  return signal?.aborted === true;
}

/** Returns false for a duplicate. An event that arrives without a cursor is sent again once it has a cursor. */
function isNew({ id, cursor }: LogEvent, early: Set<string>): boolean {
  if (cursor !== null) return !early.delete(id);
  if (early.has(id)) return false;
  early.add(id);
  const [oldest] = early;
  if (early.size > MAX_EARLY_IDS && oldest !== undefined) early.delete(oldest);
  return true;
}

function streamCut(cause: unknown): LeaseholdApiError {
  return new LeaseholdApiError('The stream was cut off.', {
    status: 0,
    code: 'no_response',
    cause,
  });
}
