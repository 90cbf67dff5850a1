/**
 * Virtual time for a whole process. `Date`, `performance.now` and `setTimeout` follow a list of events, and one event runs at a
 * time. So computing takes no time, and only what the design waits for does.
 *
 * The tests' simulation in `test/engine/dispatch/quiet` can't serve here. It needs vitest, replaces the timers of the sources and
 * not those of a packed package, and makes each host as late as its documentation allows.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { setImmediate } from 'node:timers/promises';

import { replaceDate } from '../../../functions/testing/replace-date.ts';

interface VirtualEvent {
  readonly at: number;
  readonly run: () => unknown;
}

/** After an event, its promises get this many turns of the event loop to settle. */
const TURNS = 3;

const events = new Set<VirtualEvent>();
let now = Date.now();

export const getNow = (): number => now;

/** If `run` returns a promise, time stands still until it settles. */
export function after(ms: number, run: () => unknown): VirtualEvent {
  const event = { at: now + ms, run: AsyncLocalStorage.bind(run) };
  events.add(event);
  return event;
}

export function cancel(event: VirtualEvent | undefined): void {
  if (event) events.delete(event);
}

export function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => after(ms, resolve));
}

export function useVirtualTime(): void {
  replaceDate(() => Math.floor(now));
  performance.now = () => now;
  Object.assign(globalThis, {
    // As in Node, a timer takes at least a millisecond.
    setTimeout: (run: () => unknown, ms = 0) => after(Math.max(ms, 1), () => void run()),
    clearTimeout: cancel,
  });
  // Hashes and signatures are computed on other threads, so time must wait for them.
  for (const name of ['importKey', 'sign', 'verify', 'digest'] as const) {
    const real = crypto.subtle[name].bind(crypto.subtle) as (...args: unknown[]) => Promise<never>;
    crypto.subtle[name] = (...args: unknown[]) =>
      new Promise<never>((resolve, reject) => after(0, () => real(...args).then(resolve, reject)));
  }
}

/** Lets time pass until `work` has settled. */
export async function runUntil<Value>(work: Promise<Value>): Promise<Value> {
  let isSettled = false;
  void Promise.allSettled([work]).then(() => (isSettled = true));
  for (;;) {
    for (let turn = 0; turn < TURNS; turn += 1) await setImmediate();
    if (isSettled) return await work;
    let next: VirtualEvent | undefined;
    for (const event of events) if (event.at < (next?.at ?? Infinity)) next = event;
    if (next === undefined) throw new Error('The app is waiting, but no event is left.');
    events.delete(next);
    now = next.at;
    await next.run();
  }
}
