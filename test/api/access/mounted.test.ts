/** The app under a path of another app. */
import type { HttpDeps } from '../../../functions/http/route.ts';
import { describe, expect, test } from 'vitest';

import { PAGES } from '../../../functions/dashboard/client/router.ts';
import type { Visitor } from '../../../functions/http/visitor.ts';
import { createApp } from '../../../functions/http/app.ts';
import { toAddress, mountedRequest, parseMount } from '../../../functions/http/mount.ts';
import { ALL_ROUTES, useApp, signToken } from '../../support/app.ts';
import { OWN_PAGE } from '../support/dashboard-calls.ts';

const PATH = '/leasehold';
const HOST = 'https://app.test';

const app = await useApp();

async function send(
  address: string,
  init: RequestInit = {},
  more: Partial<HttpDeps> = {},
): Promise<Response> {
  const request = mountedRequest(new Request(new URL(address, HOST), init), PATH);
  if (request === undefined) throw new Error(`${address} is not for Leasehold.`);
  return await createApp(app.deps({ mount: parseMount(PATH), ...more })).fetch(request);
}

async function signIn(next: string): Promise<Response> {
  const body = new URLSearchParams({ token: await signToken('read enqueue'), next });
  return await send('/leasehold/sign-in', { method: 'POST', headers: OWN_PAGE, body });
}

function routed(address: string, path = PATH): string | undefined {
  const url = mountedRequest(new Request(HOST + address), path)?.url;
  return url?.slice(HOST.length);
}

describe('the request of an app that mounts Leasehold', () => {
  test('may be a stand-in with only the usual fields, as in @hono/node-server 1', async () => {
    const real = new Request(`${HOST}/leasehold/v1/jobs`, { method: 'POST', body: 'text' });
    const fields = (['url', 'method', 'headers', 'body', 'signal'] as const).map((name) => [
      name,
      { value: real[name] },
    ]);
    const standIn = Object.create(Request.prototype, Object.fromEntries(fields));
    expect(await mountedRequest(standIn, PATH)?.text()).toBe('text');
  });

  test.each([
    ['/leasehold', '/dashboard'],
    ['/leasehold/', '/dashboard/'],
    ['/leasehold/jobs?state=dead', '/dashboard/jobs?state=dead'],
    ['/leasehold/queues/a%2Fb', '/dashboard/queues/a%2Fb'],
    ['/leasehold/assets/dashboard.js', '/dashboard/assets/dashboard.js'],
    ['/leasehold/v1/jobs?limit=1', '/v1/jobs?limit=1'],
    ['/leasehold/metrics', '/metrics'],
    ['/leasehold/v10', '/dashboard/v10'],
    ['/leaseholder', undefined],
    ['/v1/jobs', undefined],
    ['/', undefined],
  ])('%s is for the route %s', (address, route) => {
    expect(routed(address)).toBe(route);
  });

  test('reaches every route, at an address that no other route has', () => {
    const routes = [...new Set(ALL_ROUTES.map(({ path }) => path))];
    const addresses = routes.map((route) => toAddress(route, parseMount(PATH)));
    expect(new Set(addresses).size).toBe(routes.length);
    expect(addresses.map((address) => routed(address))).toEqual(routes);
    const pages = PAGES.map((page) => `/dashboard/${page}`);
    expect(pages.map((page) => routed(toAddress(page, parseMount(PATH))))).toEqual(pages);
  });

  test('keeps its method, headers and body, and is unchanged under the path /', async () => {
    const init = { method: 'POST', headers: { 'x-a': 'b' }, body: 'text' };
    const request = new Request(`${HOST}/leasehold/v1/jobs`, init);
    expect(mountedRequest(request, '/')).toBe(request);
    const mounted = mountedRequest(request, '/leasehold/');
    expect([mounted?.method, mounted?.headers.get('x-a')]).toEqual(['POST', 'b']);
    expect(await mounted?.text()).toBe('text');
  });
});

