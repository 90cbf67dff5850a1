/**
 * Clients of the live feed. A `Viewer` is one server-sent event stream, filtered to the queues that the caller is allowed to see.
 * `Viewers` limits the number of streams and the memory used by their unread messages.
 */
import { LeaseholdError } from '../lib/errors.ts';
import type { JsonObject, JsonValue } from '../lib/json.ts';
import {
  FEED_FULL_RETRY_SECONDS,
  MAX_FEED_BACKLOG_BYTES,
  MAX_FEED_VIEWERS,
  MAX_FEED_VIEWERS_PER_ACTOR,
  MAX_RECONNECT_MS,
  MAX_STREAM_BACKLOG_BYTES,
  MIN_RECONNECT_MS,
  STREAM_LINGER_MS,
} from '../lib/limits.ts';
import { maskTokens } from '../lib/mask.ts';
import type { Random } from '../lib/ports.ts';
import type { LogChanges } from './schemas.ts';
import type { ViewerRequest } from './log.ts';

/** Encoded messages, shared by viewers with the same filter. */
export type SharedTexts = Map<string, Uint8Array | undefined>;

/** Why a stream was closed. `replaced` means that the same caller opened too many streams, and this was the oldest. */
type HandOverReason = 'time' | 'token' | 'replaced';

interface ViewerOptions {
  readonly request: ViewerRequest;
  /** When the stream ends, in milliseconds on the local clock. */
  readonly endsAt: number;
  /** Whether `endsAt` comes from the stream's time limit or from the token's expiry. */
  readonly endReason: 'time' | 'token';
  /** Called when the client disconnects, or when it finishes reading a stream that has ended. */
  readonly onGone: (viewer: Viewer) => void;
}

/** Manages the lifecycle of one server-sent event stream. */
export class Viewer {
  readonly filter: QueueFilter;
  readonly actor: string | undefined;
  endsAt: number;
  readonly endReason: 'time' | 'token';
  readonly stream: ReadableStream<Uint8Array>;
  /** The viewer's cursor in the event log. Every event up to this cursor has been either sent or filtered out. */
  at: string | undefined;
  /** True once the viewer is receiving live changes, and false while it is catching up. */
  live = false;
  /** True when nothing more will be sent. The stream ends when the reader has read everything, or disconnects. */
  gone = false;
  #isOver = false;
  #hasSent = false;
  /** True if the viewer sent an invalid cursor. */
  readonly isLost: boolean;
  readonly #onGone: (viewer: Viewer) => void;
  #controller: ReadableStreamDefaultController<Uint8Array> | undefined;
  #drained: (() => void) | undefined;

  constructor({ request, endsAt, endReason, onGone }: ViewerOptions) {
    this.filter = createQueueFilter(request);
    this.actor = request.actor;
    this.at = request.cursor;
    this.isLost = request.lost ?? false;
    this.endsAt = endsAt;
    this.endReason = endReason;
    this.#onGone = onGone;
    this.stream = new ReadableStream<Uint8Array>(
      {
        start: (controller) => {
          this.#controller = controller;
        },
        pull: () => {
          this.#drained?.();
          if (this.gone) this.#closeWhenTaken();
        },
        cancel: () => this.#end(),
      },
      { highWaterMark: MAX_STREAM_BACKLOG_BYTES, size: (chunk) => chunk.byteLength },
    );
  }

