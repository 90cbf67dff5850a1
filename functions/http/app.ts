/**
 * The HTTP app: the API, the dashboard, and the routes of extensions. It is the same on every platform.
 *
 * A request takes these steps:
 *
 * 1. It gets a request id. A service of its own insists on https.
 * 2. The router finds its route. auth.ts identifies the caller, and checks the route's scopes.
 * 3. A known caller may send a larger body, and counts against the rate limit.
 * 4. If the route uses the database, the version of the schema is checked.
 * 5. idempotency.ts replays the response to an `Idempotency-Key` that it has seen.
 * 6. The route runs. For a call of the API, operations.ts parses the input (body.ts), checks the queue, calls the handler in
 *    shared/api/<subject>.ts, and sends the wake-ups for what has changed. It masks signal URLs and watch tokens in the response.
 * 7. problems.ts turns any error into a problem document. Each response gets the security headers and a line in the log.
 *
 * Routes have fixed paths, `/v1/…` and `/dashboard/…`. If an app serves Leasehold under a path, mount.ts translates.
 */
// `Hono` itself would add two routers to the bundle that we don't use.
import { HonoBase } from 'hono/hono-base';
import { TrieRouter } from 'hono/router/trie-router';

import { checkRate } from '../../shared/api/access.ts';
import { SUBJECTS } from '../../shared/api/subjects.ts';
import { underLease } from '../../shared/database/call-sql.ts';
import { ensureSchema } from '../../shared/database/schema.ts';
import { groupBy } from '../../shared/lib/collections.ts';
import { HttpError, LeaseholdError, nameApp } from '../../shared/lib/errors.ts';
import { isSecureUrl } from '../../shared/lib/http.ts';
import type { Ids } from '../../shared/lib/ports.ts';
import { logWith } from '../../shared/lib/tracing.ts';
import { DASHBOARD_ROUTES } from '../dashboard/routes.ts';
import { authorise } from './auth.ts';
import { OPEN_BODY, TOKEN_BODY } from './body.ts';
import { withIdempotencyKey } from './idempotency.ts';
import { isDashboardRoute } from './mount.ts';
import { toRoutes } from './operations.ts';
import { failureResponse, problemResponse } from './problems.ts';
import type { AppEnv, HttpDeps, Route, RouteContext } from './route.ts';

/** The routes that every deployment has: the API and the dashboard. */
export const ROUTES: readonly Route[] = [
  ...Object.values(SUBJECTS).flatMap(toRoutes),
  ...DASHBOARD_ROUTES,
];

export interface App {
  fetch(request: Request): Promise<Response>;
}

/**
 * Creates the HTTP service for one invocation, on any platform. Requests share only the routes: each request gets its own
 * `deps`.
 *
 * @param routes replaces the product's routes in tests
 * @example const response = await createApp(deps).fetch(new Request('https://any/v1/health'));
 */
export function createApp(deps: HttpDeps, routes: readonly Route[] = ROUTES): App {
  const app = routes === ROUTES ? getProductApp(deps.use) : buildApp(routes);
  return {
    fetch: async (request) => {
      try {
        return await app.fetch(request, deps);
      } catch (thrown) {
        // Hono rethrows values that are not an Error.
        return failureResponse(thrown, getRequestId(undefined, deps.ids), deps.log);
      }
    },
  };
}

/** Built on the first request and then reused: registering the routes takes longer than most requests. */
const PRODUCT_APPS = new WeakMap<HttpDeps['use'], HonoBase<AppEnv>>();

function getProductApp(use: HttpDeps['use']): HonoBase<AppEnv> {
  const cached = PRODUCT_APPS.get(use);
  if (cached !== undefined) return cached;
  const app = buildApp([...ROUTES, ...use.flatMap(({ routes = [] }) => routes)]);
  PRODUCT_APPS.set(use, app);
  return app;
}

