/**
 * Streams the output of a job to those who watch it, as server-sent events. See writer.ts for an overview.
 *
 * A reader polls: ten times per second while the job writes, and less often the longer it is quiet. Nobody tells it of a
 * change, so it works in the same way on every host. Readers at the same position of a job share each read, and then keep the
 * same pace.
 *
 * A response is short, because some hosts never notice that a browser has gone. It ends with a `retry`, and the browser comes
 * back with the id of its last event. So a job that waits holds no function, and soon lets the database sleep.
 *
 * End users choose the cursor, so they could force a separate read each. Readers are normally at the start, at a page that
 * follows from there, or at the end. A read anywhere else is a "seek", and is rate-limited per job.
 */
import { readTogether } from '../jobs/read-together.ts';
import type { ReadPorts } from '../jobs/read-together.ts';
import type { Job } from '../jobs/schemas.ts';
import { pause } from '../lib/async.ts';
import { errorFields } from '../lib/errors.ts';
import { createStreamMask, maskJson } from '../lib/mask.ts';
import { takePermit } from '../lib/permits.ts';
import type { Sql, WaitPorts } from '../lib/ports.ts';

const MIN_PAUSE_MS = 100;
const MAX_RUNNING_PAUSE_MS = 1000;
const MAX_PAUSE_MS = 15 * 60_000;
/** The pause is the square of the quiet time, divided by this: 6 s after 2 minutes, and more than Neon's 5 minutes after 15. */
const BACK_OFF_MS = 40 * 60_000;
/** A response ends rather than pause for longer. */
const MAX_OPEN_PAUSE_MS = 5000;
const MAX_RESPONSE_MS = 25_000;
/** A new reader gets no older page than this. */
const MAX_SHARED_MS = 1000;
/** Beyond this many open responses in one process, each has one read, and its reader comes back after `BUSY_RETRY_MS`. */
const MAX_OPEN = 2000;
const BUSY_RETRY_MS = 1000;
/** A job has up to this many seeks. It gets one back with each new end of its output, and after each `SEEK_EVERY_MS`. */
const MAX_SEEKS = 5;
const SEEK_EVERY_MS = 2000;
/** Of all jobs together, so that seeks cannot fill the pool. */
const OPEN_SEEKS = { max: 4, ms: MAX_RESPONSE_MS };
/** How many recent end cursors are not seeks. Several, because the readers of an active job are a few reads apart. */
const KNOWN_ENDS = 4;
/** A page with more bytes than this is shared for all of `MAX_SHARED_MS`. */
const LARGE_PAGE_BYTES = 32_768;
/** The pages of a job that has succeeded don't change. */
const FINAL_SHARED_MS = 10_000;
const START = '';

export interface WatchRequest {
  readonly jobId: string;
  /** The id of the reader's last event. */
  readonly cursor: string | undefined;
  /** Local milliseconds at which the response must have ended. */
  readonly endsAt: number;
  /**
   * For a host that limits the subrequests of a request. It is 1 where a response is sent only when it is complete: the cursor
   * does not tell which state the reader knows, so any read may hold news.
   */
  readonly maxReads?: number | undefined;
}

type ReaderPorts = WaitPorts & ReadPorts;

/** The data of each event of `GET /v1/watch`. */
export interface WatchUpdate {
  readonly state: Job['state'];
  readonly waiting_for: Job['waiting_for'];
  readonly progress: Job['progress'];
  readonly reset: boolean;
  readonly chunks: readonly { readonly stream: string; readonly value?: unknown }[];
  readonly more: boolean;
  readonly result: unknown;
  readonly result_types: unknown;
}

/** The result of `leasehold.watch_job`, without `before`. */
type WatchPage = WatchUpdate & {
  readonly resets: number;
  readonly position: number;
  readonly quiet_ms: number;
  readonly due_ms: number | null;
};

interface Read {
  readonly cursor: string;
  readonly update: WatchUpdate;
  readonly event: Uint8Array;
  /** Local milliseconds of the next read. */
  readonly nextAt: number;
}

/** Where the readers of one job may read. */
interface Budget {
  /** The cursors of the pages that follow from the start. */
  readonly pages: Set<string>;
  /** The last cursors at which the output has ended. */
  ends: readonly string[];
  seeks: number;
  usedAt: number;
}

