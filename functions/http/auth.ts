/**
 * Authentication and scopes. A caller has one of three credentials, which are tried in this order:
 *
 * 1. A token of Leasehold in the `Authorization` header. Programs send it.
 * 2. The dashboard's session cookie, which has the rights of such a token in one app.
 * 3. Anything that the app's `access` function accepts, such as its own cookie, or a token of a sign-in provider.
 *
 * A browser adds cookies by itself, also to requests of a foreign page. So 2 and 3 are checked against CSRF.
 * This file checks scopes. Queues are checked later, when the input is parsed (shared/api/access.ts).
 */
import { getCookie } from 'hono/cookie';

import { CHALLENGE, requireScope } from '../../shared/api/access.ts';
import { waitAtMost } from '../../shared/lib/async.ts';
import { HttpError, LeaseholdError } from '../../shared/lib/errors.ts';
import { parseBearerToken } from '../../shared/lib/http.ts';
import { MAX_OWNER_CHARS } from '../../shared/lib/limits.ts';
import { effectiveScopes, isValidName, needsQueues, SCOPES } from '../../shared/lib/names.ts';
import type { RouteScope, Scope } from '../../shared/lib/names.ts';
import { AT_ROOT, parseMount, toAddress } from './mount.ts';
import type { Caller, HttpDeps, Route, RouteContext, Visitor } from './route.ts';
import { namesApp, verifySession, verifyToken } from './tokens.ts';

const ANONYMOUS: Caller = {
  actor: 'anonymous',
  queues: undefined,
  scopes: new Set(),
  expiresAtMs: undefined,
};

/**
 * Identifies the caller and checks its access. Without an access rule, a route rejects every request.
 *
 * @throws {LeaseholdError} `unauthenticated`, `forbidden`, `csrf_rejected`
 */
export async function authorise(
  context: RouteContext,
  deps: HttpDeps,
  { access, letsSleep }: Partial<Route>,
): Promise<Caller> {
  if (access === 'public') return ANONYMOUS;
  if (!access) {
    deps.log.error('route_without_access');
    const message = 'This route has no access rule, so it rejects every call.';
    throw new LeaseholdError('forbidden', message);
  }
  const oneOf = access === 'any_token' ? undefined : [access].flat();
  const header = context.req.header('authorization');
  // With an `Authorization` header, the cookie does not count, even if the header holds no bearer token.
  const token = header === undefined ? readSessionToken(context) : parseBearerToken(header);
  const verify = header === undefined ? verifySession : verifyToken;
  const verified = token === undefined ? undefined : await verify(token, deps, letsSleep);
  if (verified?.ok === true) {
    const { subject, queues, expiresAtMs } = verified.token;
    const scopes = effectiveScopes(verified.token.scopes);
    if (header === undefined) requireOwnPage(context);
    if (oneOf !== undefined) requireScope({ scopes }, ...oneOf);
    context.set('tokenApps', verified.token.apps);
    return { actor: subject, queues, scopes, expiresAtMs };
  }
  // The app may know the caller: by its own session cookie, or by a token that only the app can read.
  const visitor = await deps.identify?.(toAppRequest(context));
  if (visitor) return authoriseVisitor(context, deps, visitor, oneOf);
  throw verified === undefined
    ? new HttpError('unauthenticated', 'Send a bearer token in the Authorization header.', {
        'www-authenticate': CHALLENGE,
      })
    : new HttpError('unauthenticated', verified.message, {
        'www-authenticate': `${CHALLENGE}, error="invalid_token"`,
      });
}

/** Returns the other apps of the deployment that the caller may read: by its token, or by their own `access`. */
export async function listVisibleApps(context: RouteContext, deps: HttpDeps) {
  const tokenApps = (context.get('scopes').has('read') && context.get('tokenApps')) || [];
  const visible = (deps.getOtherApps?.() ?? []).map(async ({ name, path, identify }) => {
    const mount = parseMount(path) ?? AT_ROOT;
    const link = { name, path: mount.dashboard };
    if (namesApp(tokenApps, name)) return [link];
    // The other app's `access` may need its database, whose outage must not close this dashboard.
    const asked = await waitAtMost(deps.timer, OTHER_ACCESS_MS, async () => {
      const visitor = await identify?.(toAppRequest(context, mount));
      return visitor && authoriseVisitor(context, deps, visitor, ['read']);
    });
    return asked.kind === 'value' && asked.value ? [link] : [];
  });
  return (await Promise.all(visible)).flat();
}

const OTHER_ACCESS_MS = 1000;

/** The request as the app knows it, with the address below its own path, and without the body. */
function toAppRequest(context: RouteContext, mount = context.env.mount): Request {
  const url = callerUrl(context);
  url.pathname = toAddress(url.pathname, mount);
  return new Request(url, { method: context.req.method, headers: context.req.raw.headers });
}