  /**
   * @param cursor the viewer's new position in the event log. With this message, the viewer has every event up to that position
   * @param texts a cache of encoded messages, shared by all viewers that receive these changes
   */
  sendChanges(changes: LogChanges, cursor: string, texts: SharedTexts = new Map()): void {
    this.at = cursor;
    this.#sendShared(texts, () => {
      const visible = filterChanges(this.filter, changes);
      if (visible.events.length === 0) return undefined;
      return sseMessage('change', visible, `id: ${cursor}`);
    });
  }

  /**
   * Sends a new viewer its starting cursor, unless an earlier message already did. The viewer will receive every event after that
   * cursor.
   */
  sendStart(cursor: string): void {
    this.at = cursor;
    if (this.#hasSent) return;
    this.#send(sseMessage('change', { events: [], jobs: [] }, `id: ${cursor}`));
  }

  /** Tells a viewer whose last cursor isn't valid in this event log to reload everything and resume from `cursor`. */
  sendReset(cursor: string): void {
    this.#send(sseMessage('reset', {}, `id: ${cursor}`));
    this.at = cursor;
  }

  sendOverview(overview: JsonObject, texts: SharedTexts): void {
    this.#sendShared(texts, () => sseMessage('overview', filterOverview(this.filter, overview)));
  }

  /** Tells the viewer that a read has failed, because it would take heartbeats to mean "no change". */
  sendStale(): void {
    this.#send(sseMessage('stale', {}));
  }

  sendHeartbeat(): void {
    if (this.#hasSent) this.#send(sseHeartbeat(this.live ? this.at : undefined));
  }

  /** Ends the stream gracefully, and tells the client to reconnect with its last cursor. */
  handOver(retryMs: number, reason: HandOverReason = this.endReason): void {
    this.#send(sseMessage('hand_over', { reason }, `retry: ${retryMs}`));
    this.#close();
  }

  /** Whether at least half of the stream's buffer is free. */
  get hasRoom(): boolean {
    return (this.#controller?.desiredSize ?? 0) >= MAX_STREAM_BACKLOG_BYTES / 2;
  }

  /** Bytes that were sent but not read yet. */
  get backlog(): number {
    if (this.#isOver) return 0;
    return MAX_STREAM_BACKLOG_BYTES - (this.#controller?.desiredSize ?? MAX_STREAM_BACKLOG_BYTES);
  }

  /** Aborts the stream and discards unread messages. The client will reconnect with its last cursor. */
  drop(): void {
    if (this.#isOver) return;
    this.#controller?.error(new Error('The reader is too slow.'));
    this.#end();
  }

  /** Resolves when there is room for more messages. */
  async drained(): Promise<void> {
    while (!this.gone && !this.hasRoom) {
      await new Promise<void>((resolve) => {
        this.#drained = resolve;
      });
    }
  }

  #sendShared(texts: SharedTexts, encode: () => Uint8Array | undefined): void {
    if (!texts.has(this.filter.key)) texts.set(this.filter.key, encode());
    const text = texts.get(this.filter.key);
    if (text !== undefined) this.#send(text);
  }

  #send(chunk: Uint8Array): void {
    if (this.gone || this.#controller === undefined) return;
    this.#hasSent = true;
    try {
      this.#controller.enqueue(chunk);
    } catch {
      this.#end();
      return;
    }
    // Close the stream if the client can't keep up. It will reconnect with its last cursor and catch up at its own pace.
    if ((this.#controller.desiredSize ?? 0) < 0) this.#close();
  }

  #close(): void {
    if (this.gone) return;
    this.gone = true;
    this.#drained?.();
    this.#closeWhenTaken();
  }

  /** Closes the stream once its buffer is empty. It counts as open until then, because unread messages still use memory. */
  #closeWhenTaken(): void {
    if (this.#isOver || this.backlog > 0) return;
    try {
      this.#controller?.close();
    } catch {
      // The client has already disconnected.
    }
    this.#end();
  }

  #end(): void {
    if (this.#isOver) return;
    this.#isOver = true;
    this.gone = true;
    this.#drained?.();
    this.#onGone(this);
  }
}

/** The set of open streams. Limits how many there are and how much memory they use. */
export class Viewers extends Set<Viewer> {
  /** Total bytes that have been sent but not yet read, across all streams. */
  get backlog(): number {
    let bytes = 0;
    for (const viewer of this) bytes += viewer.backlog;
    return bytes;
  }

  /**
   * Adds a viewer. If its actor now has too many streams, the oldest is closed, because the user is most likely looking at the
   * newest. The evicted client is told to wait longer than usual before reconnecting. Otherwise two clients would keep evicting
   * each other.
   */
  override add(viewer: Viewer): this {
    super.add(viewer);
    const { actor } = viewer;
    if (actor === undefined) return this;
    const ownStreams = [...this].filter((one) => one.actor === actor && !one.gone);
    if (ownStreams.length > MAX_FEED_VIEWERS_PER_ACTOR) {
      ownStreams[0]?.handOver(FEED_FULL_RETRY_SECONDS * 1000, 'replaced');
    }
    return this;
  }

  /** @throws {LeaseholdError} `feed_full` when there are too many viewers */
  requireRoom(): void {
    if (this.size < MAX_FEED_VIEWERS) return;
    for (const viewer of this) if (viewer.gone) viewer.drop();
    if (this.size >= MAX_FEED_VIEWERS) throw feedFull();
  }

  /** Disconnects the viewers with the largest backlogs until the unread messages fit within the memory limit. */
  cutSlowest(): void {
    let { backlog } = this;
    if (backlog <= MAX_FEED_BACKLOG_BYTES) return;
    for (const viewer of [...this].toSorted((one, other) => other.backlog - one.backlog)) {
      backlog -= viewer.backlog;
      viewer.drop();
      if (backlog <= MAX_FEED_BACKLOG_BYTES) return;
    }
  }

  nextEnd(): number {
    return Math.min(...[...this].map(({ endsAt }) => endsAt));
  }

  /** Ends streams that have expired. Clients get a short grace period to read the remaining messages. */
  endDue(now: number, random: Random): void {
    for (const viewer of this) {
      if (viewer.endsAt > now) continue;
      if (viewer.gone) viewer.drop();
      else {
        viewer.endsAt = now + STREAM_LINGER_MS;
        viewer.handOver(
          Math.round(MIN_RECONNECT_MS + random.next() * (MAX_RECONNECT_MS - MIN_RECONNECT_MS)),
        );
      }
    }
  }
}

export function feedFull(): LeaseholdError {
  return new LeaseholdError(
    'feed_full',
    `The live feed already has ${MAX_FEED_VIEWERS} open streams, which is its maximum.`,
    { retryAfterSeconds: FEED_FULL_RETRY_SECONDS },
  );
}

/** Decides which queues a viewer can see. Filters with the same `key` are equivalent. */
interface QueueFilter {
  readonly key: string;
  shows(queue: string | null): boolean;
}

function createQueueFilter({ queue, queues }: ViewerRequest): QueueFilter {
  const allowed = queues === undefined ? undefined : new Set(queues);
  return {
    key: JSON.stringify([queue ?? null, allowed === undefined ? null : [...allowed].toSorted()]),
    shows: (name) => {
      if (queue === undefined && allowed === undefined) return true;
      if (name === null) return false;
      return (queue === undefined || queue === name) && (allowed?.has(name) ?? true);
    },
  };
}

function filterChanges(filter: QueueFilter, { events, jobs }: LogChanges): LogChanges {
  return {
    events: events.filter(({ queue }) => filter.shows(queue)),
    jobs: jobs.filter(({ queue }) => filter.shows(queue)),
  };
}

/** Filters the overview's queues and problems down to those that the viewer is allowed to see. */
function filterOverview(filter: QueueFilter, overview: JsonObject): JsonObject {
  const only = (rows: JsonValue | undefined, field: string): JsonObject[] =>
    ((rows ?? []) as JsonObject[]).filter((row) => filter.shows(row[field] as string | null));
  return {
    ...overview,
    queues: only(overview['queues'], 'name'),
    problems: only(overview['problems'], 'queue'),
  };
}

const ENCODER = new TextEncoder();

/** @param fields `id: …`, which the browser sends as `Last-Event-ID` when it reconnects, or `retry: …` in milliseconds */
function sseMessage(event: string, data: unknown, ...fields: string[]): Uint8Array {
  const lines = [`event: ${event}`, ...fields, `data: ${maskTokens(JSON.stringify(data))}`];
  return ENCODER.encode(`${lines.join('\n')}\n\n`);
}

/** Formats a heartbeat as an SSE comment plus the current cursor. It has no `data` field, so browsers don't fire an event. */
function sseHeartbeat(id: string | undefined): Uint8Array {
  return ENCODER.encode(id === undefined ? ':\n\n' : `:\nid: ${id}\n\n`);
}
