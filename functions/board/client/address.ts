/** Where the browser finds the board and the API. Behind a proxy, that is not where the app serves them. */
import type { Mount } from '../../http/mount.ts';

export interface PublicMount extends Mount {
  /** Path of the first page. A proxy's rule for `/ops/queue/*` may not cover `/ops/queue`, so there it ends with a slash. */
  readonly home: string;
}

/** @param page the attributes that the server wrote: its own mount, and the number of path parts below the board */
export function findMount({ board: own, api, depth }: DOMStringMap): PublicMount {
  const parts = location.pathname.split('/').filter(Boolean);
  const pathWithout = (count: number): string =>
    ['', ...parts.slice(0, Math.max(0, parts.length - count))].join('/');
  const board = pathWithout(Number(depth));
  // In a service of its own, the API is beside the board.
  return {
    board,
    api: own === api ? board : pathWithout(Number(depth) + 1),
    home: board === own ? board : `${board}/`,
  };
}

/** Returns the address of a place; see `router.ts`. */
export function toHref({ board, home }: PublicMount, path: string): string {
  return (path.startsWith('/') ? board : home) + path;
}
