/**
 * Says where a running job adds another job, so that the new job gets the same idempotency key when that code runs again. This
 * file only names the place. The database derives the key (`leasehold.with_added_keys`), and docs/internals/jobs.md has the reasons.
 *
 * A provider skips a request whose key it knows, so a key that is wrongly kept loses work, and a key that is wrongly new only
 * repeats work. Whenever we can't tell that a call is a repeat, the job therefore gets no place, and its key is its id.
 */
import { hashCode } from '../lib/hash.ts';
import type { NewJob } from './options.ts';

/** Marks a `NewJob` whose id the caller chose. It's a symbol, so that it isn't sent to the database. */
export const HAS_CHOSEN_ID = Symbol('hasChosenId');

/** One run of a piece of code that a retry would run again from its start. */
export interface Place {
  /** The name of the step, or an empty string for the handler itself. */
  readonly step: string;
  /** True if the jobs are committed together with the step's result or the job's success. */
  readonly isAtomic?: true;
  /** Stands for the run, if it can add jobs in several calls. Equal jobs are counted across those calls. */
  readonly run?: object;
}

/** For each run, how many jobs with each fingerprint it has added. */
const COUNTS = /* @__PURE__ */ new WeakMap<object, Map<string, number>>();

/**
 * Sets `added_as` on each job. We number a job only among the equal jobs of its run, and not among all of them. So it keeps its
 * key if a retry adds the jobs in another order, or leaves some out.
 */
export function withPlace<Job extends object>(
  jobs: readonly Job[],
  { step, isAtomic, run = {} }: Place,
): Job[] {
  const counts = COUNTS.get(run) ?? new Map<string, number>();
  COUNTS.set(run, counts);
  return jobs.map((job) => {
    // The caller tells its jobs apart by their ids, so equal payloads may be different work.
    if (Reflect.get(job, HAS_CHOSEN_ID)) return job;
    const fingerprint = toFingerprint(job);
    const count = (counts.get(fingerprint) ?? 0) + 1;
    counts.set(fingerprint, count);
    return { ...job, added_as: `${fingerprint} ${count}${isAtomic ? '!' : ':'}${step}` };
  });
}

/**
 * Hashes what tells one piece of work from another. Due times are left out, because they are often computed from the clock.
 * A weak hash is enough: two jobs of a run that collide get different counts, and the database hashes the payload again.
 * The result is part of stored keys, so changing this function renews the keys of jobs that are retried across that release.
 */
function toFingerprint(job: Partial<NewJob>): string {
  const text = JSON.stringify(
    [
      [job.type, job.payload, job.payload_types, job.headers, job.origin?.event?.type],
      [job.ordering_key, job.dedup_key, job.unique_key, job.debounce_key],
    ],
    sortKeys,
  );
  return [hashCode(text), hashCode(text, 1)].map((half) => (half >>> 0).toString(36)).join('');
}

/** Concurrent lookups can fill an object in another order on each run. */
function sortKeys(_name: string, value: unknown): unknown {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return value;
  return Object.fromEntries(Object.entries(value).toSorted(([a], [b]) => (a < b ? -1 : 1)));
}
