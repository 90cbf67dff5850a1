import { createServer } from 'node:http';
import type { ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { afterAll, expect, test, vi } from 'vitest';

import { startWorker } from '../../support/start-worker.ts';
import { FREE_PLAN, limitsHit, withLimits } from '../support/cloudflare/host.ts';

/** Each route repeats something until it is rejected or cut off. */
const PROBE = `
import { DurableObject, env, exports, waitUntil } from 'cloudflare:workers';
const self = (path) => exports.default({ props: {} }).fetch('https://self' + path).then((r) => r.text());
const object = (name) => exports.Probe.getByName(name);
const count = async (call) => { for (let n = 0; ; n++) try { await call(); } catch { return n; } };
const hold = (name) => fetch(env.TARGET + '/hold/' + name).then((r) => r.text());
const routes = {
  nothing: () => 0,
  fetch: () => fetch(env.TARGET).then((r) => r.text()),
  subrequests: async () => (await self('/fetch'), count(routes.fetch)),
  invocations: () => count(() => self('/nothing')),
  serviceCalls: () => count(() => object('idle').nothing()),
  depth: () => self('/depth').then((below) => Number(below) + 1, () => 0),
  circle: () => object('circle').start('circle'),
  back: () => object('circle').nothing(),
  four: () => Promise.all([1, 2, 3, 4].map(() => hold('connections'))),
  connections: () => Promise.all([self('/four'), self('/four')]),
  hold: () => hold('waitUntil'),
  waitUntil: () => waitUntil(self('/hold')),
  alarm: () => object('alarm').start('alarm'),
};
export default { fetch: async (request) => new Response(String(await routes[new URL(request.url).pathname.slice(1)]())) };
export class Probe extends DurableObject {
  nothing() {}
  start(task) { this.task = task; return this.ctx.storage.setAlarm(Date.now()); }
  async alarm() {
    if (this.task === 'alarm') await hold('alarm');
    if (this.task === 'circle') console.log('rounds: ' + (await count(() => self('/back'))));
  }
}`;
const SHORT_MS = 2000;
const POLLING = { timeout: 20_000 };

/** Responses that are not sent yet, by name. */
const held: Record<string, ServerResponse[]> = { connections: [], waitUntil: [], alarm: [] };
const target = createServer((request, response) => {
  if (held[request.url?.replace('/hold/', '') ?? '']?.push(response) === undefined) response.end();
});
await new Promise<void>((resolve) => target.listen(0, '127.0.0.1', resolve));
const logs: string[] = [];
const worker = await startWorker({
  build: withLimits(
    {
      name: 'probe',
      compatibilityDate: '2026-11-17',
      compatibilityFlags: [],
      code: PROBE,
      vars: {},
      classes: ['Probe'],
    },
    { ...FREE_PLAN, serviceCalls: 60, waitUntilMs: SHORT_MS, alarmMs: 2 * SHORT_MS },
  ),
  env: { TARGET: `http://127.0.0.1:${(target.address() as AddressInfo).port}` },
  log: (line) => void logs.push(line),
});
afterAll(async () => {
  await worker.stop();
  target.close();
});

const call = async (route: string) => await (await fetch(`${worker.url}/${route}`)).text();

test.concurrent.for([
  { limit: 'subrequests', allowed: 48 }, // after a call of the Worker, and that call's fetch
  { limit: 'invocations', allowed: 31 },
  { limit: 'serviceCalls', allowed: 60 },
  { limit: 'depth', allowed: 16 },
])('each request has its own limit of $limit', async ({ limit, allowed }) => {
  expect([await call(limit), await call(limit)]).toEqual([`${allowed}`, `${allowed}`]);
  await vi.waitFor(() => expect(limitsHit(logs)).toContain(limit), POLLING);
});

test.concurrent('the depth grows when an alarm calls a Worker that calls its object', async () => {
  await call('circle');
  await vi.waitFor(() => expect(logs).toContain('rounds: 8'), POLLING);
});

test.concurrent('the invocations of a request share six connections', async () => {
  const waiting = held['connections'] ?? [];
  const called = call('connections');
  await vi.waitFor(() => expect(waiting).toHaveLength(6), POLLING);
  await call('fetch');
  expect(waiting).toHaveLength(6);
  waiting[0]?.flushHeaders();
  await vi.waitFor(() => expect(waiting).toHaveLength(7), POLLING);
  for (const response of waiting) response.end();
  await vi.waitFor(() => expect(waiting).toHaveLength(8), POLLING);
  waiting[7]?.end();
  await called;
});

test.concurrent.for(['waitUntil', 'alarm'])(
  'work in %s is cut off when its time is over',
  async (route) => {
    await call(route);
    await vi.waitFor(() => expect(held[route]?.[0]?.destroyed).toBe(true), POLLING);
    await vi.waitFor(() => expect(limitsHit(logs)).toContain(`${route}Ms`), POLLING);
  },
);