function authoriseVisitor(
  context: RouteContext,
  { log }: HttpDeps,
  visitor: Visitor,
  oneOf: readonly RouteScope[] | undefined,
): Caller {
  const problem = findVisitorProblem(visitor);
  if (problem !== undefined) {
    log.error('access_invalid', { problem });
    throw new LeaseholdError('forbidden', `The app's "access" must return ${problem}.`);
  }
  const { name, queues = 'all' } = visitor;
  const scopes = effectiveScopes(visitor.scopes === 'everything' ? SCOPES : visitor.scopes);
  if (oneOf !== undefined && !oneOf.some((scope) => scopes.has(scope))) {
    throw new LeaseholdError(
      'forbidden',
      `This action requires the scope "${oneOf.join('" or "')}".`,
    );
  }
  // A browser adds the cookie of the app by itself, and says where the request comes from. Programs do neither.
  const fromBrowser = context.req.header('sec-fetch-site') ?? context.req.header('origin');
  if (fromBrowser !== undefined) requireOwnPage(context);
  return {
    actor: name,
    queues: queues === 'all' ? undefined : new Set(queues),
    scopes,
    expiresAtMs: undefined,
  };
}

/** Types don't protect here: `RIGHTS[user.role]` compiles, and so does the app's own user. No mistake may grant a right. */
function findVisitorProblem(visitor: object): string | undefined {
  const { name, scopes, queues, ...others } = visitor as Readonly<Record<string, unknown>>;
  if (typeof name !== 'string' || !isValidName(name, MAX_OWNER_CHARS)) {
    return `"name": a string of 1 to ${MAX_OWNER_CHARS} characters`;
  }
  if (scopes !== 'everything' && !isListOf(scopes, (scope) => SCOPES.includes(scope as Scope))) {
    return `"scopes": 'everything', or a list of ${SCOPES.join(', ')}`;
  }
  if ('queues' in visitor && queues !== 'all' && !isListOf(queues, (q) => typeof q === 'string')) {
    return `"queues": 'all', or a list of names`;
  }
  if (queues === undefined && scopes !== 'everything' && needsQueues(scopes as string[])) {
    return `"queues" along with the scope "enqueue" or "work": 'all', or a list of names`;
  }
  // A misspelt `queues` would mean all queues.
  return Object.keys(others).length > 0 ? 'only "name", "scopes" and "queues"' : undefined;
}

function isListOf(value: unknown, isItem: (item: unknown) => boolean): boolean {
  return Array.isArray(value) && value.every(isItem);
}

const PLAIN_NAME = 'leasehold_session';

/**
 * The cookie that holds the session. The prefix `__Host-` binds it to this host, so no other host of the domain
 * can set it. Browsers allow it only for the path `/`. They reject both prefixes over plain http.
 *
 * A browser says in `Origin` whether the page that signs in or out came over https. So this is correct behind every proxy.
 */
export function sessionCookie(context: RouteContext) {
  const secure = usesHttps(context) || context.req.header('origin')?.startsWith('https:') === true;
  const path = getCookiePath(context);
  return { name: secure ? secureName(path) : PLAIN_NAME, path, secure };
}

function readSessionToken(context: RouteContext): string | undefined {
  const secure = getCookie(context, secureName(getCookiePath(context)));
  // Over https, the plain cookie does not count: another site of the same domain could have set it.
  const token = secure ?? (usesHttps(context) ? undefined : getCookie(context, PLAIN_NAME));
  return token === '' ? undefined : token;
}

/**
 * Empty in an app: the browser then takes the folder of the sign-in page, which is correct behind every proxy. Apps on the same
 * host have different paths, so they do not see each other's sessions.
 */
function getCookiePath({ env }: RouteContext): string {
  return env.mount?.api ? '' : '/';
}

function usesHttps(context: RouteContext): boolean {
  return callerUrl(context).protocol === 'https:';
}

function secureName(path: string): string {
  return path === '/' ? '__Host-leasehold' : '__Secure-leasehold';
}

const SAFE_METHODS = new Set(['GET', 'HEAD', 'OPTIONS']);

/**
 * Rejects cross-origin browser requests (CSRF). Use it when the browser adds the credential by itself. A read is rejected
 * only if the browser says that another site sent it, because that site could time a search.
 *
 * @throws {LeaseholdError} `csrf_rejected`
 */
function requireOwnPage(context: RouteContext): void {
  const isForeign = context.req.header('sec-fetch-site')?.endsWith('-site') === true;
  if (isForeign || !SAFE_METHODS.has(context.req.method)) requireSameOrigin(context);
}

/**
 * Checks that a page of this origin sent the request. Browsers say so in `Sec-Fetch-Site`, old ones only in `Origin`. A
 * request with neither is rejected.
 *
 * @throws {LeaseholdError} `csrf_rejected`
 */
export function requireSameOrigin(context: RouteContext): void {
  const site = context.req.header('sec-fetch-site');
  const origin = context.req.header('origin');
  const { origin: own, host } = new URL(context.req.url);
  // The second address is ours behind a proxy that ends TLS.
  const same =
    site === undefined ? origin === own || origin === `https://${host}` : site === 'same-origin';
  if (same) return;
  // Over plain http, browsers send only `Origin`. `X-Forwarded-Host` does not count: with CORS, a foreign page could send it.
  const remedy =
    site === undefined ? ' Behind a proxy, use https, or forward the Host header.' : '';
  const message = `The request did not come from a page on this origin.${remedy}`;
  throw new LeaseholdError('csrf_rejected', message);
}

/**
 * Returns the URL of the request as the caller sees it. Behind a proxy that ends TLS, the request's own URL says `http:`.
 *
 * Use it for links and cookies, not to protect anything: any caller can send the header.
 */
export function callerUrl({ req }: RouteContext): URL {
  const url = new URL(req.url);
  if (req.header('x-forwarded-proto')?.startsWith('https') === true) url.protocol = 'https:';
  return url;
}
