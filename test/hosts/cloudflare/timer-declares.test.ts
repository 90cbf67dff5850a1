import { expect, onTestFinished, test, vi } from 'vitest';

import { SCHEMA_VERSION } from '../../../shared/database/schema.ts';
import { createStorage } from '../../support/cloudflare-workers.ts';

interface Cloudflare {
  leasehold(options: { readonly jobs: []; database(): object }): { worker(): object };
}
interface TimerModule {
  readonly LeaseholdTimer: new (context: object) => { alarm(): Promise<void> };
}

// The types of Workers contradict those of Node, so the compiler must not follow these imports.
const app: string = '../../../functions/platforms/cloudflare/leasehold.ts';
const timer: string = '../../../functions/platforms/cloudflare/timer.ts';

vi.mock('cloudflare:workers', () => import('../../support/cloudflare-workers.ts'));

test('the timer reports the schedules again after a minute, because the database may be a new one', async () => {
  vi.spyOn(console, 'error').mockReturnValue(); // nothing else of the tick works here
  const { leasehold } = (await import(app)) as Cloudflare;
  const { LeaseholdTimer } = (await import(timer)) as TimerModule;
  let declared = 0;
  const query = async (text: string): Promise<object[]> => {
    if (text.includes('due_queues'))
      return [{ queue: null, next_at: null, now: new Date(), ended_at: new Date() }];
    if (text.includes('check_environment')) return [];
    if (text.includes('schema_version'))
      return [{ version: SCHEMA_VERSION, oldest_code: 1, routines_hash: 'any' }];
    if (!text.includes('resolve_declarations')) throw new Error('This test has no database.');
    declared += 1;
    return [{}];
  };
  leasehold({ jobs: [], database: () => ({ query }) }).worker();
  const context = { storage: createStorage(), id: { name: 'timer' } };
  vi.useFakeTimers({ toFake: ['Date'] });
  onTestFinished(() => void vi.useRealTimers());
  await new LeaseholdTimer(context).alarm();
  await new LeaseholdTimer(context).alarm();
  expect(declared).toBe(1);
  vi.advanceTimersByTime(60_000);
  await new LeaseholdTimer(context).alarm();
  expect(declared).toBe(2);
});
