/** The emulator for AWS enforces what AWS documents. Otherwise the tests that run on it would prove little. */
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import type { ServerResponse } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { build } from 'esbuild';
import { afterAll, expect, onTestFinished, test, vi } from 'vitest';
import { startLoopbackServer } from '../../support/loopback-server.ts';
import { startCloud, type CloudOptions, type FunctionOptions } from '../support/lambda/cloud.ts';
import { responseTo } from '../support/lambda/http-events.ts';

const SOON = { timeout: 60_000 };
const folder = mkdtempSync(join(tmpdir(), 'leasehold-probe-'));
await build({
  entryPoints: [join(import.meta.dirname, '../support/lambda/probe.ts')],
  outfile: join(folder, 'probe.cjs'),
  bundle: true,
  platform: 'node',
});
afterAll(() => rmSync(folder, { recursive: true }));

async function deploy(account: CloudOptions = {}, options: Partial<FunctionOptions> = {}) {
  const cloud = await startCloud(account);
  const server = await startLoopbackServer();
  onTestFinished(() => cloud.close().then(() => server.close()));
  const held: ServerResponse[] = [];
  server.serve((_request, response) => void held.push(response));
  const logs: string[] = [];
  const probe = cloud.deploy({
    name: 'probe',
    folder,
    handler: 'probe.handler',
    env: {},
    timeoutMs: 60_000,
    log: (line) => void logs.push(line),
    ...options,
  });
  return { cloud, probe, logs, held, waits: { waitFor: server.url('/') } };
}

test('a container runs one invocation at a time, and beyond the quota requests get 429 and events wait', async () => {
  const { cloud, probe, held, waits } = await deploy({ quota: 2 });
  const both = Promise.all([probe.invoke(waits), probe.invoke(waits)]);
  await vi.waitFor(() => expect(held).toHaveLength(2), SOON);
  expect(responseTo(await probe.invoke({})).status).toBe(429);
  cloud.invokeAsync('probe', waits);
  expect([probe.running, cloud.violations.length]).toEqual([2, 2]);

  for (const response of held.splice(0)) response.end();
  const [first, second] = await both;
  expect(first).not.toEqual(second);
  await vi.waitFor(() => expect(held).toHaveLength(1), SOON);
  expect([probe.started, probe.peak, cloud.deadLetters]).toEqual([2, 2, []]);
});

test.runIf(process.platform === 'linux')(
  'a container is frozen after its response, and goes on with its next invocation',
  async () => {
    const { probe, logs, waits } = await deploy();
    const outcome = await probe.invoke({ logLater: 'thawed' });
    const pid = String('result' in outcome && outcome.result);
    const state = () => readFileSync(`/proc/${pid}/status`, 'utf8');
    await vi.waitFor(() => expect(state()).toContain('T (stopped)'), SOON);
    void probe.invoke(waits);
    await vi.waitFor(() => expect(logs).toEqual(['thawed']), SOON);
  },
);

test('an invocation is ended at its time-out', async () => {
  const { cloud, probe, waits } = await deploy({}, { timeoutMs: 100 });
  expect(await probe.invoke(waits)).toEqual({ kind: 'timed_out' });
  expect(cloud.violations).toEqual(['probe timed out.']);
});

test.each([
  ['Terminate', 17, [{ chain: 4 }]],
  ['Allow', 20, []],
] as const)(
  'with RecursiveLoop: %s, a chain of 20 invocations has %i',
  async (recursiveLoop, sent, dropped) => {
    const { cloud } = await deploy({}, { recursiveLoop, concurrency: 1 });
    cloud.invokeAsync('probe', { chain: 20 });
    await cloud.settled();
    expect([cloud.deepest, cloud.deadLetters]).toEqual([sent, dropped]);
    expect(cloud.violations).toHaveLength(dropped.length);
  },
);

test('Scheduler runs a schedule late, and starts a new chain', async () => {
  const { cloud, probe } = await deploy();
  const scheduleAt = Math.ceil(Date.now() / 1000) * 1000 + 600_000;
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
  onTestFinished(() => void vi.useRealTimers());
  await probe.invoke({ scheduleAt }, 9);
  await vi.advanceTimersByTimeAsync(scheduleAt + 58_000 - Date.now());
  expect(cloud.invocations).toEqual([]);
  await vi.advanceTimersToNextTimerAsync();
  expect(cloud.invocations).toMatchObject([{ event: {}, depth: 1 }]);
});