/** What the readers of one database share in a process. */
interface Shared {
  /** By job and cursor. Undefined: there is no such job. */
  readonly reads: Map<string, { readonly read: Promise<Read | undefined>; staleAt: number }>;
  readonly budgets: Map<string, Budget>;
  sweptAt: number;
}

const SHARED = new WeakMap<Sql, Shared>();
const ENCODER = new TextEncoder();

/**
 * Opens a stream of events. Undefined: there is no such job.
 *
 * @throws {LeaseholdError} if the first read fails
 */
export async function openWatch(
  ports: ReaderPorts,
  request: WatchRequest,
): Promise<ReadableStream<Uint8Array> | undefined> {
  const cursor = /^\d{1,9}_\d{1,9}$/.exec(request.cursor ?? '')?.[0] ?? START;
  const first = await readShared(ports, request.jobId, cursor);
  if (first === undefined) return undefined;
  const gone = new AbortController();
  const events = follow(ports, request, first, gone.signal);
  // Backpressure: the next read waits until the host has taken the last event, so a slow browser needs no memory here.
  return new ReadableStream({
    pull: async (controller) => {
      const next = await events.next();
      if (gone.signal.aborted) return;
      if (next.done === true) controller.close();
      else controller.enqueue(next.value);
    },
    cancel: () => {
      gone.abort();
      void events.return();
    },
  });
}

async function* follow(
  ports: ReaderPorts,
  { jobId, maxReads = Infinity, ...request }: WatchRequest,
  first: Read | 'busy',
  gone: AbortSignal,
): AsyncGenerator<Uint8Array, void> {
  const { clock, timer, log } = ports;
  const endsAt = Math.min(request.endsAt, clock.now() + MAX_RESPONSE_MS);
  const limit = { max: MAX_OPEN, ms: endsAt - clock.now() };
  const giveBack = takePermit(ports.sql, 'responses', clock.now(), limit);
  let retryMs = BUSY_RETRY_MS;
  let status: string | undefined;
  try {
    let read: Read | 'busy' | undefined = first;
    for (let reads = 1; read !== undefined && read !== 'busy'; reads += 1) {
      const { state, waiting_for, progress, chunks, reset, more }: WatchUpdate = read.update;
      const before = status;
      status = JSON.stringify([state, waiting_for, progress]);
      if (chunks.length > 0 || reset || status !== before) yield read.event;
      if (!more && ['succeeded', 'cancelled', 'dead'].includes(state)) return;
      if (!giveBack) break;
      const pauseMs = Math.max(0, Math.ceil(read.nextAt - clock.now()));
      const isOver = reads >= maxReads || read.nextAt >= endsAt;
      if (isOver || pauseMs > MAX_OPEN_PAUSE_MS) {
        retryMs = pauseMs;
        break;
      }
      if (!(await pause(timer, pauseMs, gone))) return;
      read = await readShared(ports, jobId, read.cursor, read.nextAt);
    }
  } catch (error) {
    log.warn('watch_failed', { job_id: jobId, ...errorFields(error) });
  } finally {
    giveBack?.();
  }
  yield ENCODER.encode(`retry: ${retryMs}\n\n`);
}

/** @param plannedAt when the read was due. A timer can fire early, and its reader must not get the same cached page again */
async function readShared(
  ports: ReaderPorts,
  jobId: string,
  cursor: string,
  plannedAt = 0,
): Promise<Read | 'busy' | undefined> {
  const { reads, budgets } = getShared(ports);
  const key = `${jobId} ${cursor}`;
  const now = ports.clock.now();
  const known = reads.get(key);
  if (known !== undefined && Math.max(now, plannedAt) < known.staleAt) return await known.read;

  const budget = getBudget(budgets, jobId, now);
  let giveBack;
  if (!budget.pages.has(cursor) && !budget.ends.includes(cursor)) {
    if (budget.seeks >= 1) giveBack = takePermit(ports.sql, 'seeks', now, OPEN_SEEKS);
    if (!giveBack) return 'busy';
    budget.seeks -= 1;
  }
  const entry = { read: readEvent(ports, jobId, cursor), staleAt: now + MAX_SHARED_MS };
  reads.set(key, entry);
  try {
    const read = await entry.read;
    if (read === undefined) return undefined;
    if (read.update.state === 'succeeded') entry.staleAt = now + FINAL_SHARED_MS;
    else if (read.event.length <= LARGE_PAGE_BYTES)
      entry.staleAt = Math.min(entry.staleAt, read.nextAt);
    addCursor(budget, cursor, read);
    return read;
  } catch (error) {
    entry.staleAt = 0;
    throw error;
  } finally {
    giveBack?.();
  }
}

