/** Helpers that keep job lists in sync with the event stream and work out which rows are visible. */
import type { LogChanges, LogEvent } from '../../../shared/history/schemas.ts';
import type { JobSummary } from '../../../shared/jobs/schemas.ts';

export interface ListKind {
  /** Whether a job belongs in the list. */
  readonly holds: (job: JobSummary) => boolean;
  /** The sort comparator. Returns a negative number if `left` comes first. */
  readonly order: (left: JobSummary, right: JobSummary) => number;
}

export interface JobList {
  readonly rows: readonly JobSummary[];
  /** The cursor for the next page, or null if all jobs have been loaded. */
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
 * Updates the list with changed jobs, inserting new jobs in order and removing jobs that no longer match. Jobs that sort after
 * the last loaded row are skipped, because they will arrive with a later page. Returns the same object if nothing changed.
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

/** Defines a list of jobs that are waiting for a person's decision, with the longest wait first. */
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
 * Remembers what the event stream has sent:
 * - Each job's latest state, so that a slow list response can't overwrite a newer change.
 * - Event ids, for deduplication. The stream may send an event twice: once early, and again when its position in the log is
 *   final.
 *
 * @param capacity the maximum number of events to keep, and likewise of jobs. The oldest entries are evicted first.
 */
export function changeMemory(capacity = 5000) {
  const events = new Set<string>();
  const jobs = new Map<string, { readonly job: JobSummary; readonly mark: number }>();
  let mark = 0;
  return {
    /** Returns a counter that increases with each change. Read it before sending a request, and pass it to `changedSince`. */
    mark: () => mark,
    /** Records a change, and returns only the events that haven't been seen before. */
    take(change: LogChanges): readonly LogEvent[] {
      mark += 1;
      for (const job of change.jobs) {
        jobs.delete(job.id); // Delete first to move the job to the end of the map.
        jobs.set(job.id, { job, mark });
      }
      const fresh = change.events.filter(({ id }) => !events.has(id));
      for (const { id } of fresh) events.add(id);
      forget(events, capacity);
      forget(jobs, capacity);
      return fresh;
    },
    /**
     * Returns the latest state of every job that changed while a request was in flight, because the response may be out of date
     * for those jobs. `from` is the value of `mark()` when the request was sent.
     */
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
  /** How many pixels of the list have scrolled past the top of the window. Negative if the list starts further down. */
  readonly scrolled: number;
  readonly height: number;
  readonly extra: number;
}

/** Returns the range of rows to render in a long list: the visible rows plus a few on either side. `end` is exclusive. */
export function rowWindow({ rows, rowHeight, scrolled, height, extra }: Viewport) {
  const first = Math.floor(Math.max(0, scrolled) / rowHeight) - extra;
  const end = Math.ceil((Math.max(0, scrolled) + height) / rowHeight) + extra;
  return { first: clamp(first, rows), end: clamp(end, rows) };
}

/** Returns the row to move to when `key` is pressed on row `at`, or undefined if it isn't a navigation key. */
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
