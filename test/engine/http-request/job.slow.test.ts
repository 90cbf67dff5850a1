/** The ready-made job and a receiver that falls silent, in real time. */
import { afterAll, beforeEach, describe, expect, test } from 'vitest';

import { httpRequest } from '../../../functions/package/http-request.ts';
import { signingKey } from '../../../infra/dev/secrets.ts';
import { useApp } from '../../support/app.ts';
import { startLoopbackServer } from '../../support/loopback-server.ts';

const app = await useApp({
  jobs: [
    httpRequest({ secrets: [signingKey()], allowedHosts: ['127.0.0.1:*'] }, { queue: 'http' }),
  ],
});
const receiver = await startLoopbackServer();
const received: unknown[] = [];
receiver.serve(({ url }, response) => {
  received.push(url);
  if (url === '/falls-silent') response.writeHead(200).write('begun');
});
afterAll(() => receiver.close());
beforeEach(async () => {
  received.length = 0;
});

const limitAttempts = (seconds: number) =>
  app.call('PUT', '/v1/queues/http', { body: { timeout_seconds: seconds } });

async function run(payload: unknown) {
  const added = await app.call('POST', '/v1/jobs', { body: { type: 'http.request', payload } });
  const work = (await app.call('POST', '/v1/work', { body: { queue: 'http' } })).body;
  return { work, job: (await app.call('GET', `/v1/jobs/${String(added.body['id'])}`)).body };
}

describe('the request and its response', () => {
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
