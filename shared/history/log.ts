/**
 * The history. Every change to a job adds a row to `job_events`, and every change to a queue or schedule adds a row to
 * `queue_events`, in the same transaction as the change. These two tables make up the event log. The log is separate from the
 * outbox, which holds the app's events.
 *
 * The log is ordered by transaction, and a cursor identifies a position in it. Transactions can commit out of order, so an event
 * only gets its cursor once all older transactions have ended. That way, a reader that follows cursors never misses an event.
 * There are two kinds of events:
 *
 * - A stable event has a cursor. No new event can ever appear before it.
 * - An early event is committed, but its cursor is still null. It is delivered again, with the same id, once it is stable.
 *
 * shared/api/history.ts provides paginated reads: a job's history, all events, changes made by people, and the dashboard as of a
 * past time. feed.ts tails the log, and viewers.ts writes the new events to each open stream.
 *
 * This file contains only types and the code that a host needs before the first viewer connects.
 */
import type { EventFeed } from '../lib/ports.ts';

/** A request to follow the event log. */
export interface ViewerRequest {
  /** Identifies the caller. Streams are limited per actor, so that one caller can't use them all up. */
  readonly actor?: string;
  /** The last cursor that the viewer received. If undefined, the stream starts with new events. */
  readonly cursor?: string;
  /** True if the viewer sent an invalid cursor and must reload everything. */
  readonly lost?: boolean;
  /** Show only this queue. */
  readonly queue?: string;
  /** The queues that the viewer is allowed to see. If undefined, it can see all queues. */
  readonly queues?: readonly string[];
  /** When the viewer's credential expires, in milliseconds on the local clock. The stream is closed at that time. */
  readonly endsAt?: number;
}

/** A live feed of the event log. */
export interface LiveFeed extends EventFeed {
  /** True if an open stream queries the database even when nothing is changing. If so, an idle dashboard closes its stream. */
  readonly polls?: boolean;
  /**
   * Opens a stream of server-sent events: changes, heartbeats, and a final message that tells the viewer to reconnect.
   *
   * @throws {LeaseholdError} `feed_full` when the feed has too many viewers
   */
  open(viewer: ViewerRequest): Promise<ReadableStream<Uint8Array>>;
}

/**
 * Returns a feed that loads its implementation when the first viewer connects. Change notifications are ignored until then.
 *
 * @param polls whether changes can happen without the feed being notified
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

/** Creates a server-sent events response, with headers that tell proxies not to cache or buffer it. */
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
