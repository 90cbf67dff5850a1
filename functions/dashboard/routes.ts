/** The server side of the dashboard: one HTML page, its script and style, and the session. The script is in client/. */
import { html } from 'hono/html';

import { placeOf } from '../../shared/lib/dashboard-pages.ts';
import { LeaseholdError } from '../../shared/lib/errors.ts';
import { listVisibleApps } from '../http/auth.ts';
import { AT_ROOT } from '../http/mount.ts';
import type { HttpDeps, Route, RouteContext } from '../http/route.ts';
import { DASHBOARD_FILES } from './built-files.ts';
import { dashboardPage, countPathParts, toAssetAddress } from './page.ts';
import { signIn, signInPage, signOut } from './sign-in.ts';
import { sendSignal, signalPage } from './signal-url.ts';

/**
 * The HTML page of the dashboard. It contains no data, so it is public. It must be, because browsers send no session cookie
 * with links from other sites. The page's own requests do send it.
 */
const dashboardHome: Route = {
  method: 'GET',
  path: '/dashboard',
  access: 'public',
  database: false,
  handle: shell,
};

/** Serves the same page for every path of the dashboard. The script reads the path, and explains one that it doesn't know. */
const dashboardPath: Route = { ...dashboardHome, path: '/dashboard/*' };

function shell(context: RouteContext, { mount = AT_ROOT }: HttpDeps): Response | Promise<Response> {
  const depth = countPathParts(context);
  const asset = context.req.query('asset');
  if (depth === 0 && asset !== undefined) return serveAsset(context, asset);
  // React Router resolves a relative `Location` itself, as if the requested path were a folder. So the redirects of the
  // sign-in and the sign-out arrive below these. Only a whole path gets through it unchanged.
  const { pathname, search } = new URL(context.req.url);
  const meant = /^\/dashboard\/sign-(?:in|out)(\/.*)/.exec(pathname)?.[1];
  if (meant !== undefined) return context.redirect(mount.dashboard + meant + search, 303);
  // A scheduler that calls a wrong path must not look healthy.
  const status =
    placeOf(context.req.path.slice('/dashboard'.length)).page === 'unknown' ? 404 : 200;
  const script = toAssetAddress(context, 'dashboard.js');
  const page = {
    title: 'Leasehold',
    head: html`<script type="module" src="${script}"></script>`,
    // The script finds its addresses from these attributes, and replaces the text. The page's policy allows no inline script.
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
 * Serves script and style of the dashboard. Browsers cache them, and check for a new version each time. Compression is left
 * to the platform.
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

/** A platform that compresses the file marks its tag as weak (`W/`). The content is still the same. */
function isAmong(etag: string, list = ''): boolean {
  return list.split(',').some((tag) => tag.trim().replace(/^W\//, '') === etag);
}

/** Tells the dashboard's pages who is signed in. Without a session, the response is 401. */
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

/** The dashboard's own routes. Its pages also use the API. Fixed paths come before the pattern. */
export const DASHBOARD_ROUTES: readonly Route[] = [
  dashboardAsset,
  readSession,
  signInPage,
  signIn,
  signOut,
  signalPage,
  sendSignal,
  dashboardHome,
  dashboardPath,
];