describe('the dashboard under a path', () => {
  test.each([
    ['', '?asset='],
    ['/', '?asset='],
    ['/jobs', 'assets/'],
    ['/jobs/', '../assets/'],
    ['/queues/a%2Fb', '../assets/'],
    ['/sign-in', 'assets/'],
  ])('the page "%s" names only relative addresses, whatever headers say', async (path, files) => {
    const headers = { 'x-forwarded-prefix': '//evil.example' };
    const page = await (await send(`/leasehold${path}`, { headers })).text();
    expect(page).toContain(`href="${files}dashboard.css"`);
    expect(page).not.toMatch(/(?:href|src|action|value)="\/|evil/);
    const style = await send(new URL(`${files}dashboard.css`, `${HOST}/leasehold${path}`).href);
    expect(style.headers.get('content-type')).toContain('text/css');
  });

  test('a file and a page are different things', async () => {
    const typeOf = async (address: string): Promise<unknown> => {
      const { status, headers } = await send(address);
      return [status, headers.get('content-type')?.split(';')[0]];
    };
    expect(await typeOf('/leasehold/assets/dashboard.js')).toEqual([200, 'text/javascript']);
    expect(await typeOf('/leasehold/assets/jobs')).toEqual([404, 'application/problem+json']);
    expect(await typeOf('/leasehold/dashboard.js')).toEqual([404, 'text/html']);
  });

  test.each([
    ['/leasehold/jobs?state=dead', './jobs?state=dead'],
    ['./jobs/1', './jobs/1'],
    ['../other', './'],
    ['/leasehold', './'],
    ['/leasehold/sign-in', './'],
    ['/leasehold/v1/jobs', './'],
    ['/dashboard/jobs', './'],
    ['/other', './'],
    ['//evil.example/leasehold', './'],
    ['http://[', './'],
  ])('after the sign-in with next=%s, it continues at %s', async (next, location) => {
    const response = await signIn(next);
    expect([response.status, response.headers.get('location')]).toEqual([303, location]);
  });

  test.each([
    ['sign-in/', '/leasehold/'],
    ['sign-in/queues/a%2Fb?state=dead', '/leasehold/queues/a%2Fb?state=dead'],
    ['sign-out/sign-in', '/leasehold/sign-in'],
    ['sign-in//evil.example', '/leasehold//evil.example'],
  ])('a redirect that a framework has resolved to %s continues at %s', async (path, location) => {
    const response = await send(`/leasehold/${path}`);
    expect([response.status, response.headers.get('location')]).toEqual([303, location]);
  });

  test('its cookie is only for the path, so that other apps of the host have their own', async () => {
    const [cookie = '', ...others] = (await signIn('')).headers.getSetCookie();
    expect(others).toEqual([]);
    expect(cookie).toMatch(
      /^__Secure-leasehold=[\w.-]+; Max-Age=\d+; HttpOnly; Secure; SameSite=Strict$/,
    );
    const headers = { cookie: cookie.split(';', 1).join() };
    expect((await send('/leasehold/session', { headers })).status).toBe(200);
    expect((await send('/leasehold/v1/ready', { headers })).status).toBe(200);
    const init = { method: 'POST', headers: { ...headers, ...OWN_PAGE } };
    const signedOut = await send('/leasehold/sign-out', init);
    expect(signedOut.headers.get('location')).toBe('sign-in');
    expect(signedOut.headers.get('set-cookie')).toMatch(/^__Secure-leasehold=; Max-Age=0; Secure/);
  });

  test('without keys for tokens, it says how to get in', async () => {
    const config = { ...app.deps().config, authSecret: undefined };
    const closed = await (await send('/leasehold/sign-in', {}, { config })).text();
    expect(closed).toContain('The dashboard is closed.');
    const identify = async (): Promise<undefined> => undefined;
    const other = await (await send('/leasehold/sign-in', {}, { config, identify })).text();
    expect(other).toContain('<a href="./">open the dashboard again</a>');
    expect(`${closed}${other}`).not.toContain('<form');
    const both = await (await send('/leasehold/sign-in', {}, { identify })).text();
    expect(both).toMatch(/Sign in to the app[^]*<form/);
  });

  test('a person whom the app lets in has no session that could end', async () => {
    const identify = async (): Promise<Visitor> => ({ name: 'ada', scopes: ['read'] });
    const session = await send('/leasehold/session', {}, { identify });
    expect(await session.json()).toEqual({
      actor: 'ada',
      scopes: ['read'],
      queues: null,
      expires_at: null,
    });
  });

  test('the app sees the address that was asked for', async () => {
    const asked: string[] = [];
    const identify = async (request: Request): Promise<undefined> => void asked.push(request.url);
    await send('/leasehold/v1/jobs?limit=1', {}, { identify });
    await send('/leasehold/session', {}, { identify });
    expect(asked.map((url) => url.replace(/^https?:..[^/]+/, ''))).toEqual([
      '/leasehold/v1/jobs?limit=1',
      '/leasehold/session',
    ]);
  });

  test('the app decides about https', async () => {
    const overHttps = await send('/leasehold/jobs');
    expect(overHttps.headers.get('strict-transport-security')).toBeNull();
    expect((await send('http://app.test/leasehold/jobs')).status).toBe(200);
    expect((await send('http://app.test/leasehold/v1/jobs')).status).toBe(401);
  });
});

describe('behind a proxy that ends TLS', () => {
  // The proxy passes on neither the host nor the protocol, as nginx does by default.
  const proxied = 'http://127.0.0.1:3000/leasehold';
  const browser = { origin: HOST, ...OWN_PAGE };

  test('the cookie is for https only, and opens the dashboard', async () => {
    const body = new URLSearchParams({ token: await signToken('read') });
    const init = { method: 'POST', headers: browser, body };
    const [cookie = ''] = (await send(`${proxied}/sign-in`, init)).headers.getSetCookie();
    expect(cookie).toMatch(/^__Secure-leasehold=.* Secure;/);
    const headers = { cookie: cookie.split(';', 1).join() };
    expect((await send(`${proxied}/session`, { headers })).status).toBe(200);
    const signedOut = await send(`${proxied}/sign-out`, {
      method: 'POST',
      headers: { ...headers, ...browser },
    });
    expect(signedOut.headers.get('set-cookie')).toMatch(/^__Secure-leasehold=; .*Secure/);
  });

  test.each([
    ['https', 401],
    ['http', 200],
  ])('a cookie that any site of the domain can set, over %s: %i', async (protocol, status) => {
    const signedIn = await send('http://app.test/leasehold/sign-in', {
      method: 'POST',
      headers: { 'sec-fetch-site': 'same-origin' },
      body: new URLSearchParams({ token: await signToken('read') }),
    });
    const headers = {
      cookie: signedIn.headers.getSetCookie()[0]?.split(';')[0] ?? '',
      'x-forwarded-proto': protocol,
    };
    expect((await send('http://app.test/leasehold/session', { headers })).status).toBe(status);
  });

  test.each([
    [HOST, 303],
    ['https://evil.example', 403],
  ])('an old browser may sign in from %s: %i', async (origin, status) => {
    const body = new URLSearchParams({ token: await signToken('read') });
    const init = { method: 'POST', headers: { origin }, body };
    expect((await send('http://app.test/leasehold/sign-in', init)).status).toBe(status);
  });
});

test('the API under a path names its own addresses', async () => {
  const headers = {
    authorization: `Bearer ${await signToken('enqueue read', { queues: ['q'] })}`,
    'content-type': 'application/json',
  };
  const body = JSON.stringify({ queue: 'q', type: 't', payload: 0 });
  const added = await send('/leasehold/v1/jobs', { method: 'POST', headers, body });
  const location = added.headers.get('location') ?? '';
  expect(location).toMatch(/^\/leasehold\/v1\/jobs\//);
  expect((await send(location, { headers })).status).toBe(200);
  const description = await (await send('/leasehold/openapi.json')).json();
  expect(description).toMatchObject({ servers: [{ url: '/leasehold' }] });
});
