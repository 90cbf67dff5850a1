/** The ready-made job, with a real receiver that checks each request with the package `standardwebhooks`. */
import type { IncomingHttpHeaders } from 'node:http';
import { text } from 'node:stream/consumers';
import { Webhook } from 'standardwebhooks';
import { afterAll, beforeEach, describe, expect, test } from 'vitest';

import { httpRequest } from '../../../functions/package/http-request.ts';
import type { HttpRequestOptions } from '../../../functions/package/http-request.ts';
import { signingKey } from '../../../infra/dev/secrets.ts';
import { callSql } from '../../../shared/database/call-sql.ts';
import { useApp } from '../../support/app.ts';
import type { Answer, Overrides } from '../../support/app.ts';
import { makeDue } from '../../support/sql/lease-core.ts';
import { startLoopbackServer } from '../../support/loopback-server.ts';

interface Received {
  readonly method: string | undefined;
  readonly headers: IncomingHttpHeaders;
  readonly body: string;
}

const HEADERS: Readonly<Record<number, Record<string, string>>> = {
  302: { location: '/200' },
  503: { 'retry-after': '1000' },
};

const [KEY, OLD_KEY] = [signingKey(), signingKey()];
const OPTIONS = { secrets: [KEY, OLD_KEY], allowedHosts: ['127.0.0.1:*', '127.0.0.1:2'] };

const app = await useApp({
  jobs: [
    httpRequest(OPTIONS, { queue: 'http' }),
    httpRequest(() => ({ ...OPTIONS, secrets: [undefined] }), { type: 'keyless', queue: 'http' }),
  ],
});
const receiver = await startLoopbackServer();
const received: Received[] = [];
/** What the next requests get, whatever their path. */
const statuses: number[] = [];

// The receiver responds with the status in the path. `/endless` never stops, `/breaks` closes the
// connection, `/falls-silent` stops in mid-body, and `/silent` never responds.
receiver.serve((request, response) => {
  const { method, url, headers } = request;
  const more = (): void => {
    while (response.write('x'.repeat(10_000)));
  };
  const respond = (body: string): void => {
    received.push({ method, headers, body });
    if (url === '/endless') {
      response.on('drain', more);
      more();
    } else if (url === '/falls-silent') {
      response.writeHead(200).write('begun');
    } else if (url === '/breaks') {
      response.writeHead(200, { 'content-length': '100' });
      response.write('only the sta', () => response.destroy());
    } else if (url !== '/silent') {
      const status = statuses.shift() ?? Number(url?.slice(1, 4));
      response.writeHead(status, HEADERS[status] ?? {}).end(`answer ${status}\u0000`);
    }
  };
  void text(request).then(respond);
});
afterAll(() => receiver.close());
beforeEach(async () => {
  received.length = 0;
});

async function add(payload: unknown, fields: object = {}): Promise<string> {
  const body = { queue: 'http', type: 'http.request', payload, ...fields };
  const added = await app.call('POST', '/v1/jobs', { body });
  expect(added.status).toBe(201);
  return added.body['id'] as string;
}

async function workOnce(overrides?: Overrides): Promise<Answer['body']> {
  const request = await app.request('POST', '/v1/work', { body: { queue: 'http' } });
  return (await app.callApp({ deps: app.deps(overrides) }, request)).body;
}

async function run(payload: unknown, fields?: object) {
  const id = await add(payload, fields);
  const work = await workOnce();
  return { work, job: (await app.call('GET', `/v1/jobs/${id}`)).body };
}

/** Returns the body, or throws if the signature is wrong. */
function verify(request: Received | undefined, key = KEY): unknown {
  return new Webhook(key).verify(request?.body ?? '', request?.headers as Record<string, string>);
}

