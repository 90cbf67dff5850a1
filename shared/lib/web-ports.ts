import type { Clock, Ids, Outbound, Random, Timer } from './ports.ts';

/** With a longer time, `setTimeout` overflows and fires at once. */
export const MAX_TIMEOUT_MS = 2_147_483_647;

/**
 * The ports for every runtime with the usual web APIs. Apart from tests and infra/, only this file reads a clock or a
 * random source.
 */
export const webClock: Clock = { now: () => Date.now() };

export const webRandom: Random = { next: () => Math.random() };

export const webIds: Ids = /* @__PURE__ */ createIds(webClock);

/** An id has 12 bits to count within its millisecond. */
const IDS_PER_MS = 0x1000;
/** If the clock is set back further, ids follow it, because the database rejects ids from the far future. */
const MAX_ID_LEAD_MS = 10_000;

/** Creates UUIDs of version 7 in ascending order. */
export function createIds(clock: Clock): Ids {
  let lastMs = 0;
  let count = 0;
  return {
    uuidv7: () => {
      if (lastMs > clock.now() + MAX_ID_LEAD_MS) lastMs = 0;
      // The clock of a Worker stands still while code runs, so the count can run out. Then use the next millisecond.
      const nowMs = Math.max(clock.now(), count + 1 < IDS_PER_MS ? lastMs : lastMs + 1);
      // Ids of the same millisecond stay in order, so the jobs of a batch do too.
      count = nowMs === lastMs ? count + 1 : 0;
      lastMs = nowMs;
      const time = nowMs.toString(16).padStart(12, '0');
      const order = count.toString(16).padStart(3, '0');
      return `${time.slice(0, 8)}-${time.slice(8)}-7${order}${crypto.randomUUID().slice(18)}`;
    },
  };
}

/** Read once, so that steps also run in a test with fake timers. */
const immediate = /* @__PURE__ */ Reflect.get(globalThis as Runtime, 'setImmediate');

export const webTimer: Timer = {
  turn: () => new Promise((resolve) => (immediate ?? setTimeout)(resolve)),
  after: (milliseconds, fire) => {
    // Node prints a warning for a time in the past.
    const timeout = setTimeout(fire, Math.min(Math.max(0, milliseconds), MAX_TIMEOUT_MS));
    return () => clearTimeout(timeout);
  },
  sleep: (milliseconds, signal) =>
    new Promise((resolve, reject) => {
      if (signal?.aborted) return reject(toAbortError(signal));
      const onAbort = (): void => {
        cancel();
        if (signal) reject(toAbortError(signal));
      };
      const cancel = webTimer.after(milliseconds, () => {
        signal?.removeEventListener('abort', onAbort);
        resolve();
      });
      signal?.addEventListener('abort', onAbort);
    }),
};

function toAbortError(signal: AbortSignal): Error {
  const reason: unknown = signal.reason;
  return reason instanceof Error ? reason : new DOMException('The wait was aborted.', 'AbortError');
}

/** Has no `lookup`, because web runtimes cannot resolve names. */
export const webOutbound: Outbound = { fetch: (request) => fetch(request) };

/** What we use of `AsyncLocalStorage`. */
export interface AsyncStorage<Store> {
  run<Value>(store: Store, run: () => Value): Value;
  getStore(): Store | undefined;
  disable(): void;
}

interface Runtime {
  readonly setImmediate?: (run: () => void) => unknown;
  readonly process?: {
    getBuiltinModule?(
      name: string,
    ): { AsyncLocalStorage: new <Store>() => AsyncStorage<Store> } | undefined;
  };
}

/** Returns undefined in Node before 20.16, and in Workers without `nodejs_compat`. */
export function createAsyncStorage<Store>(): AsyncStorage<Store> | undefined {
  const hooks = (globalThis as Runtime).process?.getBuiltinModule?.('node:async_hooks');
  return hooks && new hooks.AsyncLocalStorage<Store>();
}

/** An async context that ends with its call of `run`: `get` finds the entry after an `await`, but not in a later timer. */
export function createAsyncScope<Entry extends object>() {
  const storage = createAsyncStorage<Entry | undefined>();
  // Weak, because a call that waits in a suspended job never ends.
  const running = new WeakSet<Entry>();
  let count = 0;
  return {
    isSupported: storage !== undefined,
    get(): Entry | undefined {
      const entry = storage?.getStore();
      return entry && running.has(entry) ? entry : undefined;
    },
    /** Hides the entry from `run`, and from all that it starts. */
    exit<Value>(run: () => Value): Value {
      return storage?.getStore() ? storage.run(undefined, run) : run();
    },
    async run<Value>(entry: Entry, run: () => Value | PromiseLike<Value>): Promise<Value> {
      running.add(entry);
      count += 1;
      try {
        return await (storage ? storage.run(entry, run) : run());
      } finally {
        running.delete(entry);
        count -= 1;
        try {
          // Before Node 24, the storage slows down every promise of the process.
          if (count === 0) storage?.disable();
        } catch {
          // Workers do not implement this, and do not need it.
        }
      }
    },
  };
}

/** A random number that fits into an `int` of Postgres. It is no secret. */
export function createNonce(): number {
  return Math.floor(Math.random() * 1e9);
}
