/**
 * Remembers what the stream has sent: the ids of its events, and the newest state of each job. A list that was requested before
 * a change arrived must not undo that change. An event that comes twice, first early and then settled, counts once.
 */
import type { LogChanges, LogEvent } from '../../../shared/history/api.ts';
import type { JobSummary } from '../../../shared/jobs/schemas.ts';

export interface ChangeMemory {
  /** Grows with each change. Read it before sending a request. */
  readonly mark: () => number;
  /** Stores a change, and returns its events that are new. */
  readonly take: (change: LogChanges) => readonly LogEvent[];
  /** The current state of all jobs that changed since a mark. The answer to a request from that time may be older. */
  readonly changedSince: (mark: number) => readonly JobSummary[];
}

interface ChangedJob {
  readonly job: JobSummary;
  readonly mark: number;
}

/** @param capacity maximum number of events, and of jobs; the oldest are forgotten first */
export function changeMemory(capacity = 5000): ChangeMemory {
  const events = new Set<string>();
  const jobs = new Map<string, ChangedJob>();
  let mark = 0;
  return {
    mark: () => mark,
    take(change) {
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
    changedSince: (from) =>
      [...jobs.values()].filter((changed) => changed.mark > from).map(({ job }) => job),
  };
}

function forget(kept: Set<string> | Map<string, unknown>, capacity: number): void {
  for (const key of kept.keys()) {
    if (kept.size <= capacity) return;
    kept.delete(key);
  }
}
