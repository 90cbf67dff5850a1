import { maySeeTokens } from '../../shared/api/access.ts';
import { callRow, callSql, callValue } from '../../shared/database/call-sql.ts';
import { PROBLEMS } from '../../shared/lib/error-codes.ts';
import { errorFields, invalidRequest, LeaseholdError } from '../../shared/lib/errors.ts';
import { utf8Bytes } from '../../shared/lib/json.ts';
import { MAX_IDEMPOTENCY_KEY_CHARS } from '../../shared/lib/limits.ts';
import type { Ids } from '../../shared/lib/ports.ts';
import { readBody } from './body.ts';
import { knownError, problemResponse } from './problems.ts';
import type { HttpDeps, Route, RouteContext } from './route.ts';

/** Size of a response that is stored for its idempotency key. A larger one is created again from the same ids. */
const MAX_STORED_RESPONSE_BYTES = 1024 * 1024;

/** Headers that a replayed response needs, besides status and body. */
const STORED_HEADERS = ['content-type', 'location'];
const IN_FLIGHT_RETRY_SECONDS = 1;

/**
 * Runs a request once per `Idempotency-Key`, however often it is repeated.
 *
 * The key is stored before the route runs, and the response afterwards. Rejections of the request are stored too. After a server
 * error (5xx), the key is free again. A 401, 403 or 404 stores nothing.
 *
 * If a call is cut off in between, the next call with the key runs the route again, with the same seed. The route then creates
 * the same ids, and so the same rows. A route that chooses its jobs by a filter gets the same ones from `keepPlan`.
 *
 * Without the header, and on routes that ignore it, the route just runs.
 *
 * @throws {LeaseholdError} `invalid_request`, `idempotency_key_reused`, `idempotency_key_in_flight`, and errors of the
 *   route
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
    // The work itself has ended. A repeat first finds the key in flight, and later runs the route again with the same seed.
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

/** Runs the route. A rejection becomes a problem document; a server error is returned as thrown. */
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
 * Returns what to store of a response. Undefined means: store nothing, so that the request can run again. That includes
 * responses that are too long to store. Only claims of many large jobs are so long, and a repeated claim id returns the same
 * leases.
 */
async function toStored(response: Response | undefined): Promise<StoredResponse | undefined> {
  if (response === undefined || response.status >= 500) return undefined;
  const body = await response.clone().text();
  if (utf8Bytes(body) > MAX_STORED_RESPONSE_BYTES) return undefined;
  const headers = [...response.headers].filter(([name]) => STORED_HEADERS.includes(name));
  return { status: response.status, headers: Object.fromEntries(headers), body };
}

/**
 * Returns the SHA-256 of method, path, allowed queues and raw body. Only the body, which comes last, can hold a line break, so
 * two different requests never match. The queues are part of it because a replay skips the route's queue check. Otherwise a
 * token for other queues could read the response to a token with wider access. The same holds for masking.
 */
async function fingerprint(context: RouteContext): Promise<string> {
  const { pathname, search } = new URL(context.req.url);
  const queues = context.get('queues');
  const limits = maySeeTokens(context.get('scopes'), queues)
    ? ''
    : JSON.stringify(queues ? [...queues].toSorted() : 'masked');
  const head = new TextEncoder().encode(`${context.req.method}\n${pathname}${search}\n${limits}\n`);
  const body = await readBody(context);
  const bytes = new Uint8Array(head.length + body.length);
  bytes.set(head);
  bytes.set(body, head.length);
  const digest = new Uint8Array(await crypto.subtle.digest('SHA-256', bytes));
  return [...digest].map((byte) => byte.toString(16).padStart(2, '0')).join('');
}

export const IDEMPOTENCY_KEY_RULE =
  `must be 1 to ${MAX_IDEMPOTENCY_KEY_CHARS} printable ASCII characters, ` +
  'bare (order-17) or as a quoted string ("order-17")';

/**
 * Reads an `Idempotency-Key` header. The IETF draft asks for a quoted string (RFC 8941), but most clients send the key
 * without quotes. Both forms mean the same key. Undefined: the header breaks the rule.
 */
export function parseIdempotencyKey(header: string): string | undefined {
  const text = header.trim();
  const key = text.startsWith('"') ? unquoted(text) : /^[\x20-\x7e]*$/.exec(text)?.[0];
  return key && key.length <= MAX_IDEMPOTENCY_KEY_CHARS ? key : undefined;
}

/** RFC 8941, 3.3.3: only quotes and backslashes are escaped. Parameters after the string are not allowed. */
function unquoted(text: string): string | undefined {
  const inner = /^"((?:[\x20\x21\x23-\x5b\x5d-\x7e]|\\["\\])*)"$/.exec(text)?.[1];
  return inner?.replaceAll(/\\(["\\])/g, '$1');
}

/** The 12-bit counter allows this many ids per millisecond. */
const IDS_PER_MS = 4096;

/**
 * Creates deterministic ids. If a request is cut off and the client retries it with the same
 * idempotency key, it therefore writes the same rows.
 *
 * Each id is a UUID version 7: the time of the first request, a 12-bit counter, and 62 random bits from the seed. So the
 * ids sort in the order of creation, and two requests never share one.
 *
 * @param seed a random UUID of this request, stored with its idempotency key
 * @param createdAt when the key was first seen, by the database clock
 */
export function derivedIds(seed: string, createdAt: Date): Ids {
  let count = 0;
  return { uuidv7: () => derivedId(seed, createdAt.getTime(), count++) };
}

/** @param at position of the id within the request, from 0 */
export function derivedId(seed: string, createdAtMs: number, at: number): string {
  const time = (createdAtMs + Math.floor(at / IDS_PER_MS)).toString(16).padStart(12, '0');
  const count = (at % IDS_PER_MS).toString(16).padStart(3, '0');
  // The first two bits of the fourth group are the variant, so it begins with 8, 9, a or b.
  const variant = ((Number.parseInt(seed.slice(19, 20), 16) & 0b0011) | 0b1000).toString(16);
  return `${time.slice(0, 8)}-${time.slice(8)}-7${count}-${variant}${seed.slice(20).toLowerCase()}`;
}
