/**
 * Follows the stream of changes while the page is open. After a break it continues at the last event, with a longer wait after
 * each failure. A stream without heartbeats counts as broken. If it cannot continue, the views load their data again.
 *
 * On some platforms, an open stream makes the server poll the database. There, a quiet and unused page pauses its stream.
 */
import type { LogChanges } from '../../../shared/history/api.ts';
import { EventStreamParser, type StreamMessage } from '../../../shared/lib/event-stream.ts';

export type Connection = 'connecting' | 'live' | 'paused' | 'lost';

/** Times are in milliseconds. */
export interface PageUse {
  readonly now: () => number;
  readonly lastUse: () => number;
  /** Resolves when a person next uses the page. */
  readonly nextUse: () => Promise<void>;
}

export interface StreamPorts extends PageUse {
  readonly open: (lastEventId: string | undefined, signal: AbortSignal) => Promise<Response>;
  /** Resolves after this time, or as soon as the signal fires. */
  readonly wait: (ms: number, signal: AbortSignal) => Promise<void>;
  /** Returns a number from 0 to 1. */
  readonly random: () => number;
}

export interface StreamListener {
  readonly message: (message: StreamMessage) => void;
  readonly connection: (state: Connection) => void;
  /** The stream has started anew, so loaded data may have missed something. */
  readonly fresh: () => void;
  /** The session has ended, and the stream with it. */
  readonly signedOut: () => void;
}

/** The server sends heartbeats more often than this. */
const SILENCE_MS = 45_000;
const FIRST_WAIT_MS = 500;
const LONGEST_WAIT_MS = 15_000;
/** A stream that polls is paused after this time without a change or a use of the page. */
export const QUIET_MS = 60_000;
/** After a longer pause, loading again is cheaper than reading all missed events. */
const MAX_CATCH_UP_MS = 10 * 60_000;

export async function followStream(
  ports: StreamPorts,
  listener: StreamListener,
  signal: AbortSignal,
): Promise<void> {
  let lastEventId: string | undefined;
  let failures = 0;
  let changedAt = ports.now();
  while (!signal.aborted) {
    let isQuiet = false;
    const parser = new EventStreamParser();
    const connection = new AbortController();
    const stop = (): void => connection.abort();
    signal.addEventListener('abort', stop, { once: true });
    try {
      const response = await ports.open(lastEventId, connection.signal);
      if (response.status === 401) return listener.signedOut();
      if (!response.ok || response.body === null) throw new Error(`status ${response.status}`);
      const polls = response.headers.get('leasehold-feed') === 'polls';
      let isFresh = lastEventId === undefined;
      await readAll(response.body, ports, connection, (piece) => {
        const messages = parser.push(piece);
        failures = 0;
        listener.connection('live');
        // The first message of a new stream marks its start. Data that is loaded from now on misses nothing.
        if (isFresh && messages.length > 0) {
          isFresh = false;
          listener.fresh();
        }
        for (const message of messages) listener.message(message);
        lastEventId = parser.lastEventId ?? lastEventId;
        if (polls && messages.some(hasEvents)) changedAt = ports.now();
        isQuiet = polls && ports.now() - Math.max(changedAt, ports.lastUse()) >= QUIET_MS;
        return !isQuiet;
      });
    } catch {
      failures += 1;
    } finally {
      connection.abort();
      signal.removeEventListener('abort', stop);
    }
    if (signal.aborted) return;
    if (isQuiet) {
      const pausedAt = ports.now();
      listener.connection('paused');
      await ports.nextUse();
      if (ports.now() - pausedAt > MAX_CATCH_UP_MS) lastEventId = undefined;
      continue;
    }
    if (failures > 0) listener.connection(failures > 1 ? 'lost' : 'connecting');
    await ports.wait(pause(failures, parser.retryMs, ports.random()), signal);
  }
}

/** Wait before the next stream: as the server asked after a normal end, else longer with each failure, and randomised. */
export function pause(failures: number, retryMs: number | undefined, random: number): number {
  if (failures === 0) return retryMs ?? FIRST_WAIT_MS;
  const most = Math.min(FIRST_WAIT_MS * 2 ** (failures - 1), LONGEST_WAIT_MS);
  return most / 2 + (most / 2) * random;
}

function hasEvents({ event, data }: StreamMessage): boolean {
  return event === 'change' && (JSON.parse(data) as LogChanges).events.length > 0;
}

/** @param take returns whether to read on */
async function readAll(
  body: ReadableStream<Uint8Array>,
  ports: StreamPorts,
  connection: AbortController,
  take: (piece: string) => boolean,
): Promise<void> {
  const reader = body.getReader();
  const decoder = new TextDecoder();
  for (;;) {
    const watch = new AbortController();
    const silence = ports.wait(SILENCE_MS, watch.signal).then(() => {
      if (!watch.signal.aborted) connection.abort();
    });
    try {
      const { value, done } = await Promise.race([reader.read(), silent(connection.signal)]);
      if (done || !take(decoder.decode(value, { stream: true }))) return;
    } finally {
      watch.abort();
      await silence;
    }
  }
}

function silent(signal: AbortSignal): Promise<never> {
  return new Promise((_resolve, reject) => {
    const stop = (): void => reject(new Error('the stream was closed'));
    if (signal.aborted) stop();
    else signal.addEventListener('abort', stop, { once: true });
  });
}
