import type { Clock, Ids, Outbound, Random, Timer } from './ports.ts';

/** The longest delay that `setTimeout` supports. A longer delay overflows, and the timer fires immediately. */
export const MAX_TIMEOUT_MS = 2_147_483_647;

/**
 * Port implementations for any runtime with the standard web APIs. Outside of tests and infra/, this is the only file that
 * accesses a clock or a random source.
 */
export const webClock: Clock = { now: () => Date.now(), monotonic: () => performance.now() };

export const webRandom: Random = { next: () => Math.random() };

export const webIds: Ids = /* @__PURE__ */ createIds(webClock);

/** Each id has a 12-bit counter that orders it within its millisecond. */
const IDS_PER_MS = 0x1000;
/**
 * If the clock is set back, we keep using the last id's timestamp, so that ids stay in order. But if it is set back by more than
 * this, we start over from the clock, because the database rejects ids that are far in the future.
 */
const MAX_ID_LEAD_MS = 10_000;

/** Creates a generator of monotonically increasing version 7 UUIDs. */
export function createIds(clock: Clock): Ids {
  let lastMs = 0;
  let count = 0;
  return {
    uuidv7: () => {
      if (lastMs > clock.now() + MAX_ID_LEAD_MS) lastMs = 0;
      // Move to the next millisecond if the counter runs out. This can happen in Cloudflare Workers, where the clock doesn't
      // advance while code is running.
      const nowMs = Math.max(clock.now(), count + 1 < IDS_PER_MS ? lastMs : lastMs + 1);
      // The counter orders ids within a millisecond, which keeps the jobs in a batch in order.
      count = nowMs === lastMs ? count + 1 : 0;
      lastMs = nowMs;
      const time = nowMs.toString(16).padStart(12, '0');
      const order = count.toString(16).padStart(3, '0');
      return `${time.slice(0, 8)}-${time.slice(8)}-7${order}${crypto.randomUUID().slice(18)}`;
    },
  };
}

/** Captured at import time, so that steps still run in tests that use fake timers. */
const immediate = /* @__PURE__ */ Reflect.get(globalThis as Runtime, 'setImmediate');

export const webTimer: Timer = {
  turn: () => new Promise((resolve) => (immediate ?? setTimeout)(resolve)),
  after: (milliseconds, fire) => {
    // Clamp the delay, because Node prints a warning if it is negative.
    const timeout = setTimeout(fire, Math.min(Math.max(0, milliseconds), MAX_TIMEOUT_MS));
    return () => clearTimeout(timeout);
  },
  sleep: (milliseconds, signal) =>
    new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      const onAbort = (): void => {
        cancel();
        reject(signal?.reason as Error);
      };
      const cancel = webTimer.after(milliseconds, () => {
        signal?.removeEventListener('abort', onAbort);
        resolve();
      });
      signal?.addEventListener('abort', onAbort);
    }),
};

/** Omits `lookup`, because the web APIs don't provide DNS resolution. */
export const webOutbound: Outbound = { fetch: (request) => fetch(request) };

/** The subset of `AsyncLocalStorage` that we use. */
export interface AsyncStorage<Store> {
  run<Value>(store: Store, run: () => Value): Value;
  getStore(): Store | undefined;
  disable(): void;
}

interface Runtime {
  readonly setImmediate?: (run: () => void) => unknown;
  readonly process?: {
    getBuiltinModule?(
      name: 'node:async_hooks',
    ): { AsyncLocalStorage: new <Store>() => AsyncStorage<Store> } | undefined;
    getBuiltinModule?(
      name: 'node:v8',
    ): { getHeapStatistics(): { heap_size_limit: number } } | undefined;
  };
}

/** Returns how many bytes the JavaScript heap can hold, or Infinity if the runtime doesn't say. */
export function getHeapLimit(): number {
  try {
    const v8 = (globalThis as Runtime).process?.getBuiltinModule?.('node:v8');
    return v8?.getHeapStatistics().heap_size_limit || Infinity;
  } catch {
    return Infinity; // Some runtimes only have a stub that throws.
  }
}

/** Returns undefined in Node before 20.16, and in Workers without `nodejs_compat`. */
export function createAsyncStorage<Store>(): AsyncStorage<Store> | undefined {
  const hooks = (globalThis as Runtime).process?.getBuiltinModule?.('node:async_hooks');
  return hooks && new hooks.AsyncLocalStorage<Store>();
}

/**
 * Creates an async context that only lasts until `run` settles. `get` returns the entry after an `await` inside `run`, but not in
 * a timer that fires after `run` has finished.
 */
export function createAsyncScope<Entry extends object>() {
  const storage = createAsyncStorage<Entry | undefined>();
  // If a job is suspended in the middle of `run`, that call never finishes, so its entry is never removed. A WeakMap lets the
  // entry be garbage collected anyway. It holds the number of calls that use each entry.
  const running = new WeakMap<Entry, number>();
  let count = 0;
  const scope = {
    isSupported: storage !== undefined,
    get(): Entry | undefined {
      const entry = storage?.getStore();
      return entry && running.get(entry) ? entry : undefined;
    },
    /** Like `get`, but also returns an entry whose own `run` has settled, as long as any other is still running. */
    getInherited: (): Entry | undefined => storage?.getStore(),
    /** Calls `run` outside the current context, so that neither it nor any async work it starts can see the entry. */
    exit<Value>(run: () => Value): Value {
      return storage?.getStore() ? storage.run(undefined, run) : run();
    },
    async run<Value>(entry: Entry, run: () => Value | PromiseLike<Value>): Promise<Value> {
      running.set(entry, (running.get(entry) ?? 0) + 1);
      count += 1;
      try {
        return await (storage ? storage.run(entry, run) : run());
      } finally {
        running.set(entry, Number(running.get(entry)) - 1);
        count -= 1;
        try {
          // Disable the storage when it isn't in use, because before Node 24 it slows down every promise in the process.
          if (count === 0) storage?.disable();
        } catch {
          // Cloudflare Workers doesn't implement `disable`, and doesn't need it.
        }
      }
    },
    /** Makes the current entry last until `run` settles, even if the code that is calling ends first. */
    keep<Value>(run: () => Promise<Value>): Promise<Value> {
      const entry = scope.get();
      return entry ? scope.run(entry, run) : run();
    },
  };
  return scope;
}

/** Returns a random number that fits in a Postgres `int`. It isn't cryptographically secure. */
export function createNonce(): number {
  return Math.floor(Math.random() * 1e9);
}

/** Like `webTimer.after`, but doesn't keep a script from ending. */
export function afterInBackground(ms: number, callback: () => unknown): () => void {
  const timeout = setTimeout(callback, ms);
  // Edge runtimes have no `unref`.
  (timeout as { unref?: () => void }).unref?.();
  return () => clearTimeout(timeout);
}
