/** The app around Leasehold decides who may use the dashboard and the API, with the option `access`. */
import { describe, expect, test } from 'vitest';

import type { LeaseholdOptions } from '../../../functions/app/options.ts';
import { defined } from '../../../shared/lib/collections.ts';
import { parseConfig } from '../../../shared/lib/config.ts';
import { SCOPES } from '../../../shared/lib/names.ts';
import { useApp, signToken } from '../../support/app.ts';
import type { Answer, CallOptions } from '../../support/app.ts';
import { ORIGIN, OWN_PAGE } from '../support/dashboard-calls.ts';

const app = await useApp();

type AccessOption = LeaseholdOptions['access'];

/** Sends a request, by default without a token. */
async function call(
  access: AccessOption,
  path: string,
  { method = 'GET', ...options }: CallOptions & { readonly method?: string } = {},
): Promise<Answer> {
  const identify = access && (async (asked: Request) => await access(asked, {}));
  const request = await app.request(method, path, { scope: null, ...options });
  return await app.callApp({ deps: app.deps(defined({ identify })) }, request);
}

function enqueue(access: AccessOption, headers: Readonly<Record<string, string>> = {}) {
  const body = { queue: 'emails', type: 'email.send', payload: 0 };
  return call(access, '/v1/jobs', { method: 'POST', body, headers });
}

const ada: AccessOption = () => ({ name: 'ada', scopes: 'everything' });

describe('S2.8 the app lets a caller in', () => {
  test('with its name, which the log shows, and with all rights', async () => {
    const added = await enqueue(ada);
    expect(added.status).toBe(201);
    const job = await call(ada, `/v1/jobs/${String(added.body['id'])}`);
    expect(job.body).toMatchObject({ created_by: 'ada' });
    const everything = { actor: 'ada', scopes: SCOPES, queues: null, expires_at: null };
    expect((await call(ada, '/v1/me')).body).toEqual(everything);
    expect((await call(ada, '/dashboard/session')).body).toEqual(everything);
  });

  test('by anything in the request, such as a cookie of the app', async () => {
    const bySession: AccessOption = async (request) =>
      request.headers.get('cookie') === 'app-session=7'
        ? { name: 'ada', scopes: 'everything' }
        : null;
    const headers = { cookie: 'app-session=7' };
    expect((await call(bySession, '/v1/jobs', { headers })).status).toBe(200);
    expect((await call(bySession, '/v1/jobs')).status).toBe(401);
  });

  test('only for what it may do', async () => {
    const reader: AccessOption = () => ({ name: 'bob', scopes: ['read'] });
    expect((await call(reader, '/v1/jobs')).status).toBe(200);
    expect(await enqueue(reader)).toMatchObject({
      status: 403,
      body: { code: 'forbidden', detail: expect.stringContaining('"enqueue"') as string },
    });
  });

  test('only for its queues', async () => {
    const ofReports: AccessOption = () => ({
      name: 'bob',
      scopes: 'everything',
      queues: ['reports'],
    });
    expect((await enqueue(ofReports)).status).toBe(403);
    await enqueue(ada);
    expect((await call(ofReports, '/v1/jobs')).body['jobs']).toEqual([]);
    const ofAll: AccessOption = () => ({ name: 'bob', scopes: ['enqueue'], queues: 'all' });
    expect((await enqueue(ofAll)).status).toBe(201);
  });
});

