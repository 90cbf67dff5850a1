/**
 * How the client talks to the HTTP API. Everything else in `shared/client/` calls `send`.
 *
 * `send` takes the name of a call and one object with its fields. `CALLS` says which method and path that is. Then:
 *
 * 1. A POST gets an `Idempotency-Key`, unless an id in its body already makes it idempotent.
 * 2. Each attempt sends the same request, and has a time limit.
 * 3. After a temporary failure, it retries with exponential backoff and jitter, up to 5 attempts and 60 seconds. While an
 *    earlier attempt still holds the key, it goes on until that hold must have ended.
 * 4. Any other failure is a `LeaseholdApiError`. Callers turn the expected ones into values with `orOn`.
 *
 * The client must stay small, so it has no schemas: it takes only its types from the API.
 */
import { fillRoute } from '../api/calls.ts';
import type { CallName, CallRequest } from '../api/calls.ts';
import type { CallInput, ResponseBody } from '../api/operation.ts';
import { CALLS } from '../api/routes.ts';
import type { PUBLIC_CALLS } from '../api/routes.ts';
import type { Contract } from '../api/subjects.ts';
import type { Middleware } from '../handlers/context.ts';
import { waitAtMost } from '../lib/async.ts';
import type { WaitOutcome } from '../lib/async.ts';
import { defined } from '../lib/collections.ts';
import type { ErrorFacts, FieldProblem } from '../lib/errors.ts';
import { isSuccessStatus, isTransientStatus } from '../lib/http.ts';
import { isJsonObject } from '../lib/json.ts';
import type { JsonObject, JsonValue } from '../lib/json.ts';
import type { Clock, Ids, Random, Timer } from '../lib/ports.ts';
import type { TraceContext } from '../lib/tracing.ts';
import { createIds, webClock, webRandom, webTimer } from '../lib/web-ports.ts';

export interface ClientOptions {
  /** Where the dashboard and the API are, such as `https://shop.example.com/leasehold`. */
  readonly url: string;
  /**
   * A bearer token, or a function that returns a fresh one. Its subject owns the leases of the jobs that you take with it.
   * Default: none, for apps whose `access` recognises you by something else that your `fetch` sends.
   */
  readonly token?: string | (() => string | Promise<string>) | undefined;
  /** Default: the global `fetch`. */
  readonly fetch?: (request: Request) => Promise<Response>;
  /** @internal Replaces the clock, timer, random numbers or ids in tests. */
  readonly ports?: Partial<Pick<Connection, 'clock' | 'timer' | 'random' | 'ids'>>;
}

/** What the functions around a client share, such as `work` and `followLog`. */
export interface Connection {
  /** The base URL, without a trailing slash. */
  readonly url: string;
  /** @internal The header with the token. */
  readonly authorization: () => Promise<Readonly<Record<string, string>>>;
  /** @internal */
  readonly fetch: (request: Request) => Promise<Response>;
  /** @internal Only the client of `leasehold/pull` has middleware. */
  readonly use?: readonly Middleware[] | undefined;
  /** @internal */
  readonly send: Send;
  /** @internal */
  readonly clock: Clock;
  /** @internal */
  readonly timer: Timer;
  /** @internal */
  readonly random: Random;
  /** @internal */
  readonly ids: Ids;
}

/** Any client, whatever jobs it knows. */
export interface Connected {
  /** @hidden */
  readonly '~connection': Connection;
}

export function connect(options: ClientOptions): Connection {
  return connectWith(options, CALLS);
}

/** @internal A connection that can send only these calls. */
export function connectWith(options: ClientOptions, calls: Record<string, string>): Connection {
  const { url, token, ports } = options;
  const clock = ports?.clock ?? webClock;
  const connection: Connection = {
    clock,
    timer: webTimer,
    random: webRandom,
    ids: createIds(clock),
    ...ports,
    url: url.replace(/\/+$/, ''),
    authorization: async (): Promise<Record<string, string>> => {
      const value = typeof token === 'function' ? await token() : token;
      return value === undefined ? {} : { authorization: `Bearer ${value}` };
    },
    fetch: options.fetch ?? ((request: Request) => fetch(request)),
    send: (name, input, sendOptions) => send(connection, calls[name] as string, input, sendOptions),
  };
  return connection;
}

