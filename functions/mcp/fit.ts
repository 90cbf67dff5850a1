/** Shortens the results that grow with a job, because some clients cut a result at 25,000 tokens. */
import type { JsonObject, JsonValue } from '../../shared/lib/json.ts';

/** JSON with ids and times takes about one token for every two characters. */
const MAX_CHARS = 45_000;
/** Leaving out a result this short would save next to nothing. */
const SHORT_RESULT_CHARS = 200;

const size = (value: JsonValue | undefined): number => JSON.stringify(value ?? null).length;

/** Leaves out the largest results of a job's steps until the job fits, and then its earliest steps. */
export function fitJob(job: JsonObject): JsonObject {
  let excess = size(job) - MAX_CHARS;
  if (excess <= 0 || !Array.isArray(job['steps'])) return job;
  const steps = (job['steps'] as readonly JsonObject[]).map((step) => ({ ...step }));
  // A large payload or result alone must not cost the agent all the steps.
  excess = Math.min(excess, size(steps) - MAX_CHARS / 2);
  if (excess <= 0) return job;
  for (const step of steps.toSorted((a, b) => size(b['result_json']) - size(a['result_json']))) {
    if (excess <= 0 || size(step['result_json']) <= SHORT_RESULT_CHARS) break;
    excess -= size(step['result_json']);
    Object.assign(step, { result_json: null, result_types_json: null, result_left_out: true });
  }
  let first = 0;
  for (; excess > 0 && first < steps.length - 1; first += 1) excess -= size(steps[first]);
  return {
    advice: `Parts of the steps were left out. The resource leasehold://jobs/${job['id'] as string} has them all.`,
    ...job,
    ...(first > 0 && { earlier_steps_left_out: first }),
    steps: steps.slice(first),
  };
}

/** Ends a page of log lines before the first one that doesn't fit. A page has at least one line. */
export function fitLogs(page: JsonObject): JsonObject {
  const all = page['lines'] as readonly JsonObject[];
  let chars = size(page['progress']);
  const end = all.findIndex((line, at) => (chars += size(line)) > MAX_CHARS && at > 0);
  if (end < 0) return page;
  const lines = all.slice(0, end);
  return { ...page, lines, position: lines.at(-1)?.['position'] ?? null, more: true };
}
