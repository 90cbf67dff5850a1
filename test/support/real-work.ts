import { setImmediate } from 'node:timers/promises';
import { vi } from 'vitest';
import type { WorkerGlobalState } from 'vitest';

/** Imports and signatures take real time. Returns a function that waits for them, so that no simulated time passes meanwhile. */
export function trackRealWork(): () => Promise<void> {
  const open = new Set<Promise<unknown>>();
  for (const name of ['importKey', 'sign', 'verify', 'digest'] as const) {
    const real = crypto.subtle[name].bind(crypto.subtle) as (...args: unknown[]) => Promise<never>;
    vi.spyOn(crypto.subtle, name).mockImplementation((...args: unknown[]) => {
      const call = real(...args).finally(() => open.delete(call));
      open.add(call);
      return call;
    });
  }
  return async () => {
    do {
      await Promise.allSettled(open);
      if (isImporting()) await vi.dynamicImportSettled();
      await setImmediate();
    } while (open.size > 0 || isImporting());
  };
}

/** What `vi.dynamicImportSettled` waits for. It first sleeps for a millisecond, and a long outage has 18,000 events. */
function isImporting(): boolean {
  const state = Reflect.get(globalThis, '__vitest_worker__') as WorkerGlobalState;
  for (const { promise, evaluated } of state.evaluatedModules.idToModuleMap.values())
    if (promise && !evaluated) return true;
  return state.resolvingModules.size > 0;
}
