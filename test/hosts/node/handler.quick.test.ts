/** `jobs.handler` behind what frameworks do to a request. test/hosts/recipes/ runs it in Express and Fastify themselves. */
import { once } from 'node:events';
import { request as send, type IncomingMessage, type ServerResponse } from 'node:http';
import { text } from 'node:stream/consumers';
import { afterAll, expect, test, vi } from 'vitest';

import { jobPath, PAGES, pathTo, queuePath } from '../../../functions/dashboard/client/router.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { localToken } from '../../../infra/dev/secrets.ts';
import { useDatabase } from '../../support/fixture.ts';
import { startLoopbackServer } from '../../support/loopback-server.ts';

const SECRET = 'only-for-this-test-0123456789abcdef0123';
vi.stubEnv('LEASEHOLD_AUTH_SECRET', SECRET);
const token = await localToken(SECRET, { subject: 'ada', scopes: ['enqueue', 'operate'], days: 1 });
const db = await useDatabase();
const server = await startLoopbackServer();
afterAll(() => server.close());
const jobs = leasehold({ jobs: [], database: db.pool });

// As Express with its parsers. It mounts the handler at /<tenant>/admin, and also at the root.
server.serve((request, response) => void route(request, response));
async function route(request: IncomingMessage, response: ServerResponse): Promise<void> {
  const originalUrl = request.url ?? '';
  const baseUrl = /^\/[^/]+\/admin/.exec(originalUrl)?.[0] ?? '';
  const type = request.headers['content-type'] ?? '';
  const raw = request.headers['x-unparsed'] || type === '' ? undefined : await text(request);
  const body: unknown =
    raw && (type.includes('json') ? JSON.parse(raw) : Object.fromEntries(new URLSearchParams(raw)));
  Object.assign(request, {
    originalUrl,
    baseUrl,
    body,
    url: originalUrl.slice(baseUrl.length) || '/',
  });
  jobs.handler(request, response, () => response.writeHead(418).end());
}
const add = (path: string, payload: string, more = {}) =>
  fetch(server.url(path), {
    method: 'POST',
    headers: { authorization: `Bearer ${token}`, 'content-type': 'application/json', ...more },
    body: JSON.stringify({ queue: 'mail', type: 'mail', payload }),
  });

test('under the path of a mount, the page, the form and the API use that path', async () => {
  expect(await (await fetch(server.url('/acme/admin'))).text()).toContain(
    'data-dashboard="/acme/admin"',
  );
  expect((await add('/acme/admin/v1/jobs', 'grüße')).status).toBe(201);
  expect((await db.pool.query('select payload from leasehold.jobs')).rows).toEqual([
    { payload: 'grüße' },
  ]);
  const { status, headers } = await fetch(server.url('/acme/admin/sign-in'), {
    method: 'POST',
    headers: { 'sec-fetch-site': 'same-origin' },
    body: new URLSearchParams({ token }),
    redirect: 'manual',
  });
  expect([status, headers.get('location')]).toEqual([303, './']);
  expect(headers.get('set-cookie')).not.toContain('Path=');
});

test('other paths go on to the app, and so does a mount with odd characters', async () => {
  for (const path of ['/', '/leaseholder', "/a;b'/admin"])
    expect((await fetch(server.url(path))).status).toBe(418);
});

test('without a parser it reads the body itself, and rejects a huge one before that has arrived', async () => {
  expect((await add('/leasehold/v1/jobs', 'x'.repeat(200_000), { 'x-unparsed': '1' })).status).toBe(
    201,
  );
  const headers = {
    authorization: `Bearer ${token}`,
    'content-type': 'application/json',
    'content-length': 1e9,
    'x-unparsed': '1',
  };
  const huge = send(server.url('/leasehold/v1/jobs'), { method: 'POST', headers });
  huge.on('error', () => undefined).write('{');
  const [response] = (await once(huge, 'response')) as [IncomingMessage];
  expect([response.statusCode, response.headers.connection]).toEqual([413, 'close']);
  huge.destroy();
});

test('an unknown path never gets 200, and each page of the dashboard does', async () => {
  for (const path of ['/cron', '/jobs/1/2', '/queues', '/v1/nothing'])
    expect((await fetch(server.url(`/leasehold${path}`))).status).toBe(404);
  const paths = [...PAGES.map((page) => pathTo(page)), jobPath('1'), queuePath('a/b')];
  for (const path of paths) expect((await fetch(server.url(`/leasehold${path}`))).status).toBe(200);
});