/** The job has ended, or another worker may have it. Stop working, and send no more reports. */
export interface LeaseLost {
  readonly outcome: 'lease_lost';
}

/** The input of a call, by its name. */
export type ApiInput<Name extends CallName> = object & CallInput<Contract[Name]>;
/** The result of a call, by its name. */
export type ApiResult<Name extends CallName> = ResponseBody<Contract[Name]>;
type ErrorCodes<Op> = Op extends { errors: readonly (infer Code)[] } ? Code : never;
/** Whether a path ends with a parameter, as `/v1/jobs/:id` does. Such a path names one resource. */
type NamesOne<Path> = Path extends `${string}/:${infer Rest}`
  ? Rest extends `${string}/${string}`
    ? NamesOne<`/${Rest}`>
    : true
  : false;
/** Errors that are returned as values: a lost lease, and a resource to read or delete that does not exist. */
type Instead<Name extends CallName> =
  | ('lease_lost' extends ErrorCodes<Contract[Name]> ? LeaseLost : never)
  | ((typeof CALLS)[Name] extends `${'GET' | 'DELETE'} ${infer Path}`
      ? NamesOne<Path> extends true
        ? undefined
        : never
      : never);

/**
 * Every public call of the API as a method. All fields of path, query and body go into one object.
 *
 * @example await client.api.pauseQueue({ queue: 'emails', reason: 'provider is down' });
 */
export type ApiClient<Names extends CallName = keyof typeof PUBLIC_CALLS> = {
  readonly [Name in Names]: (
    input: ApiInput<Name>,
    options?: SendOptions,
  ) => Promise<ApiResult<Name> | Instead<Name>>;
};

/** @internal */
export function createApi<Names extends CallName>(
  { send }: Connection,
  calls: Record<Names, string>,
): ApiClient<Names> {
  const call = async (name: Names, input: never, options?: SendOptions): Promise<unknown> => {
    // JSON would drop the field, and the write would reach more jobs.
    if (Object.values(input?.['filter'] ?? {}).includes(undefined))
      throw new TypeError('A filter value is undefined.');
    const response = send<CallName>(name, input, options).then(({ value }) => value);
    const known = orOn('lease_lost', { outcome: 'lease_lost' }, response);
    const mayBeGone = /^(GET|DELETE) .*\/:\w+$/.test(calls[name]);
    return await (mayBeGone ? orOn('not_found', undefined, known) : known);
  };
  return Object.fromEntries(
    Object.keys(calls).map((name) => [name, call.bind(undefined, name as Names)]),
  ) as ApiClient<Names>;
}

/** Returns the result of a call, or `instead` when the API rejects the call with this error code. */
export async function orOn<Value, Instead>(
  code: string,
  instead: Instead,
  call: Promise<Value>,
): Promise<Value | Instead> {
  try {
    return await call;
  } catch (error) {
    if (error instanceof LeaseholdApiError && error.code === code) return instead;
    throw error;
  }
}

export interface CallOptions {
  /** Aborts the call. A write may still have taken effect. */
  readonly signal?: AbortSignal | undefined;
}

export interface SendOptions extends CallOptions {
  /** The maximum number of times to send the request. Use 1 if your code does its own retries. Default: 5, or more while an earlier request with the same idempotency key is still running. */
  readonly maxAttempts?: number;
  /** Set this if your code may repeat a POST after an error. Default: a new key, which covers only the client's own retries. */
  readonly idempotencyKey?: string | undefined;
  /** The trace to which the request belongs. */
  readonly trace?: TraceContext | undefined;
}

type Send = <Name extends CallName>(
  name: Name,
  input: ApiInput<Name>,
  options?: KeyedOptions,
) => Promise<Received<ApiResult<Name>>>;

interface KeyedOptions extends SendOptions {
  /** False if ids in the body make the call idempotent. An `Idempotency-Key` costs two more statements. */
  readonly keyed?: boolean;
}

interface Received<Value> {
  readonly value: Value;
  /** When the successful request was sent, in milliseconds of the local clock. */
  readonly sentAt: number;
}

/** How often one call is sent, including the first time. */
export const MAX_SEND_ATTEMPTS = 5;
/** Time limit of one attempt. If the call has a `wait`, that time is added. */
const ATTEMPT_TIMEOUT_MS = 30_000;
/** No attempt starts later than this after the call began. */
const RETRY_BUDGET_MS = 60_000;
/** How long `leasehold.begin_request` reserves a key. */
const KEY_HOLD_MS = 60_000;

