import { describe, expect, test } from 'vitest';

import { SCOPES } from '../../../shared/lib/names.ts';
import { ALL_ROUTES, useApp, signToken } from '../../support/app.ts';
import { dashboardCalls, codeOf, ORIGIN, OWN_PAGE } from '../support/dashboard-calls.ts';

const app = await useApp();
const { send, session } = dashboardCalls(() => app);

function enqueue(headers: Readonly<Record<string, string>>): Promise<Response> {
  return send('/v1/jobs', {
    method: 'POST',
    headers: { 'content-type': 'application/json', ...headers },
    body: JSON.stringify({ queue: 'q', type: 't', payload: 0 }),
  });
}

describe('S2.8 calling the API with a session cookie', () => {
  test('has the actor and the scopes of its token', async () => {
    const cookie = await session('enqueue read');
    const created = await enqueue({ cookie, ...OWN_PAGE });
    expect(created.status).toBe(201);
    const { id } = (await created.json()) as { readonly id: string };
    const read = await send(`/v1/jobs/${id}`, { headers: { cookie } });
    expect(await read.json()).toMatchObject({ created_by: 'anna' });
    expect((await send('/v1/ready', { headers: { cookie } })).status).toBe(200);
    const paused = await send('/v1/queues/q/pause', {
      method: 'POST',
      headers: { cookie, ...OWN_PAGE },
    });
    expect(await codeOf(paused)).toBe('forbidden');
  });

  test.each<[string, Record<string, string>]>([
    ['neither header', {}],
    ['another site', { 'sec-fetch-site': 'cross-site' }],
    ['another host of the same site', { 'sec-fetch-site': 'same-site' }],
    ['no page', { 'sec-fetch-site': 'none' }],
    ['another origin, in an old browser', { origin: 'https://evil.example' }],
    ['no origin, in an old browser', { origin: 'null' }],
    ['another site that names our origin', { 'sec-fetch-site': 'cross-site', origin: ORIGIN }],
  ])('is refused for changes from %s', async (_from, headers) => {
    const response = await enqueue({ cookie: await session(), ...headers });
    expect([response.status, await codeOf(response)]).toEqual([403, 'csrf_rejected']);
  });

  test('is accepted from an old browser that names our origin', async () => {
    expect((await enqueue({ cookie: await session(), origin: ORIGIN })).status).toBe(201);
  });

  test('is refused for changes on every route, also /mcp and the routes of the dashboard', async () => {
    const cookie = await session(SCOPES.join(' '));
    // A signal URL is called from other sites by design. It ignores the cookie.
    const changing = ALL_ROUTES.filter(
      ({ method, path }) => method !== 'GET' && path !== '/dashboard/signal/:token',
    );
    expect(changing.map(({ path }) => path)).toEqual(
      expect.arrayContaining(['/mcp', '/v1/work', '/dashboard/sign-out', '/v1/claims']),
    );
    for (const { method, path } of changing) {
      const headers = { cookie, 'sec-fetch-site': 'cross-site' };
      // The sign-in takes a form, and shows errors as a page.
      const form =
        path === '/dashboard/sign-in' ? { body: new URLSearchParams({ token: '' }) } : {};
      const response = await send(path, { method, headers, ...form });
      const code = path === '/dashboard/sign-in' ? 'csrf_rejected' : await codeOf(response);
      expect([path, response.status, code]).toEqual([path, 403, 'csrf_rejected']);
    }
  });

  test('a bearer token works from anywhere, and a bad one is refused even with a session', async () => {
    const cookie = await session();
    const bearer = { authorization: `Bearer ${await signToken('enqueue')}` };
    expect((await enqueue({ ...bearer, cookie, 'sec-fetch-site': 'cross-site' })).status).toBe(201);
    for (const authorization of ['Bearer junk', 'Basic YTpi', 'Bearer']) {
      expect((await enqueue({ authorization, cookie, ...OWN_PAGE })).status).toBe(401);
    }
  });
});