function getBudget(budgets: Shared['budgets'], jobId: string, now: number): Budget {
  const budget = budgets.get(jobId) ?? {
    pages: new Set([START]),
    ends: [],
    seeks: MAX_SEEKS,
    usedAt: now,
  };
  budgets.set(jobId, budget);
  budget.seeks = Math.min(MAX_SEEKS, budget.seeks + (now - budget.usedAt) / SEEK_EVERY_MS);
  budget.usedAt = now;
  return budget;
}

/** Exempts the next cursor from the limit on seeks, unless a reader could have chosen it. */
function addCursor(budget: Budget, from: string, { cursor, update }: Read): void {
  if (update.more) {
    if (update.reset || budget.pages.has(from)) budget.pages.add(cursor);
  } else if (!budget.ends.includes(cursor)) {
    budget.ends = [...budget.ends, cursor].slice(-KNOWN_ENDS);
    budget.seeks += 1;
  }
}

async function readEvent(
  ports: ReaderPorts,
  job_id: string,
  from: string,
): Promise<Read | undefined> {
  const sentAt = ports.clock.now();
  const [known = -1, after = 0] = from === START ? [] : from.split('_').map(Number);
  const page = await readPage(ports, { job_id, resets: known, after });
  if (page === undefined) return undefined;
  const { resets, position, quiet_ms: _quiet, due_ms: _due, ...update } = page;
  const cursor = `${resets}_${position}`;
  const event = ENCODER.encode(`id: ${cursor}\ndata: ${JSON.stringify(update)}\n\n`);
  return { cursor, update, event, nextAt: sentAt + getPauseMs(page) };
}

/** Reads what an end user may see, so signal URLs and watch tokens are masked. Undefined: there is no such job. */
export async function readPage(
  ports: ReadPorts,
  from: { readonly job_id: string; readonly resets: number; readonly after: number },
): Promise<WatchPage | undefined> {
  type Row = WatchPage & { readonly before: Record<string, string> };
  const found = (await readTogether(ports, 'watch_job', from)) as Row | null;
  if (found === null) return undefined;
  const { before, ...page } = found;
  const mask = createStreamMask(before);
  const chunks = page.chunks.map(({ stream, value }) => ({
    value: typeof value === 'string' ? mask(stream, value) : value,
    stream,
  }));
  return maskJson({ ...page, chunks });
}

/** The time from one read to the next, in milliseconds. */
export function getPauseMs(
  page: Pick<WatchPage, 'state' | 'more' | 'quiet_ms' | 'due_ms'>,
): number {
  if (page.more) return 0;
  const { quiet_ms: quietMs } = page;
  const longestMs = page.state === 'running' ? MAX_RUNNING_PAUSE_MS : MAX_PAUSE_MS;
  const wantedMs = Math.max(quietMs / 20, quietMs ** 2 / BACK_OFF_MS);
  return Math.max(MIN_PAUSE_MS, Math.min(wantedMs, longestMs, page.due_ms ?? Infinity));
}

/** Also evicts stale entries, at most once per second. */
function getShared({ sql, clock }: ReaderPorts): Shared {
  const shared = SHARED.get(sql) ?? { reads: new Map(), budgets: new Map(), sweptAt: 0 };
  SHARED.set(sql, shared);
  const { reads, budgets, sweptAt }: Shared = shared;
  const now = clock.now();
  if (now < sweptAt + MAX_SHARED_MS) return shared;
  shared.sweptAt = now;
  for (const [key, { staleAt }] of reads) if (staleAt <= now) reads.delete(key);
  for (const [jobId, { usedAt }] of budgets)
    if (usedAt + MAX_RESPONSE_MS <= now) budgets.delete(jobId);
  return shared;
}
