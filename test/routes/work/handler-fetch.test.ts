/** Which hosts a handler can call: public ones, or those in the settings, but never private networks. */
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { z } from 'zod';

import { httpRequest } from '../../../functions/service/http-request.ts';
import { defineJob } from '../../../shared/jobs/define-job.ts';
import { parseConfig } from '../../../shared/lib/config.ts';
import type { Outbound } from '../../../shared/lib/ports.ts';
import { webOutbound } from '../../../shared/lib/web-ports.ts';
import { HOSTILE_HOSTS } from '../../http-request/support/hostile-hosts.ts';
import { startLoopbackServer } from '../../support/loopback-server.ts';
import type { LoopbackServer } from '../../support/loopback-server.ts';
import { createAppHarness, LEASEHOLD_AUTH_SECRET } from '../support/app-harness.ts';
import type { AppHarness } from '../support/app-harness.ts';

/** A typical handler: the payload names the URL. */
const readPage = defineJob({
  queue: 'pages',
  type: 'page.read',
  schema: z.strictObject({ url: z.string() }),
  run: async (job, { fetch }) => (await fetch(job.payload.url)).status,
});

let app: AppHarness;
let inner: LoopbackServer;
let calls = 0;
beforeAll(async () => {
  app = await createAppHarness({ jobs: [httpRequest, readPage] });
  inner = await startLoopbackServer();
  inner.serve((_request, response) => {
    calls += 1;
    response.end('AccessKeyId');
  });
});
afterAll(async () => {
  await inner.close();
  await app.close();
});

interface Sent {
  /** URLs that were requested. */
  readonly requests: readonly string[];
  /** The errors of the jobs that failed. */
  readonly dead: readonly { readonly code: string; readonly message: string }[];
}

/** Runs one job per URL, with these settings. */
async function send(
  type: 'http.request' | 'page.read',
  urls: readonly string[],
  settings: Readonly<Record<string, string>> = {},
  outbound: Outbound = webOutbound,
): Promise<Sent> {
  const queue = type === 'page.read' ? 'pages' : 'http';
  const jobs = urls.map((url) => ({ queue, type, payload: { url } }));
  expect(await app.call('POST', '/v1/jobs/batch', { body: { jobs } })).toMatchObject({
    status: 201,
  });
  const requests: string[] = [];
  const deps = app.deps({
    config: parseConfig(
      {
        DATABASE_URL: app.http.connectionString,
        LEASEHOLD_AUTH_SECRET,
        LEASEHOLD_PUSH_ALLOW_HTTP: 'on',
        ...settings,
      },
      { jobsPerInvocation: 100 },
    ),
    outbound: {
      ...outbound,
      fetch: async (request, options) => {
        requests.push(request.url);
        return await outbound.fetch(request, options);
      },
    },
  });
  for (let outcome: unknown; outcome !== 'empty';) {
    const request = await app.request('POST', '/v1/work', { body: { queue } });
    ({ outcome } = (await app.callApp({ deps }, request)).body);
  }
  const { rows } = await app.database.pool.query<{ error: Sent['dead'][number] }>(
    'delete from leasehold.dead_jobs returning error',
  );
  return { requests, dead: rows.map(({ error }) => error) };
}

describe('a job cannot make its handler call a private network', () => {
  const hostile = HOSTILE_HOSTS.map(([, host]) => `http://${host}/latest/meta-data/`);

  test.each([
    ['with a handler that fetches a URL from the payload', 'page.read', {}],
    ['with http.request', 'http.request', {}],
    [
      'with http.request and one allowed host',
      'http.request',
      { LEASEHOLD_FETCH_ALLOWED_HOSTS: 'hooks.example.com' },
    ],
  ] as const)('%s', async (_name, type, settings) => {
    const { requests, dead } = await send(type, hostile, settings);
    expect(requests).toEqual([]);
    expect(dead.map(({ code }) => code)).toEqual(hostile.map(() => 'target_rejected'));
  });

  test('with a name that resolves to a private address', async () => {
    const outbound = { ...webOutbound, lookup: async () => ['93.184.215.14', '10.0.0.1'] };
    const sent = await send('page.read', ['https://rebinds.example.com/'], {}, outbound);
    expect(sent).toMatchObject({ requests: [], dead: [{ code: 'target_rejected' }] });
  });

  test('with a redirect', async () => {
    const redirecting = await startLoopbackServer();
    redirecting.serve((_request, response) => {
      response.writeHead(302, { location: inner.url('/') }).end();
    });
    const settings = { LEASEHOLD_FETCH_ALLOWED_HOSTS: `127.0.0.1:${redirecting.port}` };
    const urls = [redirecting.url('/')];
    expect(await send('page.read', urls, settings)).toEqual({ requests: urls, dead: [] });
    expect((await send('http.request', urls, settings)).dead).toMatchObject([
      { code: 'http_redirect' },
    ]);
    await redirecting.close();
    expect(calls).toBe(0);
  });
});

describe('the built-in handler http.request', () => {
  test('calls no host until the settings allow it', async () => {
    const { requests, dead } = await send('http.request', ['https://example.com/']);
    expect(requests).toEqual([]);
    expect(dead).toMatchObject([
      {
        code: 'target_rejected',
        message: 'The URL must have a host that LEASEHOLD_FETCH_ALLOWED_HOSTS lists.',
      },
    ]);
  });

  test('calls a private host that the settings allow', async () => {
    const settings = { LEASEHOLD_FETCH_ALLOWED_HOSTS: `127.0.0.1:${inner.port}` };
    const urls = [inner.url('/hook')];
    expect(await send('http.request', urls, settings)).toEqual({ requests: urls, dead: [] });
    expect(calls).toBe(1);
  });
});
