/** The browser's clock, timers, random numbers and storage. */
import { signal, type Signal } from '@preact/signals';

export function nowMs(): number {
  return Date.now();
}

/** Generates a version 4 UUID. We need this because `crypto.randomUUID` isn't available on pages served over plain HTTP. */
export function newUuid(): string {
  return 'xxxxxxxx-xxxx-4xxx-8xxx-xxxxxxxxxxxx'.replaceAll('x', () =>
    ((crypto.getRandomValues(new Uint8Array(1))[0] ?? 0) % 16).toString(16),
  );
}

// Polyfill `crypto.randomUUID`, which the API client uses for job ids and idempotency keys.
if (!('randomUUID' in crypto)) Object.assign(crypto, { randomUUID: newUuid });

export function everySecond(run: () => void): void {
  setInterval(run, 1000);
}

/** Caches the Preact signals that `stored` creates, because each one adds a window listener that is never removed. */
const signals = new Map<string, Signal<string>>();

/**
 * Returns a string signal that is persisted in `localStorage` and is empty by default. If storage is blocked, the value only
 * lasts until the page is closed.
 */
export function stored(name: string): Signal<string> {
  const known = signals.get(name);
  if (known) return known;
  const key = `leasehold_${name}`;
  const text = signal(ifAllowed(() => localStorage.getItem(key)) ?? '');
  text.subscribe((next) =>
    ifAllowed(() => (next ? localStorage.setItem(key, next) : localStorage.removeItem(key))),
  );
  addEventListener('storage', (event) => {
    if (event.key === key) text.value = event.newValue ?? '';
  });
  signals.set(name, text);
  return text;
}

/** Text that all tabs of this browser share. Empty text removes the entry. If storage is blocked or full, nothing is kept. */
export const browserStorage = {
  read: (name: string) => ifAllowed(() => localStorage.getItem(`leasehold_${name}`)) ?? '',
  write: (name: string, text: string) =>
    ifAllowed(() =>
      text
        ? localStorage.setItem(`leasehold_${name}`, text)
        : localStorage.removeItem(`leasehold_${name}`),
    ),
  /** Returns the names that begin with `start`. */
  list: (start: string) =>
    (ifAllowed(() => Object.keys(localStorage)) ?? [])
      .filter((key) => key.startsWith(`leasehold_${start}`))
      .map((key) => key.slice('leasehold_'.length)),
  /** Calls the listener when another tab changes the entry. */
  watch: (name: string, listener: () => void) =>
    addEventListener('storage', ({ key }) => key === `leasehold_${name}` && listener()),
};

function ifAllowed<T>(use: () => T): T | undefined {
  try {
    return use();
  } catch {
    return undefined;
  }
}