/**
 * Sends a call until there is a response. Every attempt is the same request, so it does not matter which one succeeds.
 *
 * @throws {LeaseholdApiError} the rejection, or the last error when all attempts failed
 */
async function send<Name extends CallName>(
  connection: Connection,
  route: string,
  input: ApiInput<Name>,
  { signal, trace, keyed, idempotencyKey, maxAttempts }: KeyedOptions = {},
): Promise<Received<ApiResult<Name>>> {
  const { clock, timer, random, ids } = connection;
  const request = fillRoute(route, input);
  const needsKey = idempotencyKey !== undefined || (keyed ?? needsIdempotencyKey(request));
  const headers = {
    ...(needsKey && { 'idempotency-key': idempotencyKey ?? ids.uuidv7() }),
    ...trace,
  };
  const wait = request.body?.['wait'] ?? request.query?.['wait'];
  const waitMs = typeof wait === 'number' ? wait * 1000 : 0;
  const lastStart = clock.now() + RETRY_BUDGET_MS + waitMs;
  let keyFreeAt: number | undefined;
  for (let attempt = 1; ; attempt += 1) {
    signal?.throwIfAborted();
    const sentAt = clock.now();
    const response = await waitAtMost(
      timer,
      ATTEMPT_TIMEOUT_MS + waitMs,
      (timeout) => fetchOnce(connection, request, headers, timeout),
      signal,
    );
    signal?.throwIfAborted();
    const result = parseResponse(response);
    if (!(result instanceof LeaseholdApiError)) return { value: result as ApiResult<Name>, sentAt };
    const pause = pauseMs(result, attempt, random);
    // A function that was cut off holds the key until that expires. A caller who got an error now would repeat the call with a
    // new key, and might do the work twice.
    const isHeld = result.code === 'idempotency_key_in_flight';
    if (
      !isRetryable(result) ||
      attempt >= (maxAttempts ?? (isHeld ? Infinity : MAX_SEND_ATTEMPTS)) ||
      (isHeld
        ? sentAt > (keyFreeAt ??= clock.now() + KEY_HOLD_MS)
        : clock.now() + pause > lastStart)
    )
      throw result;
    await timer.sleep(pause, signal);
  }
}

/** A claim id, a signal id or a fencing token makes a POST idempotent without a key. */
function needsIdempotencyKey({ method, body = {} }: CallRequest): boolean {
  const hasId = 'claim_id' in body || body['signal_id'] !== undefined || 'fencing_token' in body;
  return method === 'POST' && !hasId;
}

interface RawResponse {
  readonly status: number;
  readonly headers: Headers;
  readonly text: string;
}

async function fetchOnce(
  { url, authorization, fetch }: Connection,
  { method, path, query = {}, body }: CallRequest,
  headers: object,
  signal: AbortSignal,
): Promise<RawResponse> {
  const search = String(new URLSearchParams(defined(query) as Record<string, string>));
  const request = new Request(`${url}${path}${search && '?'}${search}`, {
    method,
    headers: {
      ...(await authorization()),
      ...(body && { 'content-type': 'application/json' }),
      ...headers,
    },
    ...(body && { body: JSON.stringify(body) }),
    // Following a redirect would send the payloads to another server.
    redirect: 'manual',
    signal,
  });
  const response = await fetch(request);
  return { status: response.status, headers: response.headers, text: await response.text() };
}

/** Checks only that the body is a JSON object. A response from another server, such as an error page of a proxy, is not. */
function parseResponse(
  response: WaitOutcome<RawResponse>,
): JsonValue | undefined | LeaseholdApiError {
  if (response.kind !== 'value') {
    const cause = (response as { error?: unknown }).error;
    return new LeaseholdApiError('No response. The request may or may not have taken effect.', {
      status: 0,
      code: 'no_response',
      cause,
    });
  }
  const { status, headers, text } = response.value;
  const body = parseObject(text);
  const isEmpty = text.trim() === '' && (status === 202 || status === 204);
  if (isSuccessStatus(status) && (isEmpty || body)) return body;
  return toApiError(status, headers, text);
}