function buildApp(routes: readonly Route[]): HonoBase<AppEnv> {
  const app = new HonoBase<AppEnv>({ router: new TrieRouter() });

  app.use(async (context, next) => {
    const { env: deps, req } = context;
    const startedAt = deps.clock.now();
    context.set('requestId', getRequestId(req.header('x-request-id'), deps.ids));
    context.set('startedAt', startedAt);
    context.set('bodyLimit', OPEN_BODY);
    context.set('callApp', async (request) => await app.fetch(request, deps));
    await next();
    // Not `context.header`, which copies the response for each header, and turns its body into a stream.
    const { headers } = context.res;
    headers.set('x-request-id', context.get('requestId'));
    if (!headers.has('cache-control')) headers.set('cache-control', 'no-store');
    headers.set('x-content-type-options', 'nosniff');
    headers.set('cross-origin-resource-policy', 'same-origin');
    if (!headers.has('content-security-policy'))
      headers.set('content-security-policy', "frame-ancestors 'none'");
    // HSTS for one year, and for this host only, because we do not control other hosts of the domain.
    if (deps.mount === undefined && req.url.startsWith('https:'))
      headers.set('strict-transport-security', 'max-age=31536000');
    // A HEAD response has no reader. Cancel the body, or a stream would run to its end.
    if (req.method === 'HEAD') await context.res.body?.cancel();
    deps.log.info('request_served', {
      request_id: context.get('requestId'),
      method: req.method,
      route: context.get('route'),
      actor: context.get('actor'),
      status: context.res.status,
      duration_ms: deps.clock.now() - startedAt,
    });
  });

  app.use(async (context, next) => requireHttps(context) ?? (await next()));

  app.use('/v1/watch', allowWatchOrigins);

  for (const [path, pathRoutes] of groupByPath(routes)) {
    for (const route of pathRoutes) {
      app.on(route.method, path, async (context) => {
        const deps = context.env;
        const log = logWith(deps.log, { request_id: context.get('requestId') });
        const requestDeps: HttpDeps = { ...deps, log };
        context.set('route', path);
        const caller = await authorise(context, requestDeps, route);
        context.set('actor', caller.actor);
        context.set('queues', caller.queues);
        context.set('expiresAtMs', caller.expiresAtMs);
        context.set('scopes', caller.scopes);
        if (route.access !== 'public') {
          const maxBytes = route.largestBody?.() ?? TOKEN_BODY.maxBytes;
          context.set('bodyLimit', { ...TOKEN_BODY, maxBytes });
          await checkRate(deps, { actor: caller.actor, method: route.method, route: path });
        }
        const sql = route.isUnderLease ? underLease(deps.sql) : deps.sql;
        if (route.database) await ensureSchema(sql, deps.schema);
        const response = await withIdempotencyKey(context, { ...requestDeps, sql }, route);
        if (route.database && route.method !== 'GET' && response.ok) deps.feed.changed();
        return response;
      });
    }
    app.all(path, () => {
      const methods = pathRoutes.map(({ method }) => (method === 'GET' ? 'GET, HEAD' : method));
      const allow = methods.join(', ');
      throw new HttpError('method_not_allowed', `This path supports ${allow}.`, { allow });
    });
  }

  app.notFound((context) =>
    problemResponse(
      new LeaseholdError('not_found', 'No route matches this path.'),
      context.get('requestId'),
    ),
  );
  app.onError((thrown, context) =>
    failureResponse(
      nameApp(thrown, context.env.config.appName),
      context.get('requestId'),
      context.env.log,
    ),
  );

  return app;
}

/** Watching a job is the only call that pages of other origins may make (CORS). It takes no cookie. */
async function allowWatchOrigins(context: RouteContext, next: () => Promise<void>): Promise<void> {
  const origin = context.req.header('origin') ?? '';
  const isAllowed = context.env.watchOrigins?.includes(origin) === true;
  if (isAllowed && context.req.method === 'OPTIONS') {
    const headers = {
      'access-control-allow-headers': 'authorization, last-event-id',
      'access-control-max-age': '7200',
    };
    context.res = new Response(null, { status: 204, headers });
  } else await next();
  context.res.headers.set('vary', 'origin');
  if (isAllowed) context.res.headers.set('access-control-allow-origin', origin);
}

/** Puts fixed paths first, because a pattern such as `/v1/jobs/:id` also matches `/v1/jobs/batch`. */
function groupByPath(routes: readonly Route[]): readonly (readonly [string, readonly Route[]])[] {
  const groups = [...groupBy(routes, ({ path }) => path)];
  const isPattern = (path: string) => (path.includes('*') ? 2 : Number(path.includes(':')));
  return groups.toSorted(([one], [other]) => isPattern(one) - isPattern(other));
}

/**
 * Returns the id that finds a request in the log: the caller's `X-Request-Id` if it is short and plain, otherwise a new one.
 * The check matters because the id is written to the log.
 */
function getRequestId(sent: string | undefined, ids: Ids): string {
  return sent !== undefined && /^[A-Za-z0-9._-]{1,64}$/.test(sent) ? sent : ids.uuidv7();
}

/**
 * For a service of its own. An app with Leasehold under a path decides about https itself.
 *
 * Rejects plain http from other machines before anything checks the credential, because others may have read it on the way.
 * A person who opens a page is redirected to https. Programs get an error, so that their authors notice.
 *
 * The protocol comes from the request's URL, which the platform sets. `x-forwarded-proto` is ignored, because any caller can
 * send it.
 *
 * @returns the redirect, or undefined to continue
 * @throws {LeaseholdError} `https_required`
 */
function requireHttps(context: RouteContext): Response | undefined {
  if (context.env.mount !== undefined || context.req.url.startsWith('https:')) return undefined;
  const url = new URL(context.req.url);
  if (isSecureUrl(url)) return undefined;
  if (['GET', 'HEAD'].includes(context.req.method) && isDashboardRoute(url.pathname)) {
    url.protocol = 'https:';
    url.port = '';
    return context.redirect(url.href, 308);
  }
  throw new LeaseholdError(
    'https_required',
    'Use https:// for this address. If you sent a token over http://, replace it, because others may have read it.',
  );
}
