/** Under `leasehold dev`, a secret lets the developer in. Dev servers are often open to the whole network. */
import { afterEach, expect, test, vi } from 'vitest';

import { leasehold } from '../../../functions/package/node.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const db = await useDatabase();
const TOKEN = 'a-token-of-leasehold-dev-with-43-characters';
const BEARER = { headers: { authorization: `Bearer ${TOKEN}` } };
afterEach(() => vi.unstubAllEnvs());

function send(path: string, init: RequestInit = {}, variables: Record<string, string> = {}) {
  const all = {
    DATABASE_URL: db.pgUrl,
    LEASEHOLD_DEV: '1',
    LEASEHOLD_DEV_TOKEN: TOKEN,
    ...variables,
  };
  for (const [name, value] of Object.entries(all)) vi.stubEnv(name, value);
  const jobs = leasehold({ jobs: [], database: db.pool, logger: new RecordingLog() });
  return jobs.fetch(new Request(`http://localhost:3000/leasehold${path}`, init));
}

test.each<Record<string, string>>([
  {},
  { host: 'localhost:3000', 'x-forwarded-for': '127.0.0.1' },
  { authorization: `Bearer ${TOKEN.slice(0, -1)}x` },
  { cookie: 'leasehold_session=1' },
])('a request without the token is rejected, though it looks local: %j', async (headers) => {
  expect((await send('/v1/me', { headers })).status).toBe(401);
});

test('a program sends the token as a bearer token', async () => {
  expect(await (await send('/v1/me', BEARER)).json()).toMatchObject({ actor: 'developer' });
});

test('the link sets a cookie, which pages of other sites cannot use', async () => {
  const link = await send(`/sign-in?token=${TOKEN}`);
  expect([link.status, link.headers.get('location')]).toEqual([303, './']);
  const [cookie = ''] = link.headers.get('set-cookie')?.split(';') ?? [];
  expect((await send('/session', { headers: { cookie } })).status).toBe(200);
  const foreign = { method: 'POST', headers: { cookie, origin: 'https://evil.example' } };
  expect((await send('/v1/queues/q/pause', foreign)).status).toBe(403);
});

test('a wrong link shows where the right one is, and not the token', async () => {
  const page = await send('/sign-in?token=old');
  expect(page.headers.has('set-cookie')).toBe(false);
  const text = await page.text();
  expect(text).toContain('leasehold dev');
  expect(text).not.toContain(TOKEN);
});

test.each<Record<string, string>>([
  { LEASEHOLD_DEV: '' },
  { NODE_ENV: 'production' },
  { DATABASE_URL: 'postgres://app:secret@db.example.com/app' },
])('the token opens nothing with %j', async (variables) => {
  expect((await send('/v1/me', BEARER, variables)).status).toBe(401);
});
