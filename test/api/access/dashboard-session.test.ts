import { describe, expect, onTestFinished, test, vi } from 'vitest';

import { DASHBOARD_ROUTES } from '../../../functions/dashboard/routes.ts';
import { MAX_SESSION_SECONDS, MAX_SESSION_TOKEN_CHARS } from '../../../shared/lib/limits.ts';
import { webClock } from '../../../shared/lib/web-ports.ts';
import { useApp, signToken } from '../../support/app.ts';
import { dashboardCalls, codeOf, ORIGIN, OWN_PAGE } from '../support/dashboard-calls.ts';

const app = await useApp();
const { send, signIn, session } = dashboardCalls(() => app);

describe('the pages of the dashboard', () => {
  test('need no sign-in and no query; only their data needs one', () => {
    const closed = DASHBOARD_ROUTES.filter(({ access }) => access !== 'public');
    expect(closed.map(({ path }) => path)).toEqual([
      '/dashboard/session',
      '/dashboard/schedule-runs',
    ]);
    expect(DASHBOARD_ROUTES.filter(({ database }) => database)).toEqual([]);
  });

  test.each([
    '/dashboard',
    '/dashboard/jobs?state=dead',
    '/dashboard/queues/a%2Fb',
    '/dashboard/sign-in',
  ])(
    '%s has a strict security policy: own scripts only, no frames, no HTML from text',
    async (path) => {
      const response = await send(path);
      expect(response.status).toBe(200);
      const policy = (response.headers.get('content-security-policy') ?? '').split('; ');
      expect(policy).toEqual(
        expect.arrayContaining([
          "default-src 'none'",
          "script-src 'self'",
          "style-src 'self'",
          "base-uri 'none'",
          "form-action 'self'",
          "frame-ancestors 'none'",
          "require-trusted-types-for 'script'",
        ]),
      );
      expect(policy.join()).not.toMatch(/unsafe|\*|https?:/);
      expect(response.headers.get('cache-control')).toBe('no-store');
      expect(response.headers.get('x-content-type-options')).toBe('nosniff');
      const text = await response.text();
      expect(text).not.toMatch(/<script(?![^>]* src=)|<style| on\w+=| style=/);
    },
  );

  test('load their files, which a browser can cache until they change', async () => {
    const first = await send('/dashboard/assets/dashboard.js');
    const etag = first.headers.get('etag') ?? '';
    expect(Object.fromEntries(first.headers)).toMatchObject({
      'content-type': 'text/javascript; charset=utf-8',
      'cache-control': 'no-cache',
      etag: expect.stringMatching(/^"[\w-]{27}"$/) as unknown,
      'x-content-type-options': 'nosniff',
    });
    for (const known of [etag, `W/${etag}`, `"older", ${etag}`]) {
      const again = await send('/dashboard/assets/dashboard.js', {
        headers: { 'if-none-match': known },
      });
      expect([again.status, again.headers.get('etag')]).toEqual([304, etag]);
    }
    const headers = { 'if-none-match': etag };
    expect((await send('/dashboard/assets/dashboard.css', { headers })).status).toBe(200);
    for (const name of ['other.js', '__proto__', '..%2fdashboard.js', 'dashboard.js%00']) {
      expect((await send(`/dashboard/assets/${name}`)).status).toBe(404);
    }
  });
});

