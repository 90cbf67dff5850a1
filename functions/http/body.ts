/** Reads a request's input: the JSON body, the query string and the path parameters. */
import type { z } from 'zod';

import { waitAtMost } from '../../shared/lib/async.ts';
import { invalidRequest, LeaseholdError } from '../../shared/lib/errors.ts';
import { isJsonMediaType } from '../../shared/lib/http.ts';
import { parseJsonBytes, valueAt } from '../../shared/lib/json.ts';
import type { JsonPath, JsonTextOutcome } from '../../shared/lib/json.ts';
import {
  BODY_TIMEOUT_MS,
  MAX_BODY_BYTES,
  MAX_OPEN_BODY_BYTES,
  OPEN_BODY_TIMEOUT_MS,
} from '../../shared/lib/limits.ts';
import { parseOrThrow, parseWith } from '../../shared/lib/parse.ts';
import type { BodyLimit, RouteContext } from './route.ts';

/**
 * Parses the JSON body with a schema.
 *
 * @param isOptional if true, an empty body is treated as `{}`
 * @throws {LeaseholdError} `unsupported_media_type`, `body_too_large`, `invalid_json`, `invalid_request`
 */
export async function readJson<Value>(
  context: RouteContext,
  schema: z.ZodType<Value>,
  isOptional = false,
): Promise<Value> {
  if (isOptional && (await readBody(context)).length === 0) return parseOrThrow(schema, {});
  if (!isJsonMediaType(context.req.header('content-type'))) {
    throw new LeaseholdError(
      'unsupported_media_type',
      'The Content-Type must be application/json, in UTF-8.',
    );
  }
  if ((context.req.header('content-encoding') ?? 'identity') !== 'identity') {
    throw new LeaseholdError('unsupported_media_type', 'A compressed body is not accepted.');
  }
  const json = parseBody(await readBody(context));
  if (json.ok) return parseOrThrow(schema, json.value);
  const { path = '$', message = '' } = json.problems[0] ?? {};
  const detail = path === '$' ? message : `${path} ${message}.`;
  throw new LeaseholdError('invalid_json', detail, { problems: json.problems });
}

/**
 * The free-text fields of request bodies and MCP tool arguments. They may contain characters that Postgres can't store, such as
 * U+0000. The JSON parser lets those through, because the fields' schemas clean up the text (`reportedText`, `textForPeople`,
 * `attemptError`).
 */
const REPORTED = new Set<string | number | undefined>([
  'code',
  'error',
  'message',
  'note',
  'progress',
  'question',
  'reason',
  'result_problem',
]);

/**
 * Returns which segment of a JSON path names the request's field, such as `result`. That is normally segment 0. It is segment 2
 * in a batch (`reports[0].result`) and in an MCP tool call (`params.arguments.result`).
 */
function fieldLevel([first, second]: JsonPath): number {
  return first === 'reports' || (first === 'params' && second === 'arguments') ? 2 : 0;
}

/** Parses a JSON body. If a worker reports a `result` that can't be stored losslessly, replaces it with a `result_problem`. */
function parseBody(bytes: Uint8Array): JsonTextOutcome {
  const spoiled = new Map<unknown, JsonPath>();
  const json = parseJsonBytes(bytes, (path) => {
    const level = fieldLevel(path);
    if (path[level] !== 'result') return REPORTED.has(path[level]);
    spoiled.set(level === 0 ? '' : path[1], path.slice(0, level));
    return true;
  });
  if (!json.ok) return json;
  for (const path of spoiled.values()) {
    const report = valueAt(json.value, path) as Record<string, unknown>;
    // We only tolerate an unstorable result if it comes from a worker, which always sends a fencing token. For anyone else, such
    // as a person entering a step's result, parse the body again strictly so that the request is rejected.
    if (report['fencing_token'] === undefined) return parseJsonBytes(bytes);
    delete report['result'];
    report['result_problem'] =
      'The result contains U+0000, half a surrogate pair, a duplicate key or a number that would be rounded.';
  }
  return json;
}

