/** Disrupts a real worker process in the middle of a job, on a peer and on Leasehold, and counts the copies of that job. */
import { fork } from 'node:child_process';
import type { ChildProcess } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, onTestFinished, test } from 'vitest';

import { createCuttableProxy } from '../../../dashboard/browser/support/cuttable-proxy.ts';
import type { CuttableProxy } from '../../../dashboard/browser/support/cuttable-proxy.ts';
import { kill } from '../../../support/processes.ts';

export interface WorkerSettings {
  readonly system: 'bullmq' | 'pg-boss' | 'leasehold';
  readonly url: string;
  /** Of BullMQ's worker, of pg-boss's queue, or of our definition. */
  readonly options: object;
  /** The `timeout` of our `stop`. */
  readonly stopMs?: number;
}

/** The 45 s that outlast a default lease, at a tenth of the scale. */
const DISRUPTION_MS = 4500;
/** Longer than a reconnect and a poll, so that a copy too many would start. */
const WATCH_MS = 3000;

const block = (worker: ChildProcess) => worker.send({ blockMs: DISRUPTION_MS });
const cut = (_: ChildProcess, proxy: CuttableProxy) => proxy.cut();
const DISRUPTIONS = {
  'an outage, with one process': [1, cut],
  'an outage of one of two processes': [2, cut],
  'a blocked event loop, with one process': [1, block],
  'a blocked event loop in one of two processes': [2, block],
  SIGTERM: [2, (worker: ChildProcess) => worker.kill('SIGTERM')],
  SIGKILL: [2, kill],
} as const;

type Disruption = keyof typeof DISRUPTIONS;
type Copies = Readonly<Record<'runs' | 'atOnce', number>>;
export const ONCE: Copies = { runs: 1, atOnce: 1 };
export const IN_TURN: Copies = { runs: 2, atOnce: 1 };
export const OVERLAPPING: Copies = { runs: 2, atOnce: 2 };

export function testDisruptions(
  theirs: WorkerSettings,
  ours: WorkerSettings,
  rows: Record<Disruption, [theirs: Copies, ours: Copies]>,
): void {
  test.each(Object.keys(rows) as Disruption[])(
    'no more copies of a job run at once than on the peer: %s',
    async (name) => {
      const seen = await Promise.all([
        disrupt(name, theirs, rows[name][0]),
        disrupt(name, ours, rows[name][1]),
      ]);
      expect(seen).toEqual(rows[name]);
      expect(seen[1].atOnce).toBeLessThanOrEqual(seen[0].atOnce);
    },
  );
}

/** @param least it waits for these counts, so that a slow machine cannot lower them */
async function disrupt(
  disruption: Disruption,
  settings: WorkerSettings,
  least: Copies,
): Promise<Copies> {
  const [processes, begin] = DISRUPTIONS[disruption];
  const name = randomUUID();
  const seen = { runs: 0, atOnce: 0 };
  const copies = new Map<ChildProcess, number>();
  const start = async (url: string): Promise<ChildProcess> => {
    const args = [JSON.stringify({ ...settings, url, name })];
    const worker = fork(new URL('worker-process.ts', import.meta.url), args, { execArgv: [] });
    onTestFinished(() => kill(worker));
    copies.set(worker, 0);
    worker.on('exit', () => copies.delete(worker));
    worker.on('message', (message) => {
      if (message === 'ready' || !copies.has(worker)) return;
      copies.set(worker, Number(copies.get(worker)) + (message === 'began' ? 1 : -1));
      if (message === 'began') seen.runs += 1;
      seen.atOnce = Math.max(
        seen.atOnce,
        [...copies.values()].reduce((sum, count) => sum + count),
      );
    });
    await once(worker, 'message');
    return worker;
  };
  const reach = (what: keyof Copies, count: number) =>
    expect
      .poll(() => seen[what], { timeout: 45_000, message: `${what} of ${settings.system}` })
      .toBeGreaterThanOrEqual(count);

  const proxy = await createCuttableProxy(settings.url);
  onTestFinished(() => proxy.close());
  const first = await start(
    Object.assign(new URL(settings.url), { port: new URL(proxy.url).port }).href,
  );
  first.send('add');
  await reach('runs', 1);
  if (processes === 2) await start(settings.url);
  await begin(first, proxy);
  await sleep(DISRUPTION_MS);
  proxy.mend();
  await Promise.all([sleep(WATCH_MS), reach('atOnce', least.atOnce)]);
  for (const worker of copies.keys()) worker.send('end');
  await Promise.all([sleep(WATCH_MS), reach('runs', least.runs)]);
  return seen;
}