describe('S2.8 signing in', () => {
  test('exchanges a token for a cookie that scripts and other sites cannot use', async () => {
    vi.setSystemTime(Date.UTC(2030, 0, 1));
    onTestFinished(() => void vi.useRealTimers());
    const expiresAt = Date.now() / 1000 + 300;
    const token = await signToken('read', { subject: 'anna', queues: ['emails'], expiresAt });
    const response = await signIn({ token: `  Bearer ${token}\n` });
    expect([response.status, response.headers.get('location')]).toEqual([303, './']);
    const [kept, ...others] = response.headers.getSetCookie();
    expect(others).toEqual([]);
    expect(kept).toMatch(
      /^__Host-leasehold=[\w.-]+; Max-Age=300; Path=\/; HttpOnly; Secure; SameSite=Strict$/,
    );
    const cookie = kept?.split(';')[0] ?? '';
    const who = await send('/dashboard/session', { headers: { cookie } });
    expect(await who.json()).toEqual({
      actor: 'anna',
      scopes: ['read'],
      queues: ['emails'],
      expires_at: '2030-01-01T00:05:00.000Z',
    });
  });

  test('ends with the token, or at the longest session time', async () => {
    const expiresAt = Math.floor(webClock.now() / 1000) + MAX_SESSION_SECONDS + 1000;
    const response = await signIn({ token: await signToken('read', { expiresAt }) });
    const [cookie = ''] = response.headers.getSetCookie();
    expect(cookie).toContain(`Max-Age=${MAX_SESSION_SECONDS};`);
    vi.setSystemTime(Date.now() + MAX_SESSION_SECONDS * 1000 + 10_000);
    onTestFinished(() => void vi.useRealTimers());
    const headers = { cookie: cookie.split(';', 1).join() };
    expect((await send('/dashboard/session', { headers })).status).toBe(401);
  });

  test.each([
    ['/dashboard/jobs?state=dead#top', './jobs?state=dead#top'],
    ['/dashboard', './'],
    ['/dashboardroom', './'],
    ['/v1/jobs', './'],
    ['/dashboard/../v1/jobs', './'],
    ['//evil.example/dashboard/jobs', './'],
    ['https://evil.example/dashboard/jobs', './'],
    ['\\\\evil.example/dashboard', './'],
    ['/dashboard/sign-in', './'],
    ['javascript:alert(1)', './'],
    ['http://[', './'],
  ])('with next=%s, continues at %s', async (next, location) => {
    const response = await signIn({ token: await signToken('read'), next });
    expect([response.status, response.headers.get('location')]).toEqual([303, location]);
  });

  test.each([
    ['an empty token', '', 401],
    ['an invalid token', 'not-a-token', 401],
    ['an expired token', undefined, 401],
    ['a token without the scope read', 'work human', 403],
  ])(
    '%s is refused with a message, and the page does not repeat the token',
    async (name, given, status) => {
      const token =
        name === 'an expired token'
          ? await signToken('read', { expiresAt: 1 })
          : status === 403
            ? await signToken(given ?? '')
            : (given ?? '');
      const response = await signIn({ token, next: '"><script>alert(1)</script>' });
      expect(response.status).toBe(status);
      expect(response.headers.getSetCookie()).toEqual([]);
      const text = await response.text();
      expect(text).toContain('role="alert"');
      expect(text).not.toContain('<script>');
      expect(text).toContain('&quot;&gt;&lt;script&gt;');
      expect(text).not.toContain(token === '' ? 'value="Bearer' : token);
    },
  );

  test(`accepts a token of ${MAX_SESSION_TOKEN_CHARS} characters, not a longer one`, async () => {
    const exact = await tokenOf(MAX_SESSION_TOKEN_CHARS);
    expect((await signIn({ token: exact })).status).toBe(303);
    const response = await signIn({ token: await tokenOf(MAX_SESSION_TOKEN_CHARS + 1) });
    expect(response.status).toBe(400);
    expect(response.headers.getSetCookie()).toEqual([]);
  });

  test('is refused from another site, so that no site can sign a user in to another account', async () => {
    const token = await signToken('read');
    for (const headers of [
      { 'sec-fetch-site': 'cross-site' },
      { 'sec-fetch-site': 'same-site' },
      { origin: 'https://evil.example' },
      {},
    ]) {
      const response = await signIn({ token }, { headers });
      expect(response.status).toBe(403);
      expect(response.headers.getSetCookie()).toEqual([]);
    }
    expect((await signIn({ token }, { headers: { origin: ORIGIN } })).status).toBe(303);
  });

  test('works over plain HTTP only on this machine', async () => {
    const token = await signToken('read');
    const local = await signIn({ token }, { origin: 'http://127.0.0.1:8787' });
    expect(local.status).toBe(303);
    expect(local.headers.getSetCookie()[0]).toMatch(/^leasehold_session=.*HttpOnly; SameSite/);
    const headers = { cookie: local.headers.getSetCookie()[0]?.split(';')[0] ?? '' };
    const where = { origin: 'http://localhost:8787' };
    expect((await send('/dashboard/session', { headers }, where)).status).toBe(200);
    expect((await signIn({ token }, { origin: 'http://jobs.example' })).status).toBe(403);
    // Another site of the same domain could set this cookie.
    expect((await send('/dashboard/session', { headers })).status).toBe(401);
  });

  test('accepts a form, not JSON', async () => {
    const init = { method: 'POST', headers: { ...OWN_PAGE, 'content-type': 'application/json' } };
    expect((await send('/dashboard/sign-in', { ...init, body: '{}' })).status).toBe(415);
  });

  test('ends when the user signs out', async () => {
    const cookie = await session();
    const init = { method: 'POST', headers: { cookie, 'sec-fetch-site': 'cross-site' } };
    expect(await codeOf(await send('/dashboard/sign-out', init))).toBe('csrf_rejected');
    const headers = { cookie, ...OWN_PAGE };
    const response = await send('/dashboard/sign-out', { method: 'POST', headers });
    expect([response.status, response.headers.get('location')]).toEqual([303, 'sign-in']);
    expect(response.headers.getSetCookie()).toEqual([
      expect.stringMatching(/^__Host-leasehold=; Max-Age=0; Path=\/; Secure/),
    ]);
  });

  test('a sign-out ends each copy of its cookie in every process, and no other session', async () => {
    const [copied, other] = [await session(), await session()];
    const deps = app.deps({ schema: { verified: true } });
    const getStatus = async (cookie: string) =>
      (await send('/dashboard/session', { headers: { cookie } }, { deps })).status;
    expect(await getStatus(copied)).toBe(200);
    await send('/dashboard/sign-out', { method: 'POST', headers: { cookie: copied, ...OWN_PAGE } });
    await expect.poll(() => getStatus(copied), { timeout: 5000 }).toBe(401);
    expect(await getStatus(other)).toBe(200);
  });

  test('a sign-out that the database cannot record deletes the cookie, and says so', async () => {
    const headers = { cookie: await session(), ...OWN_PAGE };
    app.http.endpoint.faults.next({ kind: 'sql_error', code: '42501' }, { match: /end_session/ });
    const response = await send('/dashboard/sign-out', { method: 'POST', headers });
    expect(response.headers.getSetCookie()[0]).toContain('Max-Age=0');
    const page = await send(`/dashboard/${response.headers.get('location')}`);
    expect(await page.text()).toContain('the database could not record it');
  });

  test('works with a token whose expiry is beyond the range of dates', async () => {
    const token = await signToken('read', { expiresAt: 1e14 });
    const response = await send('/dashboard/session', {
      headers: { authorization: `Bearer ${token}` },
    });
    expect(response.status).toBe(200);
    expect(await response.json()).toMatchObject({ expires_at: '+275760-09-13T00:00:00.000Z' });
  });

  test('without a valid session, every answer is 401', async () => {
    for (const cookie of ['', '__Host-leasehold=', '__Host-leasehold=junk']) {
      expect((await send('/dashboard/session', { headers: { cookie } })).status).toBe(401);
    }
  });
});

/** Signs a token of exactly this length. */
async function tokenOf(chars: number): Promise<string> {
  const short = await signToken('read', { claims: { pad: '' } });
  for (let pad = Math.floor(((chars - short.length) * 3) / 4) - 2; ; pad += 1) {
    const token = await signToken('read', { claims: { pad: 'x'.repeat(pad) } });
    if (token.length === chars) return token;
    if (token.length > chars) throw new Error(`No token has ${chars} characters.`);
  }
}
