/**
 * The live feed sends the event log to open dashboards and clients. It must miss no event, and must not keep an idle database awake.
 *
 * A platform chooses one of three feeds:
 *
 * - `createFeedHub`: one hub serves all viewers, and reads only when it gets notice of a change.
 * - `createPacedFeed`: requests share nothing, so each stream has a hub of its own, which polls.
 * - `createSingleBatchFeed`: the platform cannot stream, so each response has one batch, and the reader reconnects.
 *
 * A viewer opens a stream with the cursor of its last event. `catchUp` sends it what it has missed: from `RecentChanges` if
 * possible, and otherwise from the database. Then the viewer is live. `FeedHub` reads each new page once, and sends it to all
 * live viewers. After a few minutes the hub ends the stream, and the viewer reconnects with its cursor.
 *
 * log.ts explains cursors, and stable and early events.
 */
import { callValue } from '../database/call-sql.ts';
import { ensureSchema } from '../database/schema.ts';
import type { SchemaGate } from '../database/schema.ts';
import { pause } from '../lib/async.ts';
import { errorFields, LeaseholdError } from '../lib/errors.ts';
import type { JsonObject } from '../lib/json.ts';
import {
  FEED_PACE_MS,
  MAX_FEED_EVENTS,
  MAX_RECENT_EVENTS,
  MAX_SINGLE_BATCH_PAGES,
  MIN_RECONNECT_MS,
  STREAM_HEARTBEAT_MS,
} from '../lib/limits.ts';
import type { Random, Sql, WaitPorts } from '../lib/ports.ts';
import type { LogChanges, LogEvent } from './schemas.ts';
import type { LiveFeed, ViewerRequest } from './log.ts';
import { Viewer, Viewers } from './viewers.ts';
import type { SharedTexts } from './viewers.ts';

/** Longest duration of a live stream. The browser then reconnects and continues where it stopped. */
const MAX_STREAM_MS = 5 * 60 * 1000;
/** Shortest pause between two reads of the live feed, however many changes there are. */
const FEED_GAP_MS = 200;
/** Events stay early while an older transaction is running. The feed checks them again after growing pauses. */
const MIN_EARLY_POLL_MS = 250;
const MAX_EARLY_POLL_MS = 30 * 1000;
/** Longest pause after a failed read. The pauses grow up to this. */
const MAX_FEED_RETRY_MS = 10 * 1000;
/** Shortest pause between two overviews. They are sent only after changes. */
const FEED_OVERVIEW_GAP_MS = 2000;

interface FeedPorts extends WaitPorts {
  readonly sql: Sql;
  readonly random: Random;
}

export function createFeedHub(
  { sql, ...ports }: FeedPorts,
  options: Pick<FeedHubOptions, 'polls' | 'maxStreamMs'> = {},
): FeedHub {
  return new FeedHub({
    ...ports,
    ...options,
    read: (from) => readChanges(sql, from),
    overview: async () => (await callValue(sql, 'overview', {})) as JsonObject,
  });
}

/**
 * Creates a feed for platforms where requests cannot share data and no notices reach a stream. Each open stream reads the log
 * by itself, at a fixed interval.
 *
 * @param options.maxStreamMs how long the platform lets a stream run
 */
export function createPacedFeed(
  ports: FeedPorts & { readonly schema: SchemaGate },
  options: Pick<FeedHubOptions, 'maxStreamMs'> = {},
): LiveFeed {
  return {
    polls: true,
    changed: () => undefined,
    open: async (viewer) => {
      await ensureSchema(ports.sql, ports.schema);
      return await createFeedHub(ports, { polls: () => true, ...options }).open(viewer);
    },
  };
}

/**
 * Creates a feed for platforms that send a response only when it is complete. Each stream returns the events since the
 * reader's cursor and ends at once. The reader reconnects a moment later.
 */