/** @throws {LeaseholdError} `invalid_request` if a parameter is invalid, or if it is repeated and therefore ambiguous */
export function readQuery(context: RouteContext, schema: z.ZodType): unknown {
  const query = new URL(context.req.url).searchParams;
  const path = [...query.keys()].find((name) => query.getAll(name).length > 1);
  if (path !== undefined) throw invalidRequest([{ path, message: 'is given more than once' }]);
  // Use `Object.fromEntries`, because plain assignment would silently drop a parameter named `__proto__` instead of rejecting it.
  return parseOrThrow(schema, Object.fromEntries(query));
}

/** @throws {LeaseholdError} `invalid_request` if the path parameter doesn't match the schema */
export function readParam(context: RouteContext, name: string, schema: z.ZodType): unknown {
  const param = parseWith(schema, context.req.param(name));
  if (param.ok) return param.value;
  throw invalidRequest(param.problems.map(({ message }) => ({ path: name, message })));
}

/** The body limit for unauthenticated callers. Every request starts with this limit, so a route can't forget to apply it. */
export const OPEN_BODY: BodyLimit = {
  maxBytes: MAX_OPEN_BODY_BYTES,
  timeoutMs: OPEN_BODY_TIMEOUT_MS,
};
export const TOKEN_BODY: BodyLimit = { maxBytes: MAX_BODY_BYTES, timeoutMs: BODY_TIMEOUT_MS };

/**
 * Reads the body once and caches it for the request. The size limit is enforced on the bytes actually received, not just on
 * `Content-Length`, so it also applies to chunked bodies.
 *
 * @throws {LeaseholdError} `body_too_large`, `body_timeout`, or `invalid_json` if the body is cut off
 */
export async function readBody(context: RouteContext): Promise<Uint8Array> {
  const cached = context.get('bodyBytes');
  if (cached !== undefined) return cached;
  const { maxBytes, timeoutMs } = context.get('bodyLimit');
  const request = context.req.raw;
  if (Number(request.headers.get('content-length') ?? 0) > maxBytes) throw tooLarge(maxBytes);
  const body: ReadableStream<Uint8Array> | null = request.body;
  const read = await waitAtMost(context.env.timer, timeoutMs, (signal) =>
    readAtMost(body, maxBytes, signal),
  );
  if (read.kind === 'error') {
    // The client disconnected or sent a malformed body. That isn't a server error, so don't respond with 500.
    const message = 'The request body was cut off.';
    const problems = [{ path: '$', message }];
    throw new LeaseholdError('invalid_json', message, { cause: read.error, problems });
  }
  if (read.kind !== 'value') {
    const message = `The body did not arrive within ${timeoutMs / 1000} seconds.`;
    throw new LeaseholdError('body_timeout', message);
  }
  if (read.value === undefined) throw tooLarge(maxBytes);
  context.set('bodyBytes', read.value);
  return read.value;
}

function tooLarge(maxBytes: number): LeaseholdError {
  return new LeaseholdError('body_too_large', `The body is larger than ${maxBytes} bytes.`);
}

/**
 * Reads a whole stream, or stops and returns undefined once it exceeds `maxBytes`. Counts the bytes actually received rather than
 * trusting `Content-Length`. If the stream fails, rejects with the stream's error.
 *
 * @param signal cancels the stream. If it fires, the result is incomplete and must be ignored.
 */
export async function readAtMost(
  body: ReadableStream<Uint8Array> | null,
  maxBytes: number,
  signal?: AbortSignal,
): Promise<Uint8Array | undefined> {
  if (body === null) return new Uint8Array();
  const reader = body.getReader();
  signal?.addEventListener('abort', () => void reader.cancel().catch(() => undefined));
  const chunks: Uint8Array[] = [];
  let size = 0;
  for (;;) {
    const { done, value } = await reader.read();
    if (done) break;
    size += value.byteLength;
    if (size > maxBytes) {
      await reader.cancel().catch(() => undefined);
      return undefined;
    }
    chunks.push(value);
  }
  const bytes = new Uint8Array(size);
  let at = 0;
  for (const chunk of chunks) {
    bytes.set(chunk, at);
    at += chunk.byteLength;
  }
  return bytes;
}