function parseObject(text: string): JsonObject | undefined {
  try {
    const value = JSON.parse(text) as JsonValue;
    return isJsonObject(value) ? value : undefined;
  } catch {
    return undefined;
  }
}

const PAUSE_BASE_MS = 200;
const PAUSE_CAP_MS = 5000;

/** Errors of the service that last until an operator repairs it. */
const PERMANENT_CODES = [
  'database_error',
  'response_too_large',
  'config_invalid',
  'schema_mismatch',
  'environment_mismatch',
];

/**
 * Whether the same request may succeed later. This is so without a response, after a temporary error or a garbled response, and
 * while the first request with the same `Idempotency-Key` is still running.
 */
export function isRetryable({ status, code }: LeaseholdApiError): boolean {
  if (code === 'no_response' || code === 'idempotency_key_in_flight') return true;
  if (PERMANENT_CODES.includes(code)) return false;
  return isTransientStatus(status) || (code === 'unexpected_response' && status === 200);
}

/**
 * The backoff before the next attempt. It has jitter, so that clients that failed together do not all return at once. It is never
 * shorter than the service asked for.
 *
 * @param attempts number of attempts so far, from 1
 */
export function pauseMs(
  { retryAfterSeconds }: Pick<LeaseholdApiError, 'retryAfterSeconds'>,
  attempts: number,
  random: Random,
): number {
  const jitter = random.next() * Math.min(PAUSE_CAP_MS, PAUSE_BASE_MS * 2 ** attempts);
  return (retryAfterSeconds ?? 0) * 1000 + jitter;
}

type ApiErrorDetails = Pick<LeaseholdApiError, 'status' | 'code'> & Partial<LeaseholdApiError>;

/**
 * A call that failed after all its attempts. Expected outcomes, such as a lost lease, are return values and not errors.
 *
 * @example if (error instanceof LeaseholdApiError && error.code === 'job_id_conflict') …
 */
export class LeaseholdApiError extends Error {
  override readonly name = 'LeaseholdApiError';
  /** HTTP status, or 0 when there was no response. */
  declare readonly status: number;
  /**
   * A code from docs/reference/errors.md, or one of two codes of the client. `no_response`: the request may or may not have been
   * carried out. `unexpected_response`: the response does not come from this API.
   */
  declare readonly code: string;
  /** What to do about it, in a sentence. */
  declare readonly remedy: string | undefined;
  /** The invalid fields of the request. */
  declare readonly problems: readonly FieldProblem[];
  /** Identifies the request in the log of the service. */
  declare readonly requestId: string | undefined;
  declare readonly retryAfterSeconds: number | undefined;
  /** Values for your program, such as `actual_count`. */
  declare readonly facts: ErrorFacts;

  constructor(message: string, details: ApiErrorDetails) {
    super(message, details);
    Object.assign(this, { problems: [], facts: {} }, details);
  }
}

/** The fields of every problem document. All other fields are facts. */
const KNOWN = ['type', 'title', 'status', 'detail', 'code', 'remedy', 'problems', 'request_id'];

/** Converts an unsuccessful or garbled response to an error. A proxy may have sent the response, so its body can be anything. */
export function toApiError(status: number, headers: Headers, text: string): LeaseholdApiError {
  const problem = parseObject(text) ?? {};
  const { detail, code, remedy, problems } = problem;
  const after = Number(headers.get('retry-after') ?? -1);
  const details = {
    status,
    requestId: headers.get('x-request-id') ?? undefined,
    retryAfterSeconds: after >= 0 && after < Infinity ? after : undefined,
  };
  if (typeof detail !== 'string' || typeof code !== 'string') {
    return new LeaseholdApiError(`The ${status} response is not from this API.`, {
      ...details,
      code: 'unexpected_response',
    });
  }
  const facts = Object.entries(problem).filter(
    ([name, value]) => !KNOWN.includes(name) && (value === null || typeof value !== 'object'),
  );
  return new LeaseholdApiError(detail, {
    ...details,
    code,
    remedy: typeof remedy === 'string' ? remedy : undefined,
    problems: Array.isArray(problems) ? problems.filter(isProblem) : [],
    facts: Object.fromEntries(facts) as ErrorFacts,
  });
}

function isProblem(value: unknown): value is FieldProblem {
  const { path, message } = (value ?? {}) as Partial<FieldProblem>;
  return typeof path === 'string' && typeof message === 'string';
}
