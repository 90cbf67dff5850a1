/** Keeps signal URLs working after an app's `path` changes, since they stay valid for up to 90 days. Loaded on first use. */
import { isOwnAppId } from '../../shared/database/app-id.ts';
import { readToken } from '../../shared/output/tokens.ts';
import { parseMount, toAddress } from '../http/mount.ts';
import type { Apps } from './apps.ts';

/**
 * Redirects to the app that signed the token. Returns as soon as one app recognises the token, because the other apps' databases
 * may be down.
 *
 * @returns undefined if no app signed the token
 * @throws if no app recognised the token and at least one app failed to check it, so that the sender retries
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
