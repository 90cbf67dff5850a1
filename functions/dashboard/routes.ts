/** The dashboard's server routes: one HTML page, its script and stylesheet, and the session. The browser code is in client/. */
import { html } from 'hono/html';

import { placeOf } from '../../shared/lib/dashboard-pages.ts';
import { LeaseholdError } from '../../shared/lib/errors.ts';
import { listVisibleApps } from '../http/auth.ts';
import { AT_ROOT } from '../http/mount.ts';
import type { HttpDeps, Route, RouteContext } from '../http/route.ts';
import { DASHBOARD_FILES } from './built-files.ts';
import { dashboardPage, countPathParts, toAssetAddress } from './page.ts';
import { scheduleRuns } from './schedule-runs.ts';
import { signIn, signInPage, signOut } from './sign-in.ts';
import { sendSignal, signalPage } from './signal-url.ts';

/**
 * Serves the dashboard's HTML page. The page has to be public, because browsers don't send the session cookie when following a
 * link from another site. This is safe because the page contains no data. Its own API requests do include the cookie.
 */
const dashboardHome: Route = {
  method: 'GET',
  path: '/dashboard',
  access: 'public',
  database: false,
  handle: shell,
};

/** Serves the same page for every dashboard path. The client does the routing, and shows "Not found" for unknown paths. */
const dashboardPath: Route = { ...dashboardHome, path: '/dashboard/*' };

function shell(context: RouteContext, { mount = AT_ROOT }: HttpDeps): Response | Promise<Response> {
  const depth = countPathParts(context);
  const asset = context.req.query('asset');
  if (depth === 0 && asset !== undefined) return serveAsset(context, asset);
  // Fix our sign-in and sign-out redirects if the app uses React Router. It resolves a relative `Location` header itself, as if
  // the requested path were a directory. So a redirect from `/sign-in` to `./jobs` lands on `/sign-in/jobs`. We redirect again
  // with an absolute path, which React Router leaves unchanged.
  const { pathname, search } = new URL(context.req.url);
  const meant = /^\/dashboard\/sign-(?:in|out)(\/.*)/.exec(pathname)?.[1];
  if (meant !== undefined) return context.redirect(mount.dashboard + meant + search, 303);
  // Serve the page with status 404 if the path is unknown. Otherwise, a scheduler that calls the wrong URL would appear to
  // succeed.
  const status =
    placeOf(context.req.path.slice('/dashboard'.length)).page === 'unknown' ? 404 : 200;
  const script = toAssetAddress(context, 'dashboard.js');
  const page = {
    title: 'Leasehold',
    head: html`<script type="module" src="${script}"></script>`,
    // Pass the paths as data attributes, because the Content Security Policy blocks inline scripts. The client replaces the
    // fallback text when it starts.
    body: html`<div
      id="dashboard"
      data-dashboard="${mount.dashboard}"
      data-api="${mount.api}"
      data-depth="${depth}"
    >
      <div class="door not-started">
        <p>
          <strong>The dashboard's script did not start.</strong> The browser's console says which of
          these is the cause:
        </p>
        <ul>
          <li>
            It was not served as JavaScript. <a href="${script}">Open the script</a>: if you see
            something else, a proxy or another route in the app is intercepting the request.
          </li>
          <li>
            The app adds a Content-Security-Policy that blocks it. Omit that header for this path,
            because the dashboard sets its own.
          </li>
          <li>
            JavaScript is off, or the browser is older than Chrome 123, Firefox 125 or Safari 17.5.
          </li>
        </ul>
      </div>
    </div>`,
  };
  return dashboardPage(context, page, status);
}

/**
 * Serves the dashboard's script and stylesheet. Browsers cache them, but revalidate on every load. Compression is left to the
 * platform.
 */
const dashboardAsset: Route = {
  method: 'GET',
  path: '/dashboard/assets/:name',
  access: 'public',
  database: false,
  handle: (context) => serveAsset(context, context.req.param('name') ?? ''),
};

function serveAsset(context: RouteContext, name: string): Response {
  const file = Object.hasOwn(DASHBOARD_FILES, name) ? DASHBOARD_FILES[name] : undefined;
  if (file === undefined) {
    throw new LeaseholdError('not_found', 'The dashboard has no file with this name.');
  }
  const headers = { etag: file.etag, 'cache-control': 'no-cache' };
  if (isAmong(file.etag, context.req.header('if-none-match'))) {
    return new Response(null, { status: 304, headers });
  }
  return new Response(file.text, { headers: { ...headers, 'content-type': file.type } });
}

/**
 * Whether an `If-None-Match` header includes the ETag. Ignores the weak prefix (`W/`), because platforms add it when they
 * compress a file, even though the content is the same.
 */
function isAmong(etag: string, list = ''): boolean {
  return list.split(',').some((tag) => tag.trim().replace(/^W\//, '') === etag);
}

/** Tells the client who is signed in. Responds with 401 if there is no session. */
const readSession: Route = {
  method: 'GET',
  path: '/dashboard/session',
  access: 'any_token',
  database: false,
  handle: async (context, deps) => {
    const others = await listVisibleApps(context, deps);
    const queues = context.get('queues');
    const expiresAtMs = context.get('expiresAtMs');
    return context.json({
      app: deps.config.appName,
      other_apps: others.length > 0 ? others : undefined,
      actor: context.get('actor'),
      scopes: [...context.get('scopes')],
      queues: queues === undefined ? null : [...queues],
      schema: deps.sql.schema,
      expires_at: expiresAtMs === undefined ? null : new Date(expiresAtMs).toISOString(),
    });
  },
};

/** The routes that the dashboard needs in addition to the API. Specific paths must come before the wildcard route. */
export const DASHBOARD_ROUTES: readonly Route[] = [
  dashboardAsset,
  readSession,
  scheduleRuns,
  signInPage,
  signIn,
  signOut,
  signalPage,
  sendSignal,
  dashboardHome,
  dashboardPath,
];
