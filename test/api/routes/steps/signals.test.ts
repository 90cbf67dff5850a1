import { uuidv7 } from 'uuidv7';
import { expect, test } from 'vitest';

import { defineJob } from '../../../../shared/handlers/define-job.ts';
import { MAX_PAYLOAD_BYTES } from '../../../../shared/lib/limits.ts';
import { useApp } from '../../../support/app.ts';
import type { CallOptions } from '../../../support/app.ts';
import { signalsOf, startJob } from '../../support/steps.ts';

const app = await useApp({
  jobs: [defineJob({ queue: 'served', type: 'order', run: () => null })],
});

const post = (path: string, body: object, options?: CallOptions) =>
  app.call('POST', `/v1/${path}`, { body, ...options });

test('a signal pokes the queue of the job that waits for it, and so does its repeat', async () => {
  const job = await startJob(app, 'served');
  await job.waitFor('paid');
  await app.backgroundDone();
  app.launched.length = 0;
  expect((await post('jobs/signal', { job: job.id, name: 'other' })).body['outcome']).toBe(
    'buffered',
  );
  // Only a replay shows whether the code waits for that name too.
  await app.backgroundDone();
  expect(app.launched.splice(0)).toHaveLength(1);
  const signal = { name: 'paid', payload: { card: 'secret-4111' }, signal_id: uuidv7() };
  for (const pokes of [1, 2]) {
    expect((await post('jobs/signal', { job: job.id, ...signal })).body).toMatchObject({
      id: job.id,
      outcome: 'woken',
    });
    await app.backgroundDone();
    expect(app.launched).toHaveLength(pokes);
  }
  expect(await signalsOf(app, job.id)).toEqual([
    { name: 'other', payload: null },
    { name: 'paid', payload: signal.payload },
  ]);
});

test('a signal by key with an Idempotency-Key arrives once', async () => {
  const signal = { job: { queue: 'keyed', dedup_key: 'order-17' }, name: 'paid' };
  expect((await post('jobs/signal', signal)).body['outcome']).toBe('not_found');
  const { id } = await startJob(app, 'keyed', { dedup_key: 'order-17' });
  const send = () => post('jobs/signal', signal, { headers: { 'idempotency-key': 'k' } });
  await send();
  expect((await send()).body).toMatchObject({ id: id, outcome: 'buffered' });
  expect(await signalsOf(app, id)).toHaveLength(1);
});

test('S2.8 a token for other queues cannot signal a job, settle its steps or list its children', async () => {
  const job = await startJob(app, 'hidden', { dedup_key: 'k' });
  await job.begin('charge');
  const some = { queues: ['served'] };
  const answers = [
    await post('jobs/signal', { job: { queue: 'hidden', dedup_key: 'k' }, name: 'n' }, some),
    await post('jobs/signal', { job: job.id, name: 'n' }, some),
    await post(`jobs/${job.id}/resolve-step`, { name: 'charge', happened: true }, some),
    await app.call('GET', `/v1/jobs/${job.id}/children?step=s`, some),
  ];
  expect(answers.map(({ status, body }) => body['outcome'] ?? status)).toEqual([
    403,
    'not_found',
    404,
    404,
  ]);
});

test('a token that may add jobs cannot send signals, nor learn which keys exist', async () => {
  const { id } = await startJob(app, 'orders', { dedup_key: '42' });
  const statuses = async (scope: string) =>
    [
      await post('jobs/signal', { job: id, name: 'paid' }, { scope }),
      await post(
        'jobs/signal',
        { job: { queue: 'orders', dedup_key: '42' }, name: 'paid' },
        { scope },
      ),
      await post(
        'jobs/signal',
        { job: { queue: 'orders', dedup_key: '43' }, name: 'paid' },
        { scope },
      ),
    ].map(({ status, body }) => body['outcome'] ?? status);
  expect(await statuses('enqueue')).toEqual([403, 403, 403]);
  expect(await signalsOf(app, id)).toEqual([]);
  expect(await statuses('signal')).toEqual(['buffered', 'buffered', 'not_found']);
});

test('the wait gets the subject of the token as the sender', async () => {
  const job = await startJob(app, 'senders');
  await post(
    'jobs/signal',
    { job: job.id, name: 'paid', payload: { by: 'eve' } },
    { actor: 'bank' },
  );
  await job.waitFor('paid');
  const [step] = (await job.read()).steps;
  expect(JSON.parse(step?.result_json ?? '')).toMatchObject({ signal: 'paid', by: 'bank' });
});

test('lists, history and log show neither results of steps nor payloads of signals', async () => {
  const job = await startJob(app, 'private');
  await job.save('load', 'secret-result');
  await post('jobs/signal', { job: job.id, name: 'paid', payload: 'secret-payload' });
  await job.waitFor('paid');
  expect(JSON.stringify(await job.read())).toMatch(/secret-result.*secret-payload/);
  const shown = JSON.stringify([
    await app.call('GET', `/v1/jobs/${job.id}/events`),
    await app.call('GET', '/v1/jobs'),
    app.log,
  ]);
  expect(shown).toContain('signalled');
  expect(shown).not.toContain('secret-');
});

test('the payload of a signal can have 1 MiB, and no more', async () => {
  const { id } = await startJob(app, 'large');
  const send = (bytes: number) =>
    post('jobs/signal', { job: id, name: 'n', payload: 'x'.repeat(bytes - 2) });
  expect((await send(MAX_PAYLOAD_BYTES)).status).toBe(200);
  expect((await send(MAX_PAYLOAD_BYTES + 1)).body['problems']).toMatchObject([{ path: 'payload' }]);
});
