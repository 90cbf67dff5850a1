import type { Mount } from '../../http/mount.ts';
import { browserStorage, newUuid } from './browser-ports.ts';
import { closeDrafts, deleteDrafts, openDrafts } from './drafts.ts';

/** The session returned by `GET /dashboard/session`. */
export interface Session {
  /** The name of this app, if it has one. */
  readonly app?: string;
  /** The other apps in this deployment that the user can access, with their dashboard paths. */
  readonly other_apps?: readonly { readonly name: string; readonly path: string }[];
  readonly actor: string;
  readonly scopes: readonly string[];
  /** The queues that the user is restricted to, or null if they can see all queues. */
  readonly queues: readonly string[] | null;
  /** When the session expires, or null if the user was signed in by the app that hosts the dashboard. */
  readonly expires_at: string | null;
  /** The app's `schema` option, which is used in SQL snippets. */
  readonly schema?: string;
}

/** `left` means that the user's data is gone from this tab, and that another page is loading. */
let tab: 'open' | 'signing_out' | 'left' = 'open';

/**
 * Fetches the current session. If the user isn't signed in, it redirects to the sign-in page and never resolves.
 *
 * @throws an error with a user-facing message if the request fails or the response doesn't come from Leasehold
 */
export async function readSession(mount: Mount): Promise<Session> {
  const path = `${mount.dashboard}/session`;
  const response = await fetch(path).catch((cause: unknown) => {
    throw new Error(
      `${path} cannot be reached. The server is down, or a proxy or the app's Content-Security-Policy is blocking the request.`,
      { cause },
    );
  });
  const body = (await response.json().catch(() => null)) as
    (Session & { readonly code?: string; readonly detail?: string }) | null;
  if (response.ok && Array.isArray(body?.scopes)) return body;
  if (body?.code === 'unauthenticated') {
    goToSignIn(mount);
    return new Promise(() => undefined);
  }
  const why =
    body?.detail ??
    'The response did not come from Leasehold. A proxy or another route in the app intercepted the request.';
  throw new Error(`${path} responded with status ${response.status}. ${why}`);
}

/** Redirects to the sign-in page, which sends the user back to the current URL afterward. */
export function goToSignIn(mount: Mount): void {
  const { dashboard } = mount;
  // Leaving now would interrupt the sign-out before it has cleared the tabs.
  if (tab === 'signing_out') return;
  const here = `.${location.pathname.slice(dashboard.length) || '/'}${location.search}`;
  // Signing out removes the name, so if it is still there, the session has ended by itself.
  const notice =
    tab === 'open' && browserStorage.read(getActorName(mount)) ? '&notice=expired' : '';
  location.assign(`${dashboard}/sign-in?next=${encodeURIComponent(here)}${notice}`);
}

// All tabs share the cookie, but don't learn when it changes. So they tell each other through two entries in `localStorage`:
// who signed in last, and a random id of the last sign-out. Unlike a message, these also reach a tab that was frozen or closed.
const getActorName = ({ api }: Mount): string => JSON.stringify(['actor', api]);
const getSignOutName = ({ api }: Mount): string => JSON.stringify(['sign_out', api]);

/** Keeps this tab from outliving its session: it follows when the user signs out, or someone else signs in, in any tab. */
export function followSession(mount: Mount, session: Session): void {
  const name = getSignOutName(mount);
  const last = browserStorage.read(name);
  openDrafts(mount.api, session.actor);
  const check = (): void => {
    if (tab !== 'open') return;
    if ([last, ''].includes(browserStorage.read(name)))
      return void requireSameUser(mount, session).catch(() => undefined);
    leave(mount, browserStorage.read(getActorName(mount)));
    goToSignIn(mount);
  };
  browserStorage.write(getActorName(mount), session.actor);
  for (const entry of [name, getActorName(mount)]) browserStorage.watch(entry, check);
  // An app that signs its users in by itself changes the cookie without telling us.
  addEventListener('focus', check);
  addEventListener('pageshow', ({ persisted }) => {
    if (persisted && tab === 'left') location.reload();
    else if (persisted) check();
  });
}

