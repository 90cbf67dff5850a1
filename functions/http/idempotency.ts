import { maySeeTokens } from '../../shared/api/access.ts';
import { callRow, callSql, callValue } from '../../shared/database/call-sql.ts';
import { PROBLEMS } from '../../shared/lib/error-codes.ts';
import { errorFields, invalidRequest, LeaseholdError } from '../../shared/lib/errors.ts';
import { sha256 } from '../../shared/lib/hex.ts';
import { utf8Bytes } from '../../shared/lib/json.ts';
import { MAX_IDEMPOTENCY_KEY_CHARS } from '../../shared/lib/limits.ts';
import type { Ids } from '../../shared/lib/ports.ts';
import { deriveUuid } from '../../shared/lib/uuid.ts';
import { readBody } from './body.ts';
import { knownError, problemResponse } from './problems.ts';
import type { HttpDeps, Route, RouteContext } from './route.ts';

/**
 * The maximum size of a response stored for an idempotency key. For a larger response, a retry runs the route again with the same
 * ids.
 */
const MAX_STORED_RESPONSE_BYTES = 1024 * 1024;

/** The headers that are stored with the status and body, so that the response can be replayed. */
const STORED_HEADERS = ['content-type', 'location'];
const IN_FLIGHT_RETRY_SECONDS = 1;

/**
 * Runs a request only once per `Idempotency-Key`, no matter how many times it is sent.
 *
 * The key is stored before the route runs, and the response is stored afterward. Client errors are stored too, except for 401,
 * 403 and 404. A server error (5xx) releases the key, so that the request can be retried.
 *
 * If a request is interrupted before its response is stored, the retry runs the route again. Ids are derived from a random seed
 * that is stored with the key, so the route generates the same ids and writes the same rows. A route that selects jobs with a
 * filter stores their ids with `keepPlan`, so that the retry changes the same jobs.
 *
 * If the header is missing or the route ignores it, the route runs without deduplication.
 *
 * @throws {LeaseholdError} `invalid_request`, `idempotency_key_reused`, `idempotency_key_in_flight`, or any error from the route
 */
export async function withIdempotencyKey(
  context: RouteContext,
  deps: HttpDeps,
  route: Route,
): Promise<Response> {
  const header = context.req.header('idempotency-key');
  if (header === undefined || route.method !== 'POST' || route.idempotencyKey === 'ignored') {
    return await route.handle(context, deps);
  }
  const key = parseIdempotencyKey(header);
  if (key === undefined)
    throw invalidRequest([{ path: 'Idempotency-Key', message: IDEMPOTENCY_KEY_RULE }]);
  const actor = context.get('actor');
  const begun: Begun = await callRow(deps.sql, 'begin_request', {
    actor,
    key,
    fingerprint: await fingerprint(context),
    seed: deps.ids.uuidv7(),
  });
  if (begun.outcome !== 'new') return respondToRepeat(begun);

  const { response, thrown } = await runRoute(context, route, {
    ...deps,
    ids: derivedIds(begun.seed, begun.created_at),
    keepPlan: (plan) => callValue(deps.sql, 'plan_request', { actor, key, plan }),
  });
  const stored = await toStored(response);
  await callSql(deps.sql, 'end_request', { actor, key, status: null, ...stored }).catch(
    // The route has already run, so failing to save its response shouldn't fail the request. If the client retries, it gets
    // `idempotency_key_in_flight` for a while. After that, a retry runs the route again and generates the same ids.
    (error: unknown) =>
      deps.log.warn('idempotent_response_not_saved', {
        status: stored?.status ?? null,
        ...errorFields(error),
      }),
  );
  if (response === undefined) throw thrown;
  return response;
}

interface StoredResponse {
  readonly status: number;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: string;
}

type Begun =
  | { readonly outcome: 'new'; readonly seed: string; readonly created_at: Date }
  | ({ readonly outcome: 'replay' } & StoredResponse)
  | { readonly outcome: 'mismatch' }
  | { readonly outcome: 'in_flight' };

function respondToRepeat(begun: Exclude<Begun, { outcome: 'new' }>): Response {
  switch (begun.outcome) {
    case 'replay':
      return new Response(begun.body, {
        status: begun.status,
        headers: { ...begun.headers, 'idempotency-replayed': 'true' },
      });
    case 'mismatch':
      throw new LeaseholdError(
        'idempotency_key_reused',
        'This Idempotency-Key was used before with a different method, path or body.',
        { problems: [{ path: 'Idempotency-Key', message: 'was used for another request' }] },
      );
    case 'in_flight':
      throw new LeaseholdError(
        'idempotency_key_in_flight',
        'The first request with this Idempotency-Key is still running.',
        { retryAfterSeconds: IN_FLIGHT_RETRY_SECONDS },
      );
  }
}

