/**
 * Stands in for the module `cloudflare:workers` in Node. Test files share their modules, and the timer keeps the one that it has
 * imported first. So all of them must use this one, and set what they need.
 *
 * @example vi.mock('cloudflare:workers', () => import('./cloudflare-workers.ts'));
 */
export class DurableObject {
  readonly ctx: object;

  constructor(ctx: object) {
    this.ctx = ctx;
  }
}

export const env = { LEASEHOLD_SAFETY_SWEEP_MINUTES: 'off' };

const workerExports: Record<'default' | 'LeaseholdTimer', object> = {
  default: () => undefined,
  LeaseholdTimer: { getByName: () => undefined },
};
export { workerExports as exports };

export function waitUntil(): void {}

/** Returns the storage of a Durable Object. It keeps values but no alarm, so the test calls `alarm()` itself. */
export function createStorage() {
  const stored = new Map<string, unknown>();
  return {
    get: async (key: string) => stored.get(key),
    put: async (key: string, value: unknown) => void stored.set(key, value),
    getAlarm: async () => null,
    setAlarm: async () => undefined,
    deleteAlarm: async () => undefined,
    sync: async () => undefined,
  };
}