export function createSingleBatchFeed({ sql, schema }: { sql: Sql; schema: SchemaGate }): LiveFeed {
  return {
    polls: true,
    changed: () => undefined,
    open: async (request) => {
      await ensureSchema(sql, schema);
      const viewer = new Viewer({
        request,
        endsAt: 0,
        endReason: 'time',
        onGone: () => undefined,
      });
      try {
        await sendBatch(sql, viewer);
      } catch (error) {
        if (!isUnknownCursor(error)) throw error;
        await sendBatch(sql, viewer, true);
      }
      if (request.cursor !== undefined && viewer.at !== request.cursor) {
        viewer.sendOverview((await callValue(sql, 'overview', {})) as JsonObject, new Map());
      }
      viewer.handOver(FEED_PACE_MS);
      return viewer.stream;
    },
  };
}

async function sendBatch(sql: Sql, viewer: Viewer, reset = viewer.isLost): Promise<void> {
  let seen: string | undefined;
  for (let pages = 1; pages <= MAX_SINGLE_BATCH_PAGES; pages += 1) {
    const at = reset ? undefined : viewer.at;
    const page = await readChanges(sql, at === undefined ? undefined : { cursor: at, seen });
    if (reset) viewer.sendReset(page.cursor);
    else if (at === undefined) viewer.sendStart(page.cursor);
    else {
      const events = page.events.filter(isAfter(at));
      viewer.sendChanges({ events, jobs: page.jobs }, page.cursor);
      viewer.sendStart(page.cursor);
    }
    if (!page.more) return;
    seen = page.seen;
  }
}

/** The position of a reader in the changes. */
export interface LogPosition {
  /** The cursor of the last event that has one. */
  readonly cursor: string;
  /** The database snapshot up to which early events were returned. */
  readonly seen: string;
}

type StartPosition = { readonly cursor: string; readonly seen?: string | undefined };

/** The result of `leasehold.log_changes`. */
export interface LogChangesPage extends LogChanges, LogPosition {
  /** Call again immediately. */
  readonly more: boolean;
  /** Call again soon: some events had no cursor yet and will come again with one. */
  readonly has_early: boolean;
}

/**
 * Reads the events after a position, also the early ones, and the current state of their jobs.
 *
 * @param from without it, the page has no events, only the current end of the log
 * @throws {LeaseholdError} `invalid_request` for a cursor from another database.
 */
export async function readChanges(sql: Sql, from?: StartPosition): Promise<LogChangesPage> {
  const { cursor = null, seen = null } = from ?? {};
  return await callValue(sql, 'log_changes', { cursor, seen, limit: MAX_FEED_EVENTS });
}

export interface FeedHubOptions extends WaitPorts {
  readonly random: Random;
  /** Reads a page of changes after a position. Without one, returns the current end of the log. */
  readonly read: (position?: StartPosition) => Promise<LogChangesPage>;
  /** The body of `GET /v1/overview`. */
  readonly overview?: () => Promise<JsonObject>;
  /** Whether changes can happen without a notice. The feed then reads every `FEED_PACE_MS` while it has viewers. */
  readonly polls?: () => boolean;
  /** Maximum length of a stream in milliseconds. Default and upper limit: `MAX_STREAM_MS`. */
  readonly maxStreamMs?: number;
}

const NEVER = Number.POSITIVE_INFINITY;

/**
 * Reads the event log once for all viewers. It reads when it gets notice of a change, and again soon after if newer events
 * still wait for a running transaction. Without viewers, it does nothing. Everything it keeps may be lost: viewers reconnect
 * with their cursor and continue from there.
 */