describe('the request is signed by Standard Webhooks', () => {
  test.each([
    ['emoji and other scripts', '{"text":"😀 naïve Ω 漢字 \\ud83d\\ude00"}'],
    ['1.0 and large numbers', '{"a":1.0,"b":9007199254740991,"c":1e21,"d":-0.5}'],
    ['odd key order', '{"zebra":1,"b":2,"10":3,"2":4,"a":{"y":1,"x":2}}'],
    ['control characters and quotes', '{"a":"\\t\\n\\"\\u2028\\u001f"}'],
    ['text', '"just text"'],
    ['null', 'null'],
  ])('a body with %s', async (_name, json) => {
    const body: unknown = JSON.parse(json);
    await run({ url: receiver.url('/200'), body });
    expect(verify(received[0])).toEqual(body);
  });

  test('with both keys, and with no other', async () => {
    await run({ url: receiver.url('/200'), body: 1 });
    expect([verify(received[0], KEY), verify(received[0], OLD_KEY)]).toEqual([1, 1]);
    expect(() => verify(received[0], signingKey())).toThrow('No matching signature');
  });

  test('a GET has no body, and signs none', async () => {
    await run({ url: receiver.url('/200'), method: 'GET', body: { left: 'out' } });
    expect(received).toMatchObject([{ method: 'GET', body: '' }]);
    expect(() => verify(received[0])).not.toThrow();
  });

  test('a retry after two hours has a new time and signature', async () => {
    const id = await add({ url: receiver.url('/500'), body: 1 });
    await workOnce({ clock: { now: () => Date.now() - 7_200_000 } });
    await makeDue(app.database.pool, id);
    await workOnce();
    expect(() => verify(received[0])).toThrow('too old');
    expect(verify(received[1])).toBe(1);
  });

  test('without a key nothing is sent, and the job is tried again', async () => {
    const { work, job } = await run({ url: receiver.url('/200') }, { type: 'keyless' });
    expect(work).toMatchObject({ outcome: 'retrying' });
    expect(JSON.stringify(job['attempts'])).toContain('httpRequest.secrets must be');
    expect(received).toEqual([]);
  });
});

test('S1.12 the fencing token grows and the idempotency key stays, also after a retry of the dead job', async () => {
  statuses.push(500, 410, 200);
  const id = await add({ url: receiver.url('/'), body: 1 });
  expect(await workOnce()).toMatchObject({ outcome: 'retrying' });
  await makeDue(app.database.pool, id);
  expect(await workOnce()).toMatchObject({ outcome: 'dead' });
  await callSql(app.database.sql, 'retry', { job_ids: [id], reason: 'repaired', actor: 'maria' });
  expect(await workOnce()).toMatchObject({ outcome: 'succeeded' });

  const sent = (name: string) => received.map(({ headers }) => headers[name]);
  expect(sent('leasehold-fencing-token')).toEqual(['1', '2', '3']);
  expect(sent('leasehold-attempt').slice(0, 2)).toEqual(['1', '2']);
  expect(sent('idempotency-key')).toEqual([id, id, id]);
  expect(sent('webhook-id')).toEqual([id, id, id]);
});

test('S1.18 no URL, body, key or response is written to the log', async () => {
  await run({ url: receiver.url('/500?private'), body: 'private' });
  await run({ url: 'http://127.0.0.1:2/private', body: 'private' });
  expect(app.log.text).toContain('http_unreachable');
  expect(app.log.text).not.toMatch(/private|answer 500|whsec_/);
});

test.each([
  ['secrets', { secrets: [] }],
  ['secrets', { secrets: ['whsec_hunter2'] }],
  ['allowedHosts', { allowedHosts: undefined }],
  ['allowedHosts', { allowedHosts: 'example.com' }],
  ['allowedHosts', { allowedHosts: ['https://example.com'] }],
  ['allowedHosts', { allowedHosts: ['user@example.com'] }],
  ['allowedHosts', { allowedHosts: ['*.example.com'] }],
  ['allowHttp', { allowHttp: 'off' }],
])('a wrong option is rejected at once, by its name: %s %j', (name, wrong) => {
  const define = () => httpRequest({ ...OPTIONS, ...wrong } as HttpRequestOptions);
  expect(define).toThrow(`httpRequest.${name} `);
  expect(define).not.toThrow('hunter2');
});

