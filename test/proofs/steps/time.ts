import type pg from 'pg';
import type { Clock, Timer } from '../../../shared/lib/ports.ts';
import { advanceClock } from '../../support/clock.ts';
import { settle } from '../../support/manual-clock.ts';

/**
 * The time of one program and of its database. It stands still during a statement, and otherwise jumps to the next timer.
 * So a wait costs nothing, and a slow machine changes no order.
 */
export class VirtualTime implements Clock {
  elapsedMs = 0;
  readonly timer = this.createTimer(() => true);
  readonly #start = Date.now();
  readonly #pool: pg.Pool;
  readonly #timers = new Set<{ readonly at: number; readonly fire: () => void }>();
  #databaseMs = 0;
  #statements = 0;
  #last: Promise<unknown> = Promise.resolve();

  constructor(pool: pg.Pool) {
    this.#pool = pool;
  }

  now(): number {
    return this.#start + this.elapsedMs;
  }

  /** Returns the timer of a process. After a crash, it never fires. */
  createTimer(isAlive: () => boolean): Timer {
    const after: Timer['after'] = (ms, fire) => {
      const entry = { at: this.elapsedMs + Math.max(ms, 0), fire: () => isAlive() && fire() };
      this.#timers.add(entry);
      return () => void this.#timers.delete(entry);
    };
    const sleep: Timer['sleep'] = (ms, signal) =>
      new Promise((resolve, reject) => {
        signal?.throwIfAborted();
        signal?.addEventListener('abort', () => reject(signal.reason as Error));
        after(ms, resolve);
      });
    return { after, sleep };
  }

  /** Stops the time for some work in the database, which begins after all earlier work. */
  freeze<Value>(work: () => Promise<Value>): Promise<Value> {
    const result = this.#last.then(async () => {
      const behindMs = this.elapsedMs - this.#databaseMs;
      this.#databaseMs = this.elapsedMs;
      if (behindMs > 0) await advanceClock(this.#pool, behindMs);
      return await work();
    });
    return this.track(result);
  }

  /** The same for work that has begun. A commit must not queue behind a statement that waits for its lock. */
  track<Value>(work: Promise<Value>): Promise<Value> {
    this.#statements += 1;
    this.#last = Promise.allSettled([this.#last, work]).then(() => (this.#statements -= 1));
    return work;
  }

  /** Lets time pass until the work has ended. Returns false if that takes longer than `limitMs`. */
  async run(work: Promise<void>, limitMs: number): Promise<boolean> {
    let hasEnded = false;
    void Promise.allSettled([work]).then(() => (hasEnded = true));
    for (;;) {
      do await this.#last.then(settle);
      while (this.#statements > 0);
      if (hasEnded) return await work.then(() => true);
      const [next] = [...this.#timers].sort((one, other) => one.at - other.at);
      if (next === undefined || next.at > limitMs) return false;
      this.#timers.delete(next);
      this.elapsedMs = next.at;
      next.fire();
    }
  }
}
