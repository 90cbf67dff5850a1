/**
 * Says where a running job adds another job, so that the new job gets the same idempotency key if a restore or a failover loses it
 * and it is added again. This file only names the place. The database derives the key (`leasehold.with_added_keys`).
 *
 * Only a job that commits together with a step or with its adder's success has a place, because no retry adds it a second time. Two
 * jobs that can both run may find different work, and a provider would skip one of them if they shared a key. See "The keys of added
 * jobs" in docs/internals/jobs.md.
 */
import { hashCode } from '../lib/hash.ts';
import type { NewJob } from './options.ts';

/** Marks a `NewJob` whose id the caller chose. It's a symbol, so that it isn't sent to the database. */
export const HAS_CHOSEN_ID = Symbol('hasChosenId');

/** The commit that adds the jobs. */
export interface Place {
  /** The name of the step, or an empty string for `ctx.finish`. */
  readonly step: string;
  /** Stands for one run of a transaction's callback. Equal jobs are counted across all of its calls. */
  readonly run?: object;
}

/** For each run, how many jobs with each fingerprint it has added. */
const COUNTS = /* @__PURE__ */ new WeakMap<object, Map<string, number>>();

/**
 * Sets `added_as` on each job. We number a job only among the equal jobs of its run, and not among all of them. So it keeps its
 * key if the repeat adds the jobs in another order, or leaves some out.
 */
export function withPlace<Job extends object>(
  jobs: readonly Job[],
  { step, run = {} }: Place,
): Job[] {
  const counts = COUNTS.get(run) ?? new Map<string, number>();
  COUNTS.set(run, counts);
  return jobs.map((job) => {
    // The caller tells its jobs apart by their ids, so equal payloads may be different work.
    if (Reflect.get(job, HAS_CHOSEN_ID)) return job;
    const fingerprint = toFingerprint(job);
    const count = (counts.get(fingerprint) ?? 0) + 1;
    counts.set(fingerprint, count);
    return { ...job, added_as: `${fingerprint} ${count}!${step}` };
  });
}

/**
 * Hashes what tells one piece of work from another. Due times are left out, because they are often computed from the clock.
 * A weak hash is enough: two jobs of a run that collide get different counts, and the database hashes the payload again.
 * The result is part of stored keys, so changing this function renews the keys of jobs that are added again across that release.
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
