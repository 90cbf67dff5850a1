/** A signal URL is valid for up to 90 days, and its app may get another `path` meanwhile. This file is loaded on first use. */
import { isOwnAppId } from '../../shared/database/app-id.ts';
import { readToken } from '../../shared/output/tokens.ts';
import { parseMount, toAddress } from '../http/mount.ts';
import type { Apps } from './apps.ts';

/**
 * Redirects to the app that has signed the token. It doesn't wait for the other apps, whose databases may be down.
 *
 * @returns undefined if the token belongs to none of them
 * @throws the error of an app that could not tell, so that the sender tries again
 */
export async function redirectOldLink(
  apps: Apps<unknown>,
  token: string,
): Promise<Response | undefined> {
  const notOurs = new Error('The token belongs to another app.');
  const asked = apps.list().map(async ({ path, getDeps }) => {
    const deps = await getDeps?.();
    const claims = deps && (await readToken(deps, 'signal', token));
    if (!claims || !(await isOwnAppId(deps, claims.app, true))) throw notOurs;
    const location = toAddress(`/dashboard/signal/${token}`, parseMount(path));
    return new Response(null, { status: 307, headers: { location } });
  });
  return await Promise.any(asked).catch(({ errors }: AggregateError) => {
    for (const error of errors) if (error !== notOurs) throw error;
    return undefined;
  });
}
