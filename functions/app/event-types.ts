/** The public types of `jobs.events`. */
import type { PageOptions } from './action-types.ts';

/** Methods to look up published events (docs/guides/events.md). */
export interface Events {
  /**
   * Returns an event with what it did, or undefined if it was never committed or has been deleted.
   *
   * @throws {LeaseholdError} `invalid_request` if `id` isn't a UUID
   * @example const { listeners } = (await jobs.events.get(published.id)) ?? {};
   */
  get(id: string): Promise<EventReceipt | undefined>;
  /**
   * Lists events one page at a time, newest first.
   *
   * @throws {LeaseholdError} `invalid_request` if a field is undefined, or `key` comes without
   * `type`
   * @example const { events } = await jobs.events.list({ type: orderPaid, key: '42' });
   */
  list(filter?: EventFilter & PageOptions): Promise<EventList>;
}

/** Selects the events to list. An event must match every field. */
export interface EventFilter {
  /** An event's type or its definition. */
  readonly type?: string | { readonly type: string };
  /** Needs `type`. It finds an event only while its key is stored, which is at least 7 days. */
  readonly key?: string;
  readonly tag?: string;
}

/** A published event, without its payload. */
export interface EventReceipt {
  readonly id: string;
  readonly type: string;
  readonly publishedAt: Date;
  /** The actor: `'app'`, a token's subject, or a database user. */
  readonly publishedBy: string;
  readonly tags: readonly string[];
  /** True if the event can wake and cancel jobs. It may then still wake one later. */
  readonly hasKey: boolean;
  /** Undefined if the event has no key, or if that is long or no longer stored. */
  readonly key: string | undefined;
  /**
   * The job types that listened. One is `pending` until its worker has added its job, and `jobId`
   * is then its delivery's. It has `no_job` if a key merged its job into another, or if the job was
   * dropped or deleted.
   */
  readonly listeners: readonly {
    readonly type: string;
    readonly outcome: 'started' | 'pending' | 'no_job';
    readonly jobId: string | undefined;
  }[];
  /** Up to 100 jobs whose `waitFor` took the event. */
  readonly woke: readonly { readonly jobId: string; readonly type: string }[];
  /**
   * Up to 100 jobs that the event cancelled. If two events can have cancelled a job, neither lists
   * it.
   */
  readonly cancelled: readonly { readonly jobId: string; readonly type: string }[];
}

/** A page of events. */
export interface EventList {
  readonly events: readonly EventReceipt[];
  /**
   * The cursor for the next page, or undefined on the last page. A page can be short or empty even
   * if more follow.
   */
  readonly nextCursor: string | undefined;
}
