import type { Mount } from '../../http/mount.ts';

/** The session, as `GET /dashboard/session` returns it. */
export interface Session {
  /** The name of this app, if it has one. */
  readonly app?: string;
  /** The other apps of the deployment that this person may see, with the paths of their dashboards. */
  readonly other_apps?: readonly { readonly name: string; readonly path: string }[];
  readonly actor: string;
  readonly scopes: readonly string[];
  /** The only queues that this person may see. Null: all. */
  readonly queues: readonly string[] | null;
  /** When the session ends. Null: the app around the dashboard has signed the person in. */
  readonly expires_at: string | null;
  /** The app's option `schema`, for samples of SQL. */
  readonly schema?: string;
}

/**
 * Returns the session of this browser. Without one, it opens the sign-in page and never resolves.
 *
 * @throws with a message for the person, if the call fails or something other than Leasehold responds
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

/** Opens the sign-in page, which leads back to the current address. */
export function goToSignIn({ dashboard }: Mount): void {
  const here = `.${location.pathname.slice(dashboard.length) || '/'}${location.search}`;
  location.assign(`${dashboard}/sign-in?next=${encodeURIComponent(here)}`);
}

/** Ends the session, and opens the sign-in page. Throws if the server does not answer. */
export async function signOut({ dashboard }: Mount): Promise<void> {
  const { ok } = await fetch(`${dashboard}/sign-out`, { method: 'POST' });
  if (!ok) throw new Error('Could not end the session.');
  location.assign(`${dashboard}/sign-in`);
}

// Where the browser finds the dashboard and the API. Behind a proxy, that is not where the app serves them.

export interface PublicMount extends Mount {
  /** Path of the first page. A proxy's rule for `/ops/queue/*` may not cover `/ops/queue`, so there it ends with a slash. */
  readonly home: string;
  /** Path of the dashboard as the app knows it. */
  readonly own?: string | undefined;
}

/** @param page the attributes that the server wrote: its own mount, and the number of path parts below the dashboard */
export function findMount({ dashboard: own, api, depth }: DOMStringMap): PublicMount {
  const parts = location.pathname.split('/').filter(Boolean);
  const pathWithout = (count: number): string =>
    ['', ...parts.slice(0, Math.max(0, parts.length - count))].join('/');
  const dashboard = pathWithout(Number(depth));
  // In a service of its own, the API is beside the dashboard.
  return {
    dashboard,
    own,
    api: own === api ? dashboard : pathWithout(Number(depth) + 1),
    home: dashboard === own ? dashboard : `${dashboard}/`,
  };
}

/** Returns the address of a place; see `router.ts`. */
export function toHref({ dashboard, home }: PublicMount, path: string): string {
  return (path.startsWith('/') ? dashboard : home) + path;
}

/** Returns the address of another app's dashboard. It leads there from this one, so that a proxy's prefix stays. */
export function toAppHref({ dashboard, own = dashboard }: PublicMount, path: string): string {
  const [from, to] = [own.split('/'), path.split('/')];
  while (from.length > 0 && from[0] === to[0]) for (const parts of [from, to]) parts.shift();
  return [...dashboard.split('/').slice(0, -from.length || undefined), ...to].join('/');
}
