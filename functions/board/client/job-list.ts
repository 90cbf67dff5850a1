/** A partly loaded, sorted list of jobs that is updated when jobs change. */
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
  return { rows: merge(kept, page.rows.filter(kind.holds), kind), next: page.next };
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
  return { rows: merge(kept, coming, kind), next: list.next };
}

function merge(
  left: readonly JobSummary[],
  right: readonly JobSummary[],
  { order }: ListKind,
): readonly JobSummary[] {
  const sorted = right.toSorted(order);
  const merged: JobSummary[] = [];
  let taken = 0;
  for (const row of left) {
    let next = sorted[taken];
    while (next !== undefined && order(next, row) < 0) {
      merged.push(next);
      taken += 1;
      next = sorted[taken];
    }
    merged.push(row);
  }
  return [...merged, ...sorted.slice(taken)];
}

/** A list of jobs that wait for a decision, longest waiting first. */
export function waitingJobs(
  since: (job: JobSummary) => string | undefined,
  queue: string | undefined,
): ListKind {
  return {
    holds: (job) => since(job) !== undefined && fits(queue, job.queue),
    order: (left, right) =>
      compare(since(left) ?? '', since(right) ?? '') || compare(left.id, right.id),
  };
}

function fits(wanted: string | undefined, actual: string | null): boolean {
  return wanted === undefined || wanted === actual;
}

function compare(left: string, right: string): number {
  if (left === right) return 0;
  return left < right ? -1 : 1;
}
