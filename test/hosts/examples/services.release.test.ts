/** The examples for code that talks to an app with Leasehold from outside: Python, plain SQL and a receiver of signed requests. */
import { randomBytes } from 'node:crypto';
import { cpSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';

import { freePort } from '../../../infra/dev/processes.ts';
import { signingKey } from '../../../infra/dev/secrets.ts';
import { ROOT } from '../../../infra/dev/state-folder.ts';
import { OWN_INSPECTOR_PORT, WITHOUT_DEV_WAKE_UPS } from '../package/support/app.ts';
import type { Program } from '../../support/program.ts';
import { startReceiver } from '../../support/receiver.ts';
import { openExample } from './support/example.ts';
import type { Example } from './support/example.ts';

const LONG_MS = 300_000;
const POLLING = { timeout: 60_000 };
const EXAMPLES = join(ROOT, 'docs/examples');
const WEBHOOK_KEY = signingKey();
const MORE_JOBS = `
  import { orderJobs } from '../python/orders.ts';
  import { httpRequest } from 'leasehold/http-request';
  const sendWebhook = httpRequest((env) => ({ secrets: [env.WEBHOOK_KEY], allowedHosts: ['127.0.0.1:*'] }));
`;

let example: Example;
let server: Program;
let env: Readonly<Record<string, string>>;
const programs: Program[] = [];

beforeAll(async () => {
  const port = await freePort();
  example = await openExample('cloudflare-hono', ['standardwebhooks']);
  const { app, databaseUrl } = example;
  for (const name of ['python', 'webhook-receiver']) {
    cpSync(join(EXAMPLES, name), join(app.folder, name), { recursive: true });
  }
  const orders = readFileSync(join(EXAMPLES, 'python/orders.ts'), 'utf8');
  app.write({ 'python/orders.ts': orders.replace(/'\.\..*?'/, `'leasehold'`) });
  const source = readFileSync(join(app.folder, 'src/index.ts'), 'utf8');
  app.write({
    'src/index.ts': MORE_JOBS + source.replace('jobs: [', 'jobs: [sendWebhook, ...orderJobs, '),
  });
  const settings = {
    LEASEHOLD_AUTH_SECRET: randomBytes(32).toString('base64url'),
    WEBHOOK_KEY,
  };
  const lines = Object.entries(settings).map(([name, value]) => `${name}=${value}\n`);
  app.write({ '.dev.vars': lines.join('') });
  const args = ['run', 'dev', '--', '--port', String(port), OWN_INSPECTOR_PORT];
  server = app.start('npm', args, { DATABASE_URL: databaseUrl, ...WITHOUT_DEV_WAKE_UPS });
  programs.push(server);
  await server.until('Ready on');
  const scopes = ['enqueue', 'work', 'operate', 'read', 'outbox'].flatMap((scope) => [
    '--scope',
    scope,
  ]);
  const events = ['--event', 'order.placed', '--event', 'order.paid'];
  const token = await app.run(
    'npx',
    ['leasehold', 'token', '--actor', 'me', '--all-queues', ...scopes, ...events],
    settings,
  );
  env = {
    LEASEHOLD_URL: `http://127.0.0.1:${port}/leasehold`,
    LEASEHOLD_TOKEN: token.trim(),
    PYTHONDONTWRITEBYTECODE: '1',
  };
}, LONG_MS);

afterAll(async () => {
  for (const program of programs) program.signal('SIGTERM');
  await Promise.all(programs.map(({ exit }) => exit));
  await example.close();
}, LONG_MS);

describe('other languages', { timeout: LONG_MS }, () => {
  test('a job is added and run by Python', async () => {
    const worker = example.app.start('python3', ['python/worker.py'], env);
    programs.push(worker);
    expect(await example.app.run('python3', ['python/add_job.py', 'January'], env)).toMatch(
      /^added [0-9a-f-]{36}\n$/,
    );
    await worker.until('done Report for January');
  });

  test('a job that plain SQL adds starts after the call that its page shows', async () => {
    await example.query(readFileSync(join(EXAMPLES, 'plain-sql/add-job.sql'), 'utf8'));
    const response = await fetch(`${env['LEASEHOLD_URL']}/v1/wake`, {
      method: 'POST',
      headers: { authorization: `Bearer ${env['LEASEHOLD_TOKEN']}` },
    });
    expect(response.status).toBe(202);
    await server.until('Welcome, ada@example.com!');
  });

  const statesOf = async (orderId: string) =>
    await example.query(
      `select string_agg(type || ' ' || (leasehold.get_job(id) ->> 'state'), ', ' order by type) as states
       from leasehold.jobs where type like 'order.%' and payload ->> 'orderId' = '${orderId}'`,
    );
  const PAID = [
    { states: 'order.receipt succeeded, order.remind cancelled, order.ship succeeded' },
  ];

  test('an event from Python starts one job, wakes a second and cancels a third', async () => {
    const publish = (type: string) =>
      example.app.run('python3', ['python/publish_event.py', type, '42'], env);
    await publish('order.placed');
    await expect
      .poll(() => statesOf('42'), POLLING)
      .toEqual([{ states: 'order.remind waiting, order.ship waiting' }]);
    expect(await publish('order.paid')).toMatch(/^published [0-9a-f-]{36}\n$/);
    await expect.poll(() => statesOf('42'), POLLING).toEqual(PAID);
  });

  test('so does an event from plain SQL', async () => {
    await expect
      .poll(() => example.query('select from leasehold.listeners'), POLLING)
      .toHaveLength(3);
    await example.query(readFileSync(join(EXAMPLES, 'plain-sql/publish-events.sql'), 'utf8'));
    const headers = { authorization: `Bearer ${env['LEASEHOLD_TOKEN']}` };
    await fetch(`${env['LEASEHOLD_URL']}/v1/wake`, { method: 'POST', headers });
    await expect.poll(() => statesOf('43'), POLLING).toEqual(PAID);
  });

  test('S1.12 workerd sends the signed bytes, the key and the token, and follows no redirect', async () => {
    const receiver = await startReceiver([WEBHOOK_KEY]);
    onTestFinished(() => receiver.close());
    await receiver.answer({ status: 307, headers: { location: receiver.url('/secret') } });
    const body = { z: '😀 naïve "quoted" \u2028', '10': [1, 2.5, null] };
    const id = await addRequest({ url: receiver.url('/in'), body });
    await expect
      .poll(
        () => example.query(`select error ->> 'code' as code from leasehold.dead_jobs`),
        POLLING,
      )
      .toEqual([{ code: 'http_redirect' }]);
    const headers = { 'webhook-id': id, 'idempotency-key': id, 'leasehold-fencing-token': '1' };
    expect(receiver.received).toMatchObject([{ path: '/in', verdicts: ['verified'], headers }]);
    expect(JSON.parse(Buffer.from(receiver.received[0]?.body ?? '', 'base64').toString())).toEqual(
      body,
    );
  });

  test('the example of a receiver accepts a signed request', async () => {
    const port = await freePort();
    const own = { WEBHOOK_KEY, PORT: String(port) };
    const receiver = example.app.start('node', ['webhook-receiver/server.ts'], own);
    programs.push(receiver);
    const url = `http://127.0.0.1:${port}/`;
    const sendUnsigned = async () => (await fetch(url)).status;
    await expect.poll(sendUnsigned, POLLING).toBe(401);
    await addRequest({ url, body: { order: 7 } });
    await receiver.until('"body":{"order":7}');
  });
});

async function addRequest(payload: object): Promise<string> {
  const response = await fetch(`${env['LEASEHOLD_URL']}/v1/jobs`, {
    method: 'POST',
    headers: {
      authorization: `Bearer ${env['LEASEHOLD_TOKEN']}`,
      'content-type': 'application/json',
    },
    body: JSON.stringify({ type: 'http.request', payload }),
  });
  expect(response.status).toBe(201);
  return ((await response.json()) as { id: string }).id;
}
