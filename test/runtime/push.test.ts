/** Signed pushes from the real runtime. Its own `fetch` decides which bytes are sent, not the one of Node. */
import { afterAll, beforeAll, beforeEach, expect, test } from 'vitest';

import { callValue } from '../../shared/database/call-sql.ts';
import { startReceiver } from '../push/support/receiver.ts';
import type { Receiver } from '../push/support/receiver.ts';
import { PUSH_KEY } from '../push/support/scripted-push.ts';
import { createDeployment } from '../support/deployment.ts';
import type { DeployedWorker, Deployment } from '../support/deployment.ts';

let receiver: Receiver;
let deployment: Deployment;
let worker: DeployedWorker;

beforeAll(async () => {
  receiver = await startReceiver([PUSH_KEY]);
  deployment = await createDeployment();
  worker = await deployment.start({
    LEASEHOLD_INSERT_POKES: 'off',
    LEASEHOLD_PUSH_SECRETS: PUSH_KEY,
    LEASEHOLD_PUSH_ALLOW_HTTP: 'on',
    LEASEHOLD_PUSH_ALLOWED_HOSTS: `127.0.0.1:${receiver.port}`,
  });
});
afterAll(async () => {
  await deployment.close();
  await receiver.close();
});
beforeEach(async () => {
  receiver.received.length = 0;
  await receiver.answer({ status: 200 });
});

async function configure(queue: string, path: string, leaseSeconds = 30): Promise<void> {
  await callValue(deployment.database.sql, 'configure_queue', {
    queue,
    actor: 'tests',
    settings: { delivery: 'push', target_url: receiver.url(path), lease_seconds: leaseSeconds },
  });
}

test('workerd sends exactly the bytes that were signed', async () => {
  await configure('bytes', '/in');
  const payload = { z: '😀 naïve "quoted" \u2028', '10': [1, 2.5, null], a: { b: true } };
  const id = await worker.enqueue({ queue: 'bytes', type: 'order.paid', payload });
  expect(await worker.poke('bytes')).toMatchObject({ outcome: 'succeeded' });
  const [received] = receiver.received;
  expect(received?.verdicts).toEqual(['verified']);
  expect(received?.headers).toMatchObject({
    'webhook-id': id,
    'idempotency-key': id,
    'leasehold-fencing-token': '1',
  });
  expect(JSON.parse(Buffer.from(received?.body ?? '', 'base64').toString())).toEqual(payload);
});

test('workerd does not follow redirects', async () => {
  await configure('redirected', '/in');
  await worker.enqueue({ queue: 'redirected', type: 'order.paid', payload: {} });
  await receiver.answer({ status: 307, headers: { location: receiver.url('/secret') } });
  expect(await worker.poke('redirected')).toMatchObject({
    outcome: 'retrying',
    code: 'http_redirect',
  });
  expect(receiver.received.map(({ path }) => path)).toEqual(['/in']);
});

test('a request to a receiver that hangs is aborted, and the Worker continues', async () => {
  await configure('hangs', '/hang', 2);
  await worker.enqueue({ queue: 'hangs', type: 'order.paid', payload: {} });
  expect(await worker.poke('hangs')).toMatchObject({ outcome: 'retrying', code: 'push_timeout' });
  await configure('bytes', '/in');
  await worker.enqueue({ queue: 'bytes', type: 'order.paid', payload: {} });
  expect(await worker.poke('bytes')).toMatchObject({ outcome: 'succeeded' });
});