/** Runs the route. A client error is converted to a problem response, and a server error is returned in `thrown`. */
async function runRoute(
  context: RouteContext,
  route: Route,
  deps: HttpDeps,
): Promise<{ readonly response?: Response; readonly thrown?: unknown }> {
  try {
    return { response: await route.handle(context, deps) };
  } catch (thrown) {
    const error = knownError(thrown);
    return PROBLEMS[error.code].status < 500
      ? { response: problemResponse(error, context.get('requestId')) }
      : { thrown };
  }
}

/**
 * Converts a response to its stored form. Returns undefined for server errors and oversized responses, so that a retry runs the
 * request again. The only response that can be too large is a claim of many large jobs. Running that claim again is safe, because
 * the same claim id returns the same leases.
 */
async function toStored(response: Response | undefined): Promise<StoredResponse | undefined> {
  if (response === undefined || response.status >= 500) return undefined;
  const body = await response.clone().text();
  if (utf8Bytes(body) > MAX_STORED_RESPONSE_BYTES) return undefined;
  const headers = [...response.headers].filter(([name]) => STORED_HEADERS.includes(name));
  return { status: response.status, headers: Object.fromEntries(headers), body };
}

/**
 * Hashes a request's method, path and raw body with SHA-256. These are joined with line breaks, which is unambiguous because only
 * the body can contain a line break, and it comes last.
 *
 * The hash also covers the caller's queues, and whether its responses are masked. A stored response skips the route's access
 * checks, so a restricted token could otherwise read a response meant for a broader token.
 */
async function fingerprint(context: RouteContext): Promise<string> {
  const { pathname, search } = new URL(context.req.url);
  const queues = context.get('queues');
  const limits = maySeeTokens(context.get('scopes'), queues)
    ? ''
    : JSON.stringify(queues ? [...queues].toSorted() : 'masked');
  const head = new TextEncoder().encode(
    `${context.req.method}\n${pathname.replace(/\/$/, '')}${search}\n${limits}\n`,
  );
  const body = await readBody(context);
  const bytes = new Uint8Array(head.length + body.length);
  bytes.set(head);
  bytes.set(body, head.length);
  return await sha256(bytes);
}

export const IDEMPOTENCY_KEY_RULE =
  `must be 1 to ${MAX_IDEMPOTENCY_KEY_CHARS} printable ASCII characters, ` +
  'bare (order-17) or as a quoted string ("order-17")';

/**
 * Parses an `Idempotency-Key` header, and returns undefined if it is invalid. The IETF draft requires a quoted string (RFC 8941),
 * but most clients omit the quotes, so both forms are accepted as the same key.
 */
export function parseIdempotencyKey(header: string): string | undefined {
  const text = header.trim();
  const key = text.startsWith('"') ? unquoted(text) : /^[\x20-\x7e]*$/.exec(text)?.[0];
  return key && key.length <= MAX_IDEMPOTENCY_KEY_CHARS ? key : undefined;
}

/**
 * Unquotes a string according to RFC 8941, 3.3.3, which escapes only quotes and backslashes. Trailing parameters aren't allowed.
 */
function unquoted(text: string): string | undefined {
  const inner = /^"((?:[\x20\x21\x23-\x5b\x5d-\x7e]|\\["\\])*)"$/.exec(text)?.[1];
  return inner?.replaceAll(/\\(["\\])/g, '$1');
}

/** The 12-bit counter allows this many ids per millisecond. */
const IDS_PER_MS = 4096;

/**
 * Creates a deterministic id generator, so that an interrupted request writes the same rows when the client retries it with the
 * same idempotency key.
 *
 * Each id is a UUIDv7 made of the first request's timestamp, a 12-bit counter, and 62 random bits from the seed. As a result, ids
 * sort in creation order and don't collide between requests.
 *
 * @param seed a random UUID that is stored with the request's idempotency key
 * @param createdAt when the key was first seen, according to the database clock
 */
export function derivedIds(seed: string, createdAt: Date): Ids {
  let count = 0;
  return { uuidv7: () => derivedId(seed, createdAt.getTime(), count++) };
}

/** @param at the id's zero-based index within the request */
export function derivedId(seed: string, createdAtMs: number, at: number): string {
  const count = (at % IDS_PER_MS).toString(16).padStart(4, '0');
  const random = seed.slice(19).replace('-', '').toLowerCase();
  return deriveUuid(createdAtMs + Math.floor(at / IDS_PER_MS), `${count}${random}`);
}