describe('S2.8 dashboard and API are closed', () => {
  test.each<[string, AccessOption]>([
    ['without `access`', undefined],
    ['if it returns undefined', () => undefined],
    ['if it returns null', async () => null],
  ])('%s', async (_name, access) => {
    for (const path of ['/v1/jobs', '/dashboard/session', '/metrics']) {
      const { status, headers } = await call(access, path);
      expect([path, status]).toEqual([path, 401]);
      expect(headers.get('www-authenticate')).toBe('Bearer realm="leasehold"');
    }
  });

  test.each<[string, unknown, string]>([
    ['the user of the app', { name: 'eve', email: 'eve@example.com' }, '"scopes"'],
    ['the rights of an unknown role', { name: 'eve', scopes: undefined }, '"scopes"'],
    ['the word that tokens use', { name: 'eve', scope: 'read' }, '"scopes"'],
    ['one right that is not in a list', { name: 'eve', scopes: 'read' }, '"scopes"'],
    ['an unknown right', { name: 'eve', scopes: ['read', 'admin'] }, '"scopes"'],
    [
      'the queues of an unknown team',
      { name: 'eve', scopes: ['read'], queues: undefined },
      '"queues"',
    ],
    ['null for the queues', { name: 'eve', scopes: ['read'], queues: null }, '"queues"'],
    ['enqueue without queues', { name: 'eve', scopes: ['enqueue'] }, '"queues"'],
    ['a misspelt field', { name: 'eve', scopes: ['read'], queue: ['reports'] }, 'only'],
    ['no name', { name: null, scopes: 'everything' }, '"name"'],
    ['an empty name', { name: '', scopes: 'everything' }, '"name"'],
    ['an empty object', {}, '"name"'],
    ['a list', [], '"name"'],
    ['true', true, '"name"'],
  ])('if it returns %s, and the response and the log say why', async (_name, value, field) => {
    expect(await call((() => value) as AccessOption, '/v1/jobs')).toMatchObject({
      status: 403,
      body: { code: 'forbidden', detail: expect.stringContaining(`return ${field}`) as string },
    });
    expect(app.log.events).toContain('access_invalid');
  });

  test('if it throws, and the answer does not say why', async () => {
    const broken: AccessOption = () => Promise.reject(new Error('a secret host name'));
    const { status, body } = await call(broken, '/v1/jobs');
    expect(status).toBe(500);
    expect(JSON.stringify(body)).not.toContain('secret');
  });

  test('to every token if the deployment has no secret and no provider', async () => {
    const headers = { authorization: `Bearer ${await signToken('read')}` };
    const deps = app.deps({ config: parseConfig({}) });
    const request = await app.request('GET', '/v1/jobs', { scope: null, headers });
    expect((await app.callApp({ deps }, request)).status).toBe(401);
  });
});

describe('a token beside `access`', () => {
  test('counts without asking the app', async () => {
    const never: AccessOption = () => Promise.reject(new Error('was asked'));
    const caller = await call(never, '/v1/me', { scope: 'read', actor: 'agent-7' });
    expect(caller.body).toMatchObject({ actor: 'agent-7', scopes: ['read'] });
  });

  test.each([
    ['a token of the app itself', { authorization: 'Bearer token-of-the-app' }],
    ['an old cookie of the dashboard', { cookie: '__Host-leasehold=old' }],
  ])('does not keep out a caller that the app knows: %s', async (_name, headers) => {
    expect((await call(ada, '/v1/jobs', { headers })).status).toBe(200);
    expect((await call(() => undefined, '/v1/jobs', { headers })).status).toBe(401);
  });
});

describe('S2.8 a change by a caller that the app knows', () => {
  test.each<[string, Record<string, string>]>([
    ['another site', { 'sec-fetch-site': 'cross-site' }],
    ['another host of the same site', { 'sec-fetch-site': 'same-site' }],
    ['another origin, in an old browser', { origin: 'https://evil.example' }],
    ['no origin, in an old browser', { origin: 'null' }],
  ])('is refused when it comes from %s', async (_from, headers) => {
    const refused = await enqueue(ada, { cookie: 'app-session=7', ...headers });
    expect(refused).toMatchObject({ status: 403, body: { code: 'csrf_rejected' } });
  });

  test.each<[string, Record<string, string>]>([
    ['a page of this origin', OWN_PAGE],
    ['a page of this origin, in an old browser', { origin: ORIGIN }],
    ['a program, which names no origin', {}],
  ])('is accepted from %s', async (_from, headers) => {
    expect((await enqueue(ada, headers)).status).toBe(201);
  });
});

describe('another site learns nothing with the cookie of the app', () => {
  test.each(['cross-site', 'same-site'])('a read from %s is rejected', async (site) => {
    // A window that the other site opens can be timed too.
    for (const mode of ['no-cors', 'navigate']) {
      const headers = { 'sec-fetch-site': site, 'sec-fetch-mode': mode };
      expect((await call(ada, '/v1/jobs', { headers })).body['code']).toBe('csrf_rejected');
    }
  });

  test('an address that the person types works, and so does a bearer token', async () => {
    const typed = { headers: { 'sec-fetch-site': 'none' } };
    expect((await call(ada, '/v1/jobs', typed)).status).toBe(200);
    const bearer = { scope: 'read', headers: { 'sec-fetch-site': 'cross-site' } };
    expect((await call(ada, '/v1/jobs', bearer)).status).toBe(200);
  });

  test.each(['/v1/jobs', '/v1/nothing'])('it cannot embed the response of %s', async (path) => {
    const { headers } = await call(ada, path);
    expect(headers.get('cross-origin-resource-policy')).toBe('same-origin');
    expect(headers.get('content-security-policy')).toContain("frame-ancestors 'none'");
  });
});
