/**
 * The history. Each change of a job adds a row to `job_events`, and each change of a queue or schedule one to `queue_events`,
 * in the transaction of the change. Together they are the event log. It is not the outbox, which holds the app's own events.
 *
 * The log is sorted by transaction, and a cursor names a position in it. A transaction that began earlier can commit later. So
 * an event gets its cursor only when all older transactions have ended, and a reader that follows cursors misses nothing:
 *
 * - A stable event has a cursor. Nothing can appear before it any more.
 * - An early event is committed, but its cursor is still null. It comes again with the same id when it is stable.
 *
 * shared/api/history.ts reads the log in pages: one job's history, all events, what people changed, and the dashboard at a past time. feed.ts
 * follows the log live, and viewers.ts writes that to each open stream.
 *
 * This file has only types, and what a host needs before its first viewer.
 */
import type { EventFeed } from '../lib/ports.ts';

/** A request to follow the event log. */
export interface ViewerRequest {
  /** The caller. The number of streams per actor is limited, so that one actor cannot take them all. */
  readonly actor?: string;
  /** Cursor of the last stable event that the viewer has. Undefined: start with new events. */
  readonly cursor?: string;
  /** The viewer sent an invalid cursor, so it must load everything again. */
  readonly lost?: boolean;
  /** Show only this queue. */
  readonly queue?: string;
  /** The only queues that the viewer may see. Undefined: all. */
  readonly queues?: readonly string[];
  /** When the viewer's credential ends, in local milliseconds. The stream ends with it. */
  readonly endsAt?: number;
}

/** A live feed of the event log. */
export interface LiveFeed extends EventFeed {
  /** True if an open stream queries the database even while nothing changes. An unused dashboard then closes its stream. */
  readonly polls?: boolean;
  /**
   * Opens a stream of server-sent events: changes, heartbeats, and a hand-over message before the stream ends.
   *
   * @throws {LeaseholdError} `feed_full` when the feed has too many viewers
   */
  open(viewer: ViewerRequest): Promise<ReadableStream<Uint8Array>>;
}

/**
 * Returns a feed whose code loads with its first viewer. Until then, nobody needs to hear of a change.
 *
 * @param polls whether changes can happen without a notice
 */
export function createLazyFeed(load: () => Promise<LiveFeed>, polls: () => boolean): LiveFeed {
  let feed: LiveFeed | undefined;
  return {
    get polls() {
      return polls();
    },
    changed: () => feed?.changed(),
    open: async (viewer) => {
      const loaded = feed ?? (await load());
      return await (feed ??= loaded).open(viewer);
    },
  };
}

/** Returns a stream that proxies must not cache or buffer. */
export function createStreamResponse(body: ReadableStream<Uint8Array>, polls = false): Response {
  return new Response(body, {
    headers: {
      'content-type': 'text/event-stream; charset=utf-8',
      'cache-control': 'no-store, no-transform',
      'x-accel-buffering': 'no',
      ...(polls ? { 'leasehold-feed': 'polls' } : {}),
    },
  });
}
