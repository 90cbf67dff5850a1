/**
 * The readers of the live feed. A `Viewer` is one stream of server-sent events, and sees only the queues that its caller may see.
 * `Viewers` limits the number of streams, and the memory that their unread messages use.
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

/** `replaced`: the actor has opened a newer stream and has reached its maximum. */
type HandOverReason = 'time' | 'token' | 'replaced';

interface ViewerOptions {
  readonly request: ViewerRequest;
  /** When the stream ends, in local milliseconds. */
  readonly endsAt: number;
  /** Why it ends at that time. */
  readonly endReason: 'time' | 'token';
  /** Called when the reader has disconnected, or has read everything after the end. */
  readonly onGone: (viewer: Viewer) => void;
}

/** One stream of server-sent events, from its start to its end. */
export class Viewer {
  readonly filter: QueueFilter;
  readonly actor: string | undefined;
  endsAt: number;
  readonly endReason: 'time' | 'token';
  readonly stream: ReadableStream<Uint8Array>;
  /** All stable events up to this cursor were sent, or are not for this viewer. */
  at: string | undefined;
  /** True when the viewer gets live changes. False while it catches up. */
  live = false;
  /** True when nothing more will be sent. The stream ends when the reader has read everything, or disconnects. */
  gone = false;
  #isOver = false;
  #hasSent = false;
  /** The viewer sent an invalid cursor. */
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
   * @param cursor this message completes all stable events up to here
   * @param texts shared by all viewers that get the same changes
   */
  sendChanges(changes: LogChanges, cursor: string, texts: SharedTexts = new Map()): void {
    this.at = cursor;
    this.#sendShared(texts, () => {
      const visible = filterChanges(this.filter, changes);
      if (visible.events.length === 0) return undefined;
      return sseMessage('change', visible, `id: ${cursor}`);
    });
  }

  /** Tells a new viewer its first cursor, unless an earlier message has done so. It will miss nothing after that cursor. */
  sendStart(cursor: string): void {
    this.at = cursor;
    if (this.#hasSent) return;
    this.#send(sseMessage('change', { events: [], jobs: [] }, `id: ${cursor}`));
  }

  /** Tells the viewer that its data belongs to another log. It must load everything again, and continue from this cursor. */
  sendReset(cursor: string): void {
    this.#send(sseMessage('reset', {}, `id: ${cursor}`));
    this.at = cursor;
  }

  sendOverview(overview: JsonObject, texts: SharedTexts): void {
    this.#sendShared(texts, () => sseMessage('overview', filterOverview(this.filter, overview)));
  }

  sendHeartbeat(): void {
    if (this.#hasSent) this.#send(sseHeartbeat(this.live ? this.at : undefined));
  }

  /** Ends the stream gracefully: the reader reconnects with its last cursor. */
  handOver(retryMs: number, reason: HandOverReason = this.endReason): void {
    this.#send(sseMessage('hand_over', { reason }, `retry: ${retryMs}`));
    this.#close();
  }

  /** Whether the reader has read at least half of the buffer. */
  get hasRoom(): boolean {
    return (this.#controller?.desiredSize ?? 0) >= MAX_STREAM_BACKLOG_BYTES / 2;
  }

  /** Bytes that were sent but not read yet. */
  get backlog(): number {
    if (this.#isOver) return 0;
    return MAX_STREAM_BACKLOG_BYTES - (this.#controller?.desiredSize ?? MAX_STREAM_BACKLOG_BYTES);
  }

  /** Cuts the stream and drops unread messages. The reader reconnects with its last cursor. */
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
    // The reader is too slow. End its stream; it reconnects with its last cursor and catches up at its own pace.
    if ((this.#controller.desiredSize ?? 0) < 0) this.#close();
  }

  #close(): void {
    if (this.gone) return;
    this.gone = true;
    this.#drained?.();
    this.#closeWhenTaken();
  }

  /** Unread messages use memory, so the stream counts as open until they are read. */
  #closeWhenTaken(): void {
    if (this.#isOver || this.backlog > 0) return;
    try {
      this.#controller?.close();
    } catch {
      // The reader has disconnected first.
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

/** The open streams, with limits for their number and their memory. */
export class Viewers extends Set<Viewer> {
  /** Bytes that were sent but not read yet, over all streams. */
  get backlog(): number {
    let bytes = 0;
    for (const viewer of this) bytes += viewer.backlog;
    return bytes;
  }

  /**
   * Adds a viewer. If its actor now has too many streams, the oldest one ends, because people look at the newest. The reader of
   * the oldest reconnects later than usual. Otherwise, two readers would keep replacing each other.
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

  /** While unread messages use too much memory, cuts the viewer that is furthest behind. */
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

  /** Ends the streams whose time is up. Their readers get a moment to read the remaining messages. */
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

/** Decides what a viewer may see. Viewers with the same `key` see the same. */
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

/** Removes the rows and problems of queues that the viewer may not see. */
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

/** Formats a heartbeat: a comment, and the reader's current cursor. Without data, browsers dispatch no event. */
function sseHeartbeat(id: string | undefined): Uint8Array {
  return ENCODER.encode(id === undefined ? ':\n\n' : `:\nid: ${id}\n\n`);
}
