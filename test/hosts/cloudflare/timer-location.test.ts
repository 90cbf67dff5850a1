/** Local workerd ignores location hints and has no jurisdictions, so these tests read what Cloudflare would be asked for. */
import { beforeEach, expect, test, vi } from 'vitest';

interface Cloudflare {
  leasehold(options: object): { worker(): { scheduled(): Promise<void> } };
}
interface TimerModule {
  readonly LeaseholdTimer: new (context: object) => { alarm(): Promise<void> };
}

// The types of Workers contradict those of Node, so the compiler must not follow these imports.
const app: string = '../../../functions/platforms/cloudflare/leasehold.ts';
const timer: string = '../../../functions/platforms/cloudflare/timer.ts';

const calls = vi.hoisted((): { readonly name: string; readonly method: string }[] => []);
vi.mock('cloudflare:workers', () => {
  const createNamespace = (jurisdiction?: string): object => {
    if (jurisdiction === 'fedramp') throw new Error('The account has no access.');
    return {
      jurisdiction: createNamespace,
      getByName: (name: string, options?: object) => {
        const record = (method: string) => async () =>
          calls.push({ name, method, ...options, ...(jurisdiction && { jurisdiction }) });
        return { check: record('check'), wakeAt: record('wakeAt') };
      },
    };
  };
  return {
    DurableObject: class {
      readonly ctx: object;
      constructor(ctx: object) {
        this.ctx = ctx;
      }
    },
    env: {},
    exports: { LeaseholdTimer: createNamespace() },
    waitUntil: () => undefined,
  };
});
beforeEach(() => void calls.splice(0));

/** Starts a new isolate, and fires its trigger. */
async function deploy(location: object): Promise<void> {
  vi.resetModules();
  const { leasehold } = (await import(app)) as Cloudflare;
  const database = () => ({ query: () => Promise.reject(new Error('This test has no database.')) });
  await leasehold({ jobs: [], database, ...location })
    .worker()
    .scheduled();
}

test.for([
  { locationHint: 'weur' },
  { jurisdiction: 'eu' },
  { jurisdiction: 'eu', locationHint: 'eeur' },
])('with %j, a new timer starts there, and the former one hands over to it', async (location) => {
  await deploy({ locationHint: 'enam' });
  await deploy(location);
  const [former, current] = calls.splice(0);
  expect(current).toMatchObject(location);
  expect(current?.name).not.toBe(former?.name);

  const { LeaseholdTimer } = (await import(timer)) as TimerModule;
  // The storage has no methods, so a further alarm would throw.
  await new LeaseholdTimer({ storage: {}, id: { name: former?.name } }).alarm();
  expect(calls).toEqual([{ ...current, method: 'wakeAt' }]);
});

test('the timer of a renamed app hands over to the new one, and the log names it', async () => {
  const logged = vi.spyOn(console, 'error').mockReturnValue();
  await deploy({ name: '@shop/old', locationHint: 'weur' });
  await deploy({ name: '@shop/new', locationHint: 'weur' });
  const [former, current] = calls.splice(0);
  const { LeaseholdTimer } = (await import(timer)) as TimerModule;
  await new LeaseholdTimer({ storage: {}, id: { name: former?.name } }).alarm();
  expect(calls).toEqual([current]);
  expect(logged.mock.calls.join()).toContain('"event":"app_not_found","app":"@shop/old"');
});

test('if Cloudflare refuses the jurisdiction, no object is created outside of it', async () => {
  const logged = vi.spyOn(console, 'error').mockReturnValue();
  await Promise.allSettled([deploy({ jurisdiction: 'fedramp' })]);
  expect(logged.mock.calls.join()).toContain('The account has no access.');
  expect(calls).toEqual([]);
});

test('an unknown location fails at once, and the error lists the known ones', async () => {
  await expect(deploy({ locationHint: 'eu-central-1', jurisdiction: 'EU' })).rejects.toThrow(
    /locationHint must be one of .*weur.*; jurisdiction must be one of eu/,
  );
});
