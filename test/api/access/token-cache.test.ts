import { afterEach, expect, test, vi } from 'vitest';

import { MAX_CACHED_TOKENS, verifyToken } from '../../../functions/http/tokens.ts';
import { localToken } from '../../../infra/dev/secrets.ts';
import { parseConfig } from '../../../shared/lib/config.ts';
import { NODE_PORTS } from '../../support/node-ports.ts';
import { ManualClock } from '../../support/manual-clock.ts';

const SECRET = 'the first secret, with at least 32 bytes';
const tokenOf = (subject: string) => localToken(SECRET, { subject, scopes: ['read'], days: 1 });
const depsWith = (secret: string) => ({
  ...NODE_PORTS,
  sql: { query: () => Promise.reject(new Error('A token for all apps needs no query.')) },
  schema: { verified: false },
  clock: new ManualClock(Date.now()),
  config: parseConfig({ LEASEHOLD_AUTH_SECRET: secret }),
});
afterEach(() => vi.restoreAllMocks());

test('the signature of a token is checked once, until too many other tokens have come', async () => {
  const deps = depsWith(SECRET);
  const token = await tokenOf('first');
  const verify = vi.spyOn(crypto.subtle, 'verify');
  const first = await verifyToken(token, deps);
  for (let kept = 1; kept <= MAX_CACHED_TOKENS; kept += 1) {
    expect(await verifyToken(token, deps)).toEqual(first);
    expect(verify).toHaveBeenCalledTimes(kept);
    await verifyToken(await tokenOf(`other-${kept}`), deps);
  }
  await verifyToken(token, deps);
  expect(verify).toHaveBeenCalledTimes(MAX_CACHED_TOKENS + 2);
});

test('an accepted token is rejected under another secret, and after it has expired', async () => {
  const deps = depsWith(SECRET);
  const token = await tokenOf('first');
  expect(await verifyToken(token, deps)).toMatchObject({ ok: true });
  expect(await verifyToken(token, depsWith(`not ${SECRET}`))).toMatchObject({ ok: false });
  deps.clock.jump(25 * 3_600_000);
  expect(await verifyToken(token, deps)).toEqual({ ok: false, message: 'The token has expired.' });
});
