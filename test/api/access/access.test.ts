import { describe, expect, test } from 'vitest';

import { OPERATIONS } from '../../../shared/api/operations.ts';
import type { Route } from '../../../functions/http/route.ts';
import { MAX_OWNER_CHARS } from '../../../shared/lib/limits.ts';
import { SCOPES } from '../../../shared/lib/names.ts';
import { webClock } from '../../../shared/lib/web-ports.ts';
import { ALL_ROUTES, useApp, LEASEHOLD_AUTH_SECRET, signToken } from '../../support/app.ts';
import type { Answer } from '../../support/app.ts';

const app = await useApp();

const ID = '01900000-0000-7000-8000-000000000001';
const CLOSED = ALL_ROUTES.filter(({ access }) => access !== 'public').map((route) => ({
  method: route.method,
  path: route.path.replace(':id', ID).replaceAll(/:[a-z]+/g, 'x'),
  scopes: route.access === 'any_token' ? [] : [route.access].flat(),
}));

function withToken(token: string): Promise<Answer> {
  return app.call('GET', `/v1/jobs/${ID}`, {
    scope: null,
    headers: { authorization: `Bearer ${token}` },
  });
}

describe('S2.8 callers need a valid token', () => {
  test("of the API's calls, only health needs no token, and watch has one of its own", () => {
    const open = OPERATIONS.filter(({ access }) => access === 'public');
    expect(open.map(({ path }) => path)).toEqual(['/v1/watch', '/v1/health']);
  });

  test.each(CLOSED)('$method $path is 401 without a token', async ({ method, path }) => {
    const before = app.http.endpoint.requests;
    const { status, headers, body } = await app.call(method, path, { scope: null });
    expect(status).toBe(401);
    expect(headers.get('www-authenticate')).toBe('Bearer realm="leasehold"');
    expect(body).toMatchObject({
      code: 'unauthenticated',
      type: 'urn:leasehold:problem:unauthenticated',
    });
    expect(app.http.endpoint.requests).toBe(before);
  });

  test.each(CLOSED.filter(({ scopes }) => scopes.length > 0))(
    '$method $path is 403 without one of $scopes',
    async ({ method, path, scopes }) => {
      const [scope] = scopes;
      const enough = scope === 'read' ? ['read', 'operate'] : scopes;
      const others = [...SCOPES.filter((name) => !enough.includes(name)), 'readx'].join(' ');
      const { status, headers, body } = await app.call(method, path, { scope: others });
      expect(status).toBe(403);
      expect(body['detail']).toContain(`"${scope}"`);
      expect(headers.get('www-authenticate')).toContain(`scope="${scope}"`);
    },
  );

  test.each([
    [
      'an expired token',
      () => signToken('read', { expiresAt: Math.floor(webClock.now() / 1000) - 60 }),
    ],
    ['another secret', () => signToken('read', { secret: 'x'.repeat(32) })],
    ['a subject that cannot be an actor', () => signToken('read', { subject: 'a\u0000b' })],
    ['an empty subject', () => signToken('read', { subject: '' })],
    ['alg none', () => unsigned({ sub: 'a', scope: 'read', exp: 9_999_999_999 })],
    ['no token at all', () => 'nonsense'],
  ])('%s is 401', async (_name, make) => {
    const { status, headers } = await withToken(await make());
    expect(status).toBe(401);
    expect(headers.get('www-authenticate')).toContain('error="invalid_token"');
  });

  test('a subject can be as long as the name of an actor, not longer', async () => {
    const longest = await signToken('read', { subject: 'a'.repeat(MAX_OWNER_CHARS) });
    expect((await withToken(longest)).status).toBe(404); // let in, and no job has the id
    const longer = await signToken('read', { subject: 'a'.repeat(MAX_OWNER_CHARS + 1) });
    expect((await withToken(longer)).status).toBe(401);
  });

  test('a token that never expires is 401', async () => {
    const { SignJWT } = await import('jose');
    const endless = await new SignJWT({ aud: 'leasehold', scope: 'read' })
      .setProtectedHeader({ alg: 'HS256' })
      .setSubject('a')
      .sign(new TextEncoder().encode(LEASEHOLD_AUTH_SECRET));
    expect((await withToken(endless)).status).toBe(401);
  });
});

function unsigned(claims: object): string {
  const part = (value: object): string => Buffer.from(JSON.stringify(value)).toString('base64url');
  return `${part({ alg: 'none' })}.${part(claims)}.`;
}

test('a route without an access rule refuses every request', async () => {
  let entered = false;
  const open = {
    method: 'GET',
    path: '/v1/forgotten',
    database: false,
    handle: () => {
      entered = true;
      return new Response('secret');
    },
  } as unknown as Route;
  const request = await app.request('GET', '/v1/forgotten');
  const answer = await app.callApp({ routes: [open] }, request);
  expect(answer.status).toBe(403);
  expect(entered).toBe(false);
  expect(app.log.events).toContain('route_without_access');
});

test.each([
  ['/v1/work', 'work', 200],
  ['/v1/wake', 'enqueue', 202],
])('POST %s needs only the scope %s', async (path, scope, status) => {
  const body = path === '/v1/work' ? { queue: 'nobody-serves-this' } : {};
  expect((await app.call('POST', path, { scope, body })).status).toBe(status);
});
