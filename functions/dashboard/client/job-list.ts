/** Lists of jobs: how they follow the event stream, and which rows are in sight. */
import type { LogChanges, LogEvent } from '../../../shared/history/schemas.ts';
import type { JobSummary } from '../../../shared/jobs/schemas.ts';

export interface ListKind {
  /** Whether a job belongs to the list. */
  readonly holds: (job: JobSummary) => boolean;
  /** Negative when `left` comes first. */
  readonly order: (left: JobSummary, right: JobSummary) => number;
}

export interface JobList {
  readonly rows: readonly JobSummary[];
  /** Cursor of the next page. Null: everything is loaded. */
  readonly next: string | null;
}

export const EMPTY_LIST: JobList = { rows: [], next: null };

/** Adds the next page to the list. */
export function withPage(kind: ListKind, list: JobList, page: JobList): JobList {
  const known = new Set(page.rows.map(({ id }) => id));
  const kept = list.rows.filter(({ id }) => !known.has(id));
  return { rows: [...kept, ...page.rows.filter(kind.holds)].toSorted(kind.order), next: page.next };
}

/**
 * Applies changed jobs: adds new ones in order, and removes those that no longer belong. Jobs behind the loaded part
 * are skipped, because a later page will bring them. Returns the same object if nothing has changed.
 */
export function withChanges(kind: ListKind, list: JobList, jobs: readonly JobSummary[]): JobList {
  const changed = new Map(jobs.map((job) => [job.id, job]));
  const last = list.next === null ? undefined : list.rows.at(-1);
  const coming = [...changed.values()].filter(
    (job) => kind.holds(job) && (last === undefined || kind.order(job, last) <= 0),
  );
  const kept = list.rows.filter(({ id }) => !changed.has(id));
  if (coming.length === 0 && kept.length === list.rows.length) return list;
  return { rows: [...kept, ...coming].toSorted(kind.order), next: list.next };
}

/** A list of jobs that wait for a decision, longest waiting first. */
export function waitingJobs(
  since: (job: JobSummary) => string | undefined,
  queue: string | undefined,
): ListKind {
  return {
    holds: (job) => since(job) !== undefined && (queue === undefined || queue === job.queue),
    order: (left, right) =>
      compare(since(left) ?? '', since(right) ?? '') || compare(left.id, right.id),
  };
}

export function compare(left: string, right: string): number {
  if (left === right) return 0;
  return left < right ? -1 : 1;
}

/**
 * Remembers what the stream has sent: the ids of its events, and the newest state of each job. A list that was requested before
 * a change arrived must not undo that change. An event that comes twice, first early and then settled, counts once.
 *
 * @param capacity maximum number of events, and of jobs; the oldest are forgotten first
 */
export function changeMemory(capacity = 5000) {
  const events = new Set<string>();
  const jobs = new Map<string, { readonly job: JobSummary; readonly mark: number }>();
  let mark = 0;
  return {
    /** Grows with each change. Read it before sending a request. */
    mark: () => mark,
    /** Stores a change, and returns its events that are new. */
    take(change: LogChanges): readonly LogEvent[] {
      mark += 1;
      for (const job of change.jobs) {
        jobs.delete(job.id); // so that the job moves to the end
        jobs.set(job.id, { job, mark });
      }
      const fresh = change.events.filter(({ id }) => !events.has(id));
      for (const { id } of fresh) events.add(id);
      forget(events, capacity);
      forget(jobs, capacity);
      return fresh;
    },
    /** The current state of all jobs that changed since a mark. The response to a request from that time may be older. */
    changedSince: (from: number) =>
      [...jobs.values()].filter((changed) => changed.mark > from).map(({ job }) => job),
  };
}

function forget(kept: Set<string> | Map<string, unknown>, capacity: number): void {
  for (const key of kept.keys()) {
    if (kept.size <= capacity) return;
    kept.delete(key);
  }
}

interface Viewport {
  readonly rows: number;
  readonly rowHeight: number;
  /** Distance from the top of the list to the top of the window, in pixels. Negative when the list starts lower. */
  readonly scrolled: number;
  readonly height: number;
  readonly extra: number;
}

/** Returns which rows of a long list to draw: the visible ones, and a few around them. `end` is the index after the last. */
export function rowWindow({ rows, rowHeight, scrolled, height, extra }: Viewport) {
  const first = Math.floor(Math.max(0, scrolled) / rowHeight) - extra;
  const end = Math.ceil((Math.max(0, scrolled) + height) / rowHeight) + extra;
  return { first: clamp(first, rows), end: clamp(end, rows) };
}

/** The row that a key moves to, from the row `at`. Undefined when the key has no meaning in lists. */
export function rowAfterKey(
  key: string,
  at: number,
  rows: number,
  page: number,
): number | undefined {
  const steps: Readonly<Record<string, number>> = {
    ArrowDown: 1,
    j: 1,
    ArrowUp: -1,
    k: -1,
    PageDown: page,
    PageUp: -page,
    Home: -Infinity,
    End: Infinity,
  };
  const step = Object.hasOwn(steps, key) ? steps[key] : undefined;
  if (step === undefined || rows === 0) return undefined;
  return clamp(at + step, rows - 1);
}

function clamp(value: number, most: number): number {
  return Math.min(Math.max(value, 0), most);
}