/**
 * Resolves if the cookie still belongs to the user whom this tab shows. Otherwise it reloads the tab without that user's data, and
 * never resolves.
 *
 * @throws if the session can't be read
 */
export async function requireSameUser(mount: Mount, { actor }: Session): Promise<void> {
  const now = (await readSession(mount)).actor;
  if (now === actor) return;
  leave(mount, now);
  location.reload();
  await new Promise(() => undefined);
}

/**
 * Ends the session in all tabs, and redirects to the sign-in page. Throws if the request fails.
 *
 * @param release gives back the user's jobs, which is only possible while the session lasts. Resolves to false if that failed
 */
export async function signOut(mount: Mount, release: () => Promise<boolean>): Promise<void> {
  if (tab !== 'open') return;
  tab = 'signing_out';
  const isReleased = await release();
  // Tell the other tabs first. Without the cookie, a 401 could send them away before they have cleared their storage.
  const before = browserStorage.read(getSignOutName(mount));
  browserStorage.write(getSignOutName(mount), newUuid());
  const response = await fetch(`${mount.dashboard}/sign-out`, { method: 'POST' }).catch(() => null);
  if (!response?.ok) {
    // The session may have ended anyway, and then nobody would delete the drafts. But if the
    // releases failed too, we are offline, and keep the record of the leases to end them later.
    deleteDrafts(mount.api, ...(isReleased ? [] : ['taken']));
    browserStorage.write(getSignOutName(mount), before);
    tab = 'open';
    throw new Error('Could not end the session.');
  }
  browserStorage.write(getActorName(mount), '');
  leave(mount, '');
  // The server's redirect has a notice if it couldn't record the sign-out.
  const notice = new URL(response.url).search || (isReleased ? '' : '?notice=unreleased');
  location.assign(`${mount.dashboard}/sign-in${notice}`);
}

/**
 * Removes the user's data, because a taken job's payload must not stay behind for the next person.
 *
 * @param actor who is signed in now, if anyone
 */
function leave({ api }: Mount, actor: string): void {
  tab = 'left';
  document.getElementById('dashboard')?.remove();
  closeDrafts(api, actor);
}

// The dashboard and API paths as the browser sees them. Behind a proxy, they can differ from the paths that the app serves.

export interface PublicMount extends Mount {
  /**
   * The home page's path. Behind a proxy it has a trailing slash, because a proxy that forwards `/ops/queue/*` may not forward
   * `/ops/queue`.
   */
  readonly home: string;
  /** The dashboard's path as the app sees it. */
  readonly own?: string | undefined;
}

/**
 * Works out the dashboard and API paths as the browser sees them, from the page's data attributes. `dashboard` and `api` are the
 * paths as the server sees them. `depth` is how many segments of the current path come after the dashboard's root.
 */
export function findMount({ dashboard: own, api, depth }: DOMStringMap): PublicMount {
  const parts = location.pathname.split('/').filter(Boolean);
  const pathWithout = (count: number): string =>
    ['', ...parts.slice(0, Math.max(0, parts.length - count))].join('/');
  const dashboard = pathWithout(Number(depth));
  // When Leasehold runs as a standalone service, the API's base path is one level above the dashboard.
  return {
    dashboard,
    own,
    api: own === api ? dashboard : pathWithout(Number(depth) + 1),
    home: dashboard === own ? dashboard : `${dashboard}/`,
  };
}

/** Converts a path within the dashboard to an `href`. See `router.ts`. */
export function toHref({ dashboard, home }: PublicMount, path: string): string {
  return (path.startsWith('/') ? dashboard : home) + path;
}

/** Returns the `href` for another app's dashboard. It is resolved relative to this dashboard, to preserve any proxy prefix. */
export function toAppHref({ dashboard, own = dashboard }: PublicMount, path: string): string {
  const [from, to] = [own.split('/'), path.split('/')];
  while (from.length > 0 && from[0] === to[0]) for (const parts of [from, to]) parts.shift();
  return [...dashboard.split('/').slice(0, -from.length || undefined), ...to].join('/');
}
