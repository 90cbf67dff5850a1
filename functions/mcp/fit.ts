/** Shortens the tools' answers, because some clients cut a result at 25,000 tokens. */
import { utf8Bytes } from '../../shared/lib/json.ts';
import type { JsonObject, JsonValue } from '../../shared/lib/json.ts';
import type { ApiRequest, ApiResponse, CallApi } from './api-call.ts';

/** JSON with ids and times takes about one token for every two bytes, and so does Chinese. */
const MAX_BYTES = 45_000;
/** Leaving out a result this short would save next to nothing. */
const SHORT_RESULT_BYTES = 200;

const size = (value: JsonValue | undefined): number => utf8Bytes(JSON.stringify(value ?? null));

/** Makes a call. If it reads a page that is too long, reads a shorter one, whose cursor is right. */
export async function readFittingPage(callApi: CallApi, request: ApiRequest): Promise<ApiResponse> {
  const response = await callApi(request);
  const items = Object.values(response.body).find((value) => Array.isArray(value));
  const limit = request.query?.['limit'];
  if (typeof limit !== 'number' || limit === 1 || !Array.isArray(items)) return response;
  let bytes = size(response.body) - size(items);
  const fitting = items.findIndex((item: JsonValue) => (bytes += size(item) + 1) > MAX_BYTES);
  if (fitting < 0) return response;
  const query = { ...request.query, limit: Math.max(1, Math.min(fitting, limit - 1)) };
  return await readFittingPage(callApi, { ...request, query });
}

/** Part of a user's value could pass for all of it, so these are left out whole. */
const USER_VALUE = /^(?:payload|result|progress|headers)$|_json$/;
const KEPT_CHARS = 1000;
/** Leaves room for what `fitJob` and `fitLogs` add, and is still within the limit. */
const MAX_ANSWER_BYTES = MAX_BYTES + 2000;
const TOO_LONG =
  'The fields in `too_long` were cut or left out. The resource leasehold://jobs/{job_id} has all of a job. If you work on a job whose payload is missing here, read that first.';

type Node = Record<string, unknown>;

/** Shortens the largest part of any answer until it fits, and names those parts in `too_long`. */
export function fitAnswer(answer: JsonObject): JsonObject {
  if (size(answer) <= MAX_ANSWER_BYTES) return answer;
  const copy = structuredClone(answer);
  const paths = new Set<string>();
  const notes = () => ({ advice: TOO_LONG, too_long: [...paths] });
  while (size(copy) + size(notes()) > MAX_ANSWER_BYTES) paths.add(shortenLargest(copy as Node));
  return { ...copy, ...notes() };
}

/** Returns the path of what it has shortened, such as `job.payload`. */
function shortenLargest(node: Node): string {
  const sizes = Object.entries(node).map(
    ([key, value]) => [key, size(value as JsonValue)] as const,
  );
  const [key, bytes] = sizes.reduce((largest, one) => (one[1] > largest[1] ? one : largest));
  const value = node[key];
  if (USER_VALUE.test(key) || bytes < 8 * KEPT_CHARS) delete node[key];
  else if (typeof value === 'string') node[key] = `${value.slice(0, KEPT_CHARS).toWellFormed()}…`;
  else if (Array.isArray(value) && value.every((item: JsonValue) => size(item) < bytes / 2))
    value.length = Math.floor(value.length * 0.9);
  else return `${key}.${shortenLargest(value as Node)}`;
  return key;
}

/** Leaves out the largest results of a job's steps until the job fits, and then its earliest steps. */
export function fitJob(job: JsonObject): JsonObject {
  let excess = size(job) - MAX_BYTES;
  if (excess <= 0 || !Array.isArray(job['steps'])) return job;
  const steps = (job['steps'] as readonly JsonObject[]).map((step) => ({ ...step }));
  // A large payload or result alone must not cost the agent all the steps.
  excess = Math.min(excess, size(steps) - MAX_BYTES / 2);
  if (excess <= 0) return job;
  for (const step of steps.toSorted((a, b) => size(b['result_json']) - size(a['result_json']))) {
    if (excess <= 0 || size(step['result_json']) <= SHORT_RESULT_BYTES) break;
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
  let bytes = size(page['progress']);
  const end = all.findIndex((line, at) => (bytes += size(line)) > MAX_BYTES && at > 0);
  if (end < 0) return page;
  const lines = all.slice(0, end);
  return { ...page, lines, position: lines.at(-1)?.['position'] ?? null, more: true };
}
