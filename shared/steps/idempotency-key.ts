import type { Origin } from '../jobs/options.ts';

/** Returns a job's idempotency key, as `leasehold.idempotency_key_of` does in SQL. */
export function getJobKey(job: {
  readonly job_id: string;
  readonly origin?: Origin | null;
}): string {
  return job.origin?.idempotency_key ?? job.job_id;
}

/**
 * Returns a step's idempotency key, which is built from the job's key and the step's name. If the step runs again after being
 * undone, it needs a new key, so the database appends `__` and a counter.
 * The key must be safe in a URL, because a step's `check` callback may use it to look up a resource. A slash or percent sign
 * could lead to the wrong resource. So every byte of the name other than letters, digits and `-` is escaped as `_` plus two hex
 * digits.
 */
export function getStepKey(jobKey: string, name: string): string {
  const encoded = encodeURIComponent(name).replace(/[^A-Za-z0-9-]/g, (sign) =>
    sign === '%' ? '_' : `_${sign.charCodeAt(0).toString(16).toUpperCase()}`,
  );
  return `${jobKey}_${encoded}`;
}
