import type { Mount } from '../../http/mount.ts';

/** The session, as `GET /board/session` returns it. */
export interface Session {
  readonly actor: string;
  readonly scopes: readonly string[];
  /** The only queues that this person may see. Null: all. */
  readonly queues: readonly string[] | null;
  /** When the session ends. Null: the app around the board has signed the person in. */
  readonly expires_at: string | null;
}

/** Returns the session of this browser. Without one, it opens the sign-in page and never resolves. */
export async function readSession(mount: Mount): Promise<Session> {
  const response = await fetch(`${mount.board}/session`);
  if (response.ok) return (await response.json()) as Session;
  goToSignIn(mount);
  return new Promise(() => undefined);
}

/** Opens the sign-in page, which leads back to the current address. */
export function goToSignIn({ board }: Mount): void {
  const here = `${location.pathname}${location.search}`;
  location.assign(`${board}/sign-in?next=${encodeURIComponent(here)}`);
}

/** Ends the session, and opens the sign-in page. Throws if the server does not answer. */
export async function signOut({ board }: Mount): Promise<void> {
  const { ok } = await fetch(`${board}/sign-out`, { method: 'POST' });
  if (!ok) throw new Error('The session has not ended.');
  location.assign(`${board}/sign-in`);
}