describe('the request and its response', () => {
  test('sends the body with the idempotency key and the trace, and stores the answer', async () => {
    const traceparent = '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01';
    const body = JSON.parse('{"order":7,"__proto__":{"kept":true}}') as unknown;
    const { work, job } = await run(
      {
        url: receiver.url('/200'),
        body,
        headers: {
          'X-Team': 'a',
          Host: 'forged',
          'Content-Length': '3',
          Trailer: 'x',
          Expect: '100-continue',
          'Idempotency-Key': 'x',
          'Webhook-Id': 'x',
          'Leasehold-Fencing-Token': '99',
        },
      },
      { headers: { traceparent } },
    );
    expect(work).toMatchObject({ outcome: 'succeeded' });
    expect(job['result']).toEqual({ status: 200, body: 'answer 200' });
    expect(received).toMatchObject([
      {
        method: 'POST',
        headers: {
          'x-team': 'a',
          'idempotency-key': job['id'],
          'webhook-id': job['id'],
          'leasehold-fencing-token': '1',
          traceparent,
          'content-type': 'application/json',
        },
        body: JSON.stringify(body),
      },
    ]);
    expect(received[0]?.headers.host).toMatch(/^127\.0\.0\.1:/);
  });

  test.each([
    [408, 'retrying', 'http_408'],
    [425, 'retrying', 'http_425'],
    [429, 'retrying', 'http_429'],
    [500, 'retrying', 'http_500'],
    [503, 'retrying', 'http_503'],
    [400, 'dead', 'http_400'],
    [404, 'dead', 'http_404'],
    [410, 'dead', 'http_410'],
    [302, 'dead', 'http_redirect'],
  ])('an answer of %i is %s', async (status, outcome, code) => {
    const { work } = await run({ url: receiver.url(`/${status}`), body: {} });
    expect(work).toMatchObject({ outcome, code });
    expect(received).toHaveLength(1);
  });

  test('a refused connection is retried', { tags: 'slow' }, async () => {
    const { work } = await run({ url: 'http://127.0.0.1:2/', body: {} });
    expect(work).toMatchObject({ outcome: 'retrying', code: 'http_unreachable' });
  });

  test('the next attempt waits as long as Retry-After says', async () => {
    const { job } = await run({ url: receiver.url('/503'), body: {} });
    const [attempt] = job['attempts'] as { ended_at: string }[];
    const waits = Date.parse(job['run_at'] as string) - Date.parse(attempt?.ended_at ?? '');
    expect(Math.round(waits / 1000)).toBe(1000);
  });

  test('a 200 whose body breaks off counts as a success, and is not sent again', async () => {
    const { work, job } = await run({ url: receiver.url('/breaks'), body: {} });
    expect(work).toMatchObject({ outcome: 'succeeded' });
    expect(job['result']).toMatchObject({ status: 200 });
    expect(received).toHaveLength(1);
  });

  test('an endless answer is cut off', async () => {
    const { work, job } = await run({ url: receiver.url('/endless'), body: {} });
    expect(work).toMatchObject({ outcome: 'succeeded' });
    expect((job['result'] as { body: string }).body.length).toBeLessThanOrEqual(4000);
  });

  test.each([
    { url: 'ftp://x/' },
    { url: 'javascript:1' },
    { url: '' },
    {},
    { url: 'https://x/', method: 'TRACE' },
  ])('a payload that cannot be sent is rejected: %j', async (payload) => {
    const { body } = await app.call('POST', '/v1/jobs', {
      body: { type: 'http.request', payload },
    });
    expect(body['detail']).toContain('does not match its schema');
  });
});

describe('a receiver that falls silent, in real time', { tags: 'slow' }, () => {
  const limitAttempts = (seconds: number) =>
    app.call('PUT', '/v1/queues/http', { body: { timeout_seconds: seconds } });

  test.each([
    ['with enough time', 900],
    ['near the time limit of the queue', 3],
  ])('a 200 whose body stops in the middle counts as a success, %s', async (_name, seconds) => {
    await limitAttempts(seconds);
    const { work, job } = await run({ url: receiver.url('/falls-silent') });
    expect(work).toMatchObject({ outcome: 'succeeded' });
    expect(job['result']).toEqual({ status: 200, body: 'begun' });
    expect(received).toHaveLength(1);
  });

  test('a receiver that never answers is a failed attempt at the time limit of the queue', async () => {
    await limitAttempts(2);
    expect((await run({ url: receiver.url('/silent') })).work).toMatchObject({
      outcome: 'retrying',
      code: 'run_deadline_exceeded',
    });
  });
});