export class FeedHub implements LiveFeed {
  readonly #options: FeedHubOptions;
  readonly #viewers = new Viewers();
  /** How far the log was read. Undefined: the next read starts at the current end. */
  #position: LogPosition | undefined;
  #recent = new RecentChanges('0_j0');
  /** Something has changed while there were no viewers. */
  #isBehind = false;
  /** Local milliseconds: the next read, the last read, and the next and last read of the overview. */
  #readAt = NEVER;
  #lastReadAt = -NEVER;
  #overviewAt = NEVER;
  #overviewReadAt = -NEVER;
  #earlyPolls = 0;
  #failures = 0;
  /** Aborts the pause before the next read or heartbeat. Undefined: nothing is pausing. */
  #readPause: AbortController | undefined;
  #beatPause: AbortController | undefined;
  #isReading = false;
  #isBeating = false;
  readonly #waiting: (() => void)[] = [];
  readonly #pages = new Map<string, Promise<LogChangesPage>>();

  constructor(options: FeedHubOptions) {
    this.#options = options;
  }

  get viewers(): number {
    return this.#viewers.size;
  }

  /** Bytes that the viewers have not read yet. */
  get backlog(): number {
    return this.#viewers.backlog;
  }

  get polls(): boolean {
    return this.#options.polls?.() ?? false;
  }

  changed(): void {
    if (this.#viewers.size === 0) {
      this.#isBehind = true;
      return;
    }
    this.#readBy(this.#lastReadAt + FEED_GAP_MS);
    this.#startReading();
  }

