import { LeaseholdError } from '../lib/errors.ts';
import { utf8Bytes } from '../lib/json.ts';
import { MAX_COMMIT_BYTES, MAX_COMMIT_JOBS } from '../lib/limits.ts';
import { createNonce } from '../lib/web-ports.ts';

/** A UTF-16 code unit takes at most this many bytes in UTF-8. So only a long text needs the exact count. */
const MAX_UNIT_BYTES = 3;
/** From this size on, a batch sends what its jobs share only once. Otherwise 100,000 jobs would not fit into a request to Neon. */
const SHARED_FROM = 10_000;

/**
 * Returns the jobs or events of one statement as JSON text.
 *
 * @throws {LeaseholdError} `invalid_request` if they are too many or too large
 */
export function toBatchJson(items: readonly unknown[], field = 'jobs'): string {
  const tooMuch = (rule: string) =>
    new LeaseholdError('invalid_request', `${field}: ${rule}. Split them into several calls.`);
  if (items.length > MAX_COMMIT_JOBS)
    throw tooMuch(`one call accepts at most 100,000, not ${items.length}`);
  const text = JSON.stringify(items);
  if (text.length * MAX_UNIT_BYTES > MAX_COMMIT_BYTES && utf8Bytes(text) > MAX_COMMIT_BYTES)
    throw tooMuch('one call accepts at most 32 MiB of JSON');
  return text;
}

/** Adds a nonce to each job, so that the database can tell a retry by the driver (`created`) from a second call (`exists`). */
export function toJobsJson(jobs: readonly object[]): string {
  if (jobs.length < SHARED_FROM)
    return toBatchJson(jobs.map((job) => ({ nonce: createNonce(), ...job })));
  const { build, added_by } = jobs[0] as Record<string, unknown>;
  const for_all = { nonce: createNonce(), build, added_by };
  return toBatchJson(
    jobs.map((job, at) => ({
      ...job,
      build: undefined,
      added_by: undefined,
      ...(at === 0 && { for_all }),
    })),
  );
}
