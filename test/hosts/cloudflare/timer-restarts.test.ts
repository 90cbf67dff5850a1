import { expect, onTestFinished, test, vi } from 'vitest';

import { createStorage, exports as workerExports } from '../../support/cloudflare-workers.ts';

interface Cloudflare {
  leasehold(options: { readonly jobs: []; database(): object }): { worker(): object };
}
interface TimerModule {
  readonly LeaseholdTimer: new (context: object) => {
    alarm(): Promise<void>;
    check(declared?: number): Promise<number>;
  };
}

// The types of Workers contradict those of Node, so the compiler must not follow these imports.
const app: string = '../../../functions/platforms/cloudflare/leasehold.ts';
const timer: string = '../../../functions/platforms/cloudflare/timer.ts';

vi.mock('cloudflare:workers', () => import('../../support/cloudflare-workers.ts'));

// In a gradual deployment, a restarted timer gets its old code again, and the other version goes on calling it.
test('a timer that keeps its code restarts once for each version that is deployed', async () => {
  vi.spyOn(console, 'error').mockReturnValue(); // the ticks have no database
  vi.spyOn(console, 'log').mockReturnValue();
  const { leasehold } = (await import(app)) as Cloudflare;
  const { LeaseholdTimer } = (await import(timer)) as TimerModule;
  const query = () => Promise.reject(new Error('This test has no database.'));
  leasehold({ jobs: [], database: () => ({ query }) }).worker();

  let deployed = 0;
  const before = workerExports.LeaseholdTimer;
  workerExports.LeaseholdTimer = { getByName: () => ({ check: async () => deployed }) };
  onTestFinished(() => void (workerExports.LeaseholdTimer = before));
  const storage = createStorage();
  const restarts: number[] = [];
  const context = { storage, id: { name: 'timer' }, abort: () => restarts.push(deployed) };
  const own = await new LeaseholdTimer(context).check();
  await storage.put('version', { declared: own });

  for (const version of [own, own + 1, own + 1, own + 1, own + 2, own + 2]) {
    deployed = version;
    const restarted = new LeaseholdTimer(context);
    await restarted.check(version);
    await restarted.alarm();
  }
  expect(restarts).toEqual([own + 1, own + 2]);
});
