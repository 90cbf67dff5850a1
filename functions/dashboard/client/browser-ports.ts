/** The browser's clock, timers, random numbers and storage. */
import { signal, type Signal } from '@preact/signals';

export function nowMs(): number {
  return Date.now();
}

/** A UUID of version 4. Pages that came over plain http have no `crypto.randomUUID`. */
export function newUuid(): string {
  return 'xxxxxxxx-xxxx-4xxx-8xxx-xxxxxxxxxxxx'.replaceAll('x', () =>
    ((crypto.getRandomValues(new Uint8Array(1))[0] ?? 0) % 16).toString(16),
  );
}

// The client makes job ids and idempotency keys with it.
if (!('randomUUID' in crypto)) Object.assign(crypto, { randomUUID: newUuid });

export function everySecond(run: () => void): void {
  setInterval(run, 1000);
}

/** One signal per name, because each listens to the window for as long as the page is open. */
const signals = new Map<string, Signal<string>>();

/** A text that this browser remembers; empty at first. If storage is blocked, it lasts until the page closes. */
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

function ifAllowed<T>(use: () => T): T | undefined {
  try {
    return use();
  } catch {
    return undefined;
  }
}
