/** Receivers that answer oddly, or ask for a pause. */
import { once } from 'node:events';
import { createServer, type AddressInfo, type Socket } from 'node:net';
import { gzipSync } from 'node:zlib';
import { describe, expect, onTestFinished, test } from 'vitest';

import { readProblems } from '../../../shared/health/problems.ts';
import { advanceClock } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { createWebhookApp, KEY } from './support/webhook-app.ts';

const db = await useDatabase({ clock: 'shared' });

/** Writes these bytes to each request, and never closes a connection. */
async function startRawReceiver(response: Buffer) {
  const open = new Set<Socket>();
  const server = createServer((socket) => {
    open.add(socket.on('error', () => undefined).on('close', () => open.delete(socket)));
    socket.once('data', () => socket.write(response));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => void server.close());
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, open };
}

const raw = (head: string, body: string | Buffer = '') =>
  Buffer.concat([
    Buffer.from(`HTTP/1.1 ${head}\r\ncontent-length: ${Buffer.byteLength(body)}\r\n\r\n`),
    Buffer.from(body),
  ]);

test.for([
  ['the status 999', raw('999 Denied', 'no'), 'http_999'],
  ['an upgrade', raw('101 Go\r\nconnection: upgrade\r\nupgrade: websocket'), 'http_101'],
  ['no HTTP', Buffer.from('SSH-2.0\r\n'), 'http_unreachable'],
  ['a long error of control characters', raw('500 No', '\u0001'.repeat(4000)), 'http_500'],
  ['a long error in Chinese', raw('500 No', '错'.repeat(4000)), 'http_500'],
  ['a 204 with a body', raw('204 Fine', 'body'), undefined],
  ['a 304', raw('304 Same'), 'http_redirect'],
  ['an empty 200', raw('200 OK\r\ncontent-type: application/json'), undefined],
  ['gzip, unasked', raw('200 OK\r\ncontent-encoding: gzip', gzipSync('ok')), undefined],
  ['invalid UTF-8', raw('200 OK', Buffer.of(0xff, 0xfe, 0)), undefined],
  [
    'early hints',
    Buffer.concat([Buffer.from('HTTP/1.1 103 Soon\r\n\r\n'), raw('200 OK')]),
    undefined,
  ],
] as const)("%s is never the app's fault, and leaks no socket", async ([, response, code]) => {
  const { url, open } = await startRawReceiver(response);
  const { jobs, send, register, errors } = await createWebhookApp(db);
  const [job] = await send(register('a', '', { url }));
  expect(await jobs.get(job)).toMatchObject({ state: code ? 'retrying' : 'succeeded' });
  const stored = await db.select(
    `select concat(error ->> 'endpoint', ' ', error ->> 'code') from leasehold.job_events where type = 'failed'`,
  );
  expect([stored, errors]).toEqual([code ? [`a ${code}`] : [], []]);
  await expect.poll(() => open.size).toBe(0);
});

test('a secret that is echoed between NULs is masked', async () => {
  const { url } = await startRawReceiver(raw('200 OK', Buffer.from(KEY, 'utf16le')));
  const { jobs, send, register } = await createWebhookApp(db);
  const [job] = await send(register('a', '', { url }));
  expect((await jobs.get(job))?.result?.body).toBe('whsec_***');
});

describe('a 429 with a time', () => {
  const where = { tag: 'endpoint:busy' };
  async function refuse(definition = {}) {
    const app = await createWebhookApp(db, { definition });
    const added = await app.send(...Array<string>(6).fill(app.register('busy', '/429?wait=120')));
    const count = () => app.jobs.count(app.deliver);
    return { ...app, added, count };
  }

  test('pauses only its endpoint, for that time, and uses no attempt', async () => {
    const { jobs, send, register, requests, runUntil, added, count } = await refuse({
      maxAttempts: 1,
    });
    await send('busy');
    await runUntil(119_000);
    expect(requests).toHaveLength(2);
    const { jobs: refused } = await jobs.list({ state: 'retrying' });
    expect(refused).toMatchObject([1, 2].map(() => ({ error: { code: 'http_429' } })));
    await send(register('other', '/200'));
    expect(await count()).toMatchObject({ succeeded: 1, retrying: 2 });
    await runUntil(5000);
    expect(requests).toHaveLength(5);
    register('busy', '/200');
    await runUntil(130_000);
    expect(await jobs.get(added[0])).toMatchObject({ state: 'succeeded' });
    expect(await count()).toMatchObject({ succeeded: 8 });
  });

  test('raises no alert, even for a lone customer', { tags: 'slow' }, async () => {
    const { runUntil, alerts, errors } = await refuse();
    await runUntil(30 * 60_000);
    expect([alerts, errors, (await readProblems(db.sql)).problems]).toEqual([[], [], []]);
  });

  test('uses an attempt after 20 refusals', { tags: 'slow' }, async () => {
    const { send, register, runUntil, requests, deaths } = await createWebhookApp(db, {
      definition: { maxAttempts: 1 },
    });
    await send(register('busy', '/429?wait=1'));
    await runUntil(30 * 60_000);
    expect([requests.length, deaths]).toMatchObject([21, [{ status: 429 }]]);
  });

  test('ends with runRetries', async () => {
    const { jobs, register } = await refuse();
    register('busy', '/200');
    expect(await jobs.runRetries({ where })).toMatchObject({ count: 2 });
    expect(await jobs.runDue()).toMatchObject({ succeeded: 6 });
  });

  test('outlasts a deploy', async () => {
    await refuse();
    const next = await createWebhookApp(db, { definition: { timeout: '20 s' } });
    await next.send(next.register('busy', '/200'));
    expect(next.requests).toEqual([]);
    await advanceClock(db.pool, '125 s');
    expect(await next.jobs.runDue()).toMatchObject({ succeeded: 7 });
  });

  test.for(['cancel', 'erase'] as const)('frees its slot after the action %s', async (action) => {
    const { jobs, register, count } = await refuse();
    register('busy', '/200');
    const [refused] = (await jobs.list({ state: 'retrying' })).jobs;
    await jobs.cancel(refused.id);
    const erase = { where: { ...where, state: 'cancelled' } } as const;
    const dryRun = action !== 'erase';
    expect(await jobs.deleteMany(erase, { reason: 'Erasure', dryRun })).toMatchObject({ count: 1 });
    await jobs.runDue();
    expect(await count()).toMatchObject({ succeeded: 4, retrying: 1 });
    expect((await readProblems(db.sql)).problems).toEqual([]);
  });

  test('holds back a dead job that is retried', async () => {
    const { jobs, send, register, requests, runUntil } = await createWebhookApp(db);
    const [dead] = await send(register('busy', '/410'));
    await send(register('busy', '/429?wait=120'), 'busy');
    register('busy', '/200');
    await jobs.retry(dead);
    await jobs.runDue();
    expect(requests).toHaveLength(3);
    await runUntil(125_000);
    expect(await jobs.get(dead)).toMatchObject({ state: 'succeeded' });
  });
});
