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
