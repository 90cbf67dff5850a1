/** The server side of the board: one HTML page, its script and style, and the session. The script is in client/. */
import { html } from 'hono/html';

import { LeaseholdError } from '../../shared/lib/errors.ts';
import { toAddress, AT_ROOT } from '../http/mount.ts';
import type { HttpDeps, Route, RouteContext } from '../http/route.ts';
import { BOARD_FILES } from './built-files.ts';
import { boardPage } from './page.ts';
import { signIn, signInPage, signOut } from './sign-in.ts';

/**
 * The HTML page of the board. It contains no data, so it is public. It must be, because browsers send no session cookie with
 * links from other sites. The page's own requests do send it.
 */
const boardHome: Route = {
  method: 'GET',
  path: '/board',
  access: { kind: 'public' },
  database: false,
  handle: shell,
};

/** Serves the same page for every path of the board. The script reads the path, and explains one that it doesn't know. */
const boardPath: Route = { ...boardHome, path: '/board/*' };

/** The paths that `client/router.ts` knows. */
export const PAGE_PATH =
  /^\/board(?:\/(?:errors|jobs|needs-a-person|schedules|outbox|history|new-job|(?:jobs|queues)\/[^/]+))?\/*$/;

function shell(context: RouteContext, { mount = AT_ROOT }: HttpDeps): Response | Promise<Response> {
  // A scheduler that calls a wrong path must not look healthy.
  const status = PAGE_PATH.test(context.req.path) ? 200 : 404;
  const script = toAddress('/board/assets/board.js', mount);
  const page = {
    title: 'Leasehold',
    head: html`<script type="module" src="${script}"></script>`,
    // The script builds all addresses from these two. The page's policy allows no inline script that could pass them.
    body: html`<div id="board" data-board="${mount.board}" data-api="${mount.api}"></div>
      <noscript><p>The board needs JavaScript.</p></noscript>`,
  };
  return boardPage(context, page, status);
}

/**
 * Serves script and style of the board. Browsers cache them, and check for a new version each time. Compression is left to the
 * platform.
 */
const boardAsset: Route = {
  method: 'GET',
  path: '/board/assets/:name',
  access: { kind: 'public' },
  database: false,
  handle: (context) => {
    const name = context.req.param('name') ?? '';
    const file = Object.hasOwn(BOARD_FILES, name) ? BOARD_FILES[name] : undefined;
    if (file === undefined) {
      throw new LeaseholdError('not_found', 'The board has no file with this name.');
    }
    const headers = { etag: file.etag, 'cache-control': 'no-cache' };
    if (isAmong(file.etag, context.req.header('if-none-match'))) {
      return new Response(null, { status: 304, headers });
    }
    return new Response(file.text, { headers: { ...headers, 'content-type': file.type } });
  },
};

/** A platform that compresses the file marks its tag as weak (`W/`). The content is still the same. */
function isAmong(etag: string, list = ''): boolean {
  return list.split(',').some((tag) => tag.trim().replace(/^W\//, '') === etag);
}

/** Tells the board's pages who is signed in. Without a session, the response is 401. */
const readSession: Route = {
  method: 'GET',
  path: '/board/session',
  access: { kind: 'any_token' },
  database: false,
  handle: (context) => {
    const queues = context.get('queues');
    const expiresAtMs = context.get('expiresAtMs');
    return context.json({
      actor: context.get('actor'),
      scopes: [...context.get('scopes')],
      queues: queues === undefined ? null : [...queues],
      expires_at: expiresAtMs === undefined ? null : new Date(expiresAtMs).toISOString(),
    });
  },
};

/** The board's own routes. Its pages also use the API. Fixed paths come before the pattern. */
export const BOARD_ROUTES: readonly Route[] = [
  boardAsset,
  readSession,
  signInPage,
  signIn,
  signOut,
  boardHome,
  boardPath,
];
