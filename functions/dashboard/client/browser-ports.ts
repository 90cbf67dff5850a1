import { signal, type Signal } from '@preact/signals';

/** The only place that uses the browser's clock, timers and random numbers. */
export function nowMs(): number {
  return Date.now();
}

/** A UUID of version 4. Pages that came over plain http have no `crypto.randomUUID`. */
export function newClaimId(): string {
  return 'xxxxxxxx-xxxx-4xxx-8xxx-xxxxxxxxxxxx'.replaceAll('x', () =>
    ((crypto.getRandomValues(new Uint8Array(1))[0] ?? 0) % 16).toString(16),
  );
}

// The client makes job ids and idempotency keys with it.
if (!('randomUUID' in crypto)) Object.assign(crypto, { randomUUID: newClaimId });

/** Resolves after this time, or as soon as the signal fires. */
export function wait(ms: number, signal?: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    if (signal?.aborted === true) return resolve();
    const timer = setTimeout(resolve, ms);
    signal?.addEventListener(
      'abort',
      () => {
        clearTimeout(timer);
        resolve();
      },
      { once: true },
    );
    return undefined;
  });
}

/** @returns a function that stops the timer */
export function everySecond(tick: () => void): () => void {
  const timer = setInterval(tick, 1000);
  return () => clearInterval(timer);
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