  /** @throws {LeaseholdError} `feed_full` beyond `MAX_FEED_VIEWERS` */
  async open(request: ViewerRequest): Promise<ReadableStream<Uint8Array>> {
    this.#viewers.requireRoom();
    const { clock, maxStreamMs = MAX_STREAM_MS } = this.#options;
    const boundAt = clock.now() + Math.min(maxStreamMs, MAX_STREAM_MS);
    const { endsAt = NEVER } = request;
    const viewer = new Viewer({
      request,
      endsAt: Math.min(boundAt, endsAt),
      endReason: endsAt < boundAt ? 'token' : 'time',
      onGone: (gone) => this.#forget(gone),
    });
    // The old position is only valid if nothing has changed since the last viewer left. Otherwise, find the end of the log.
    // Without this check, one viewer that reconnects every few minutes would keep the database awake.
    if (this.#viewers.size === 0 && (this.#isBehind || this.polls)) {
      this.#position = undefined;
      this.#isBehind = false;
    }
    this.#viewers.add(viewer);
    void catchUp(viewer, {
      position: () => this.#position && { cursor: this.#position.cursor, recent: this.#recent },
      waitForPosition: async (waiting) => await this.#waitForPosition(waiting),
      page: async (position) => await this.#page(position),
      overviewIsDue: () => this.#overviewIsDue(),
      backOff: async (error) => {
        this.#options.log.warn('live_feed_failed', errorFields(error));
        await pause(this.#options.timer, MAX_FEED_RETRY_MS);
      },
    });
    this.#startReading();
    if (this.#isBeating) this.#beatPause?.abort();
    else void this.#heartbeatLoop();
    return viewer.stream;
  }

  #forget(viewer: Viewer): void {
    this.#viewers.delete(viewer);
    this.#wakeWaiting();
    if (this.#viewers.size > 0) return;
    // Another read was planned, so the log has changes that this feed has not read.
    if (this.#readAt !== NEVER) this.#isBehind = true;
    this.#readPause?.abort();
    this.#beatPause?.abort();
  }

  async #waitForPosition(viewer: Viewer): Promise<void> {
    while (this.#position === undefined && !viewer.gone) {
      await new Promise<void>((resolve) => this.#waiting.push(resolve));
    }
  }

  #wakeWaiting(): void {
    for (const wake of this.#waiting.splice(0)) wake();
  }

  async #page(position: StartPosition): Promise<LogChangesPage> {
    this.#viewers.cutSlowest();
    const key = JSON.stringify(position);
    const pending = this.#pages.get(key);
    if (pending !== undefined) return await pending;
    const page = this.#options.read(position).finally(() => this.#pages.delete(key));
    this.#pages.set(key, page);
    return await page;
  }

  #overviewIsDue(): void {
    const at = Math.max(this.#options.clock.now(), this.#overviewReadAt + FEED_OVERVIEW_GAP_MS);
    this.#overviewAt = Math.min(this.#overviewAt, at);
    this.#startReading();
  }

  #readBy(at: number): void {
    this.#readAt = Math.min(this.#readAt, at);
  }

  #startReading(): void {
    if (this.#isReading) this.#readPause?.abort();
    else void this.#readLoop();
  }

  async #readLoop(): Promise<void> {
    const { clock, timer } = this.#options;
    this.#isReading = true;
    while (this.#viewers.size > 0) {
      if (this.#position === undefined) this.#readBy(this.#failures === 0 ? -NEVER : this.#readAt);
      const next = Math.min(this.#readAt, this.#overviewAt);
      if (next === NEVER) break;
      const now = clock.now();
      if (this.#readAt <= now) await this.#readPage();
      else if (this.#overviewAt <= now) await this.#readOverview();
      else {
        this.#readPause = new AbortController();
        await pause(timer, next - now, this.#readPause.signal);
        this.#readPause = undefined;
      }
    }
    this.#isReading = false;
  }

  /** Reads one page of changes and sends it to all live viewers. */
  async #readPage(): Promise<void> {
    const { clock, log, read } = this.#options;
    const from = this.#position;
    this.#readAt = NEVER;
    this.#lastReadAt = clock.now();
    try {
      const page = await read(from);
      this.#failures = 0;
      // Viewers had time to read since the last page, so disconnect those that are too slow.
      this.#viewers.cutSlowest();
      if (from === undefined) this.#recent = new RecentChanges(page.cursor);
      else this.#recent.add(page);
      this.#position = { cursor: page.cursor, seen: page.seen };
      this.#sendChanges(page);
      if (!page.has_early || page.events.length > 0) this.#earlyPolls = 0;
      if (page.has_early) this.#earlyPolls += 1;
      if (page.more) this.#readBy(clock.now());
      if (page.has_early) this.#readBy(clock.now() + earlyPollMs(this.#earlyPolls));
      if (this.polls) this.#readBy(clock.now() + FEED_PACE_MS);
      if (page.events.length > 0) this.#overviewIsDue();
    } catch (error) {
      log.warn('live_feed_failed', errorFields(error));
      this.#failures += 1;
      this.#readBy(clock.now() + Math.min(FEED_GAP_MS * 2 ** this.#failures, MAX_FEED_RETRY_MS));
      // The database does not know the cursor, so it is another database now. Viewers notice when they reconnect.
      if (isUnknownCursor(error)) {
        for (const viewer of this.#viewers) viewer.handOver(MIN_RECONNECT_MS);
        this.#position = undefined;
      }
    }
    this.#wakeWaiting();
  }

  #sendChanges(page: LogChangesPage): void {
    if (page.events.length === 0) {
      for (const viewer of this.#viewers) {
        if (viewer.live) viewer.at = laterCursor(viewer.at ?? page.cursor, page.cursor);
      }
      return;
    }
    const { cursor } = page;
    const texts: SharedTexts = new Map();
    const first = page.events.find((event) => event.cursor !== null)?.cursor ?? undefined;
    for (const viewer of this.#viewers) {
      const { at } = viewer;
      if (!viewer.live || at === undefined) continue;
      if (first === undefined || compareCursors(at, first) < 0)
        viewer.sendChanges(page, cursor, texts);
      else {
        // This viewer's cursor is ahead of the feed.
        const events = page.events.filter(isAfter(at));
        viewer.sendChanges({ events, jobs: page.jobs }, laterCursor(at, cursor));
      }
    }
  }

  async #readOverview(): Promise<void> {
    const { clock, log, overview } = this.#options;
    this.#overviewAt = NEVER;
    if (overview === undefined) return;
    this.#overviewReadAt = clock.now();
    try {
      const body = await overview();
      const texts: SharedTexts = new Map();
      for (const viewer of this.#viewers) if (viewer.live) viewer.sendOverview(body, texts);
    } catch (error) {
      // The next change reads the overview again.
      log.warn('live_overview_failed', errorFields(error));
    }
  }

  /** Sends heartbeats, and ends each stream when its time is up. */
  async #heartbeatLoop(): Promise<void> {
    const { clock, timer, random } = this.#options;
    this.#isBeating = true;
    let beatAt = clock.now() + STREAM_HEARTBEAT_MS;
    while (this.#viewers.size > 0) {
      const nextAt = Math.min(beatAt, this.#viewers.nextEnd());
      this.#beatPause = new AbortController();
      await pause(timer, nextAt - clock.now(), this.#beatPause.signal);
      this.#beatPause = undefined;
      const now = clock.now();
      this.#viewers.endDue(now, random);
      if (now < beatAt) continue;
      for (const viewer of this.#viewers) viewer.sendHeartbeat();
      beatAt = now + STREAM_HEARTBEAT_MS;
    }
    this.#isBeating = false;
  }
}

/** The pause doubles each time, because a transaction that runs for an hour needs no constant checks. */
function earlyPollMs(polls: number): number {
  return Math.min(MIN_EARLY_POLL_MS * 2 ** Math.min(polls - 1, 20), MAX_EARLY_POLL_MS);
}

/** The cursor belongs to another database. */
function isUnknownCursor(error: unknown): boolean {
  return error instanceof LeaseholdError && error.code === 'invalid_request';
}

interface CatchUpSource {
  /** The feed's own position in the log. Undefined until it has read the log once. */
  position(): { readonly cursor: string; readonly recent: RecentChanges } | undefined;
  /** Resolves when the feed has a position, or the viewer has disconnected. */
  waitForPosition(viewer: Viewer): Promise<void>;
  /** Reads a page of the log from the database. Viewers that need the same page at the same time share one query. */
  page(position: StartPosition): Promise<LogChangesPage>;
  /** Reports that the viewer has missed changes, so it needs a new overview. */
  overviewIsDue(): void;
  /** Logs why a read failed, and waits before it is repeated. */
  backOff(error: unknown): Promise<void>;
}

/**
 * Sends a viewer everything between its cursor and the feed's position, page by page and with backpressure. Then
 * it switches the viewer to live changes. Recent pages come from memory. Nothing is skipped, because that memory also keeps
 * what the feed reads meanwhile.
 */
export async function catchUp(viewer: Viewer, source: CatchUpSource): Promise<void> {
  const firstCursor = viewer.at;
  /** The last page that was read from the database for this viewer. */
  let last: LogChangesPage | undefined;
  while (!viewer.gone) {
    await source.waitForPosition(viewer);
    const now = source.position();
    const { at } = viewer;
    if (now === undefined) continue;
    if (at === undefined) {
      if (viewer.isLost) viewer.sendReset(now.cursor);
      else viewer.sendStart(now.cursor);
      continue;
    }
    const order = compareCursors(at, now.cursor);
    const missed = order < 0 ? now.recent.after(at) : [];
    // A cursor ahead of the feed means that notices were lost, or that it belongs to another database. Then read from the
    // database, and continue to its last page, because early events come last.
    const isCaughtUp = last === undefined ? order <= 0 : !last.more;
    if (missed !== undefined && isCaughtUp) {
      for (const page of missed) viewer.sendChanges(page, page.cursor);
      viewer.at = laterCursor(at, now.cursor);
      for (const early of now.recent.early()) {
        // Early events come again later. Don't disconnect a slow viewer here, or it would return to the same backlog forever.
        if (!viewer.hasRoom) break;
        viewer.sendChanges(early, viewer.at);
      }
      if (firstCursor !== undefined && firstCursor !== viewer.at) source.overviewIsDue();
      viewer.sendStart(viewer.at);
      viewer.live = true;
      return;
    }
    try {
      // Early events fill a page but do not move its cursor. So the next read must also say which of them were sent.
      const from: StartPosition = last?.more ? { cursor: at, seen: last.seen } : { cursor: at };
      const page = await source.page(from);
      last = page;
      // This page is newer than `now`, so it covers everything that the feed had read by then.
      const cursor = page.more ? page.cursor : laterCursor(page.cursor, now.cursor);
      viewer.sendChanges({ events: page.events.filter(isAfter(at)), jobs: page.jobs }, cursor);
    } catch (error) {
      if (isUnknownCursor(error)) viewer.sendReset(now.cursor);
      else await source.backOff(error);
    }
    await viewer.drained();
  }
}

interface CachedChanges extends LogChanges {
  /** All stable events up to this cursor are in this page or an earlier one. */
  readonly cursor: string;
}

/**
 * Keeps the last pages that the feed has read. Viewers that reconnect get the events that they missed from here, without a
 * query.
 */
export class RecentChanges {
  /** All stable events after this cursor are cached. */
  #from: string;
  readonly #pages: CachedChanges[] = [];
  #events = 0;
  /** The newest early events, with the same maximum as for stable ones. Dropped ones come again when they are stable. */
  #early: LogChanges[] = [];

  constructor(from: string) {
    this.#from = from;
  }

  add(page: LogChangesPage): void {
    const stable = page.events.filter(({ cursor }) => cursor !== null);
    const ids = new Set(stable.map(({ id }) => id));
    this.#early = newestEarly(
      [...this.#early, page]
        .map((cached) => onlyEarly(cached, ids))
        .filter(({ events }) => events.length > 0),
    );
    if (stable.length === 0) return;
    this.#pages.push({ events: stable, jobs: page.jobs, cursor: page.cursor });
    this.#events += stable.length;
    while (this.#events > MAX_RECENT_EVENTS) {
      const gone = this.#pages.shift();
      if (gone === undefined) break;
      this.#events -= gone.events.length;
      this.#from = gone.cursor;
    }
  }

  /** Returns the cached changes after a cursor. Undefined: some of them are no longer cached. */
  after(cursor: string): readonly CachedChanges[] | undefined {
    if (compareCursors(cursor, this.#from) < 0) return undefined;
    return this.#pages
      .filter((page) => compareCursors(page.cursor, cursor) > 0)
      .map((page) => ({ ...page, events: page.events.filter(isAfter(cursor)) }));
  }

  early(): readonly LogChanges[] {
    return this.#early;
  }
}

/** Keeps only early events and their jobs. The jobs of stable events are in the page that brought their cursors, in a newer state. */
function onlyEarly({ events, jobs }: LogChanges, stable: ReadonlySet<string>): LogChanges {
  const left = events.filter(({ cursor, id }) => cursor === null && !stable.has(id));
  const about = new Set(left.map(({ job_id: job }) => job));
  return { events: left, jobs: jobs.filter(({ id }) => about.has(id)) };
}

/** Keeps the newest early events. A transaction that runs for an hour makes an hour of events early: too many for memory. */
function newestEarly(pages: readonly LogChanges[]): LogChanges[] {
  let events = 0;
  const from = pages.findLastIndex((page) => (events += page.events.length) > MAX_RECENT_EVENTS);
  return pages.slice(from + 1);
}

/** Early events have no cursor and count as after every cursor. */
function isAfter(cursor: string): (event: LogEvent) => boolean {
  return (event) => event.cursor === null || compareCursors(event.cursor, cursor) > 0;
}

/** Compares two cursors: by transaction, then job events before queue events, then by number. Returns -1, 0 or 1. */
export function compareCursors(a: string, b: string): number {
  const [left, right] = [sortKey(a), sortKey(b)];
  return left === right ? 0 : left < right ? -1 : 1;
}

export function laterCursor(a: string, b: string): string {
  return compareCursors(a, b) >= 0 ? a : b;
}

/** Both numbers of a cursor have 64 bits, so with 20 digits each they sort as text. */
function sortKey(cursor: string): string {
  return cursor.replaceAll(/\d+/g, (digits) => digits.padStart(20, '0'));
}
