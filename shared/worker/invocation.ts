/**
 * The rules for a worker that fills one slot of the dispatcher, in a serverless invocation. The dispatcher shares the slots
 * between queues, and counts workers by their leases. So such a worker:
 * - claims for a few calls and for a short time. Then its slot can go to the queue that is next.
 * - takes its next lease before it reports the last one.
 * - retires when it loses a lease, or when a handler goes on after its attempt.
 */
import type { Clock } from '../lib/ports.ts';

/** It claims for this long after its first job. */
const CLAIMING_MS = 1000;

export class Invocation {
  readonly #clock: Clock;
  #calls: number;
  #claimsUntil = Infinity;

  /** @param calls for how many calls of handlers the worker may claim */
  constructor(clock: Clock, calls: number) {
    this.#clock = clock;
    this.#calls = calls;
  }

  /** For how many more calls the worker may claim now. */
  get callsLeft(): number {
    return this.#clock.now() < this.#claimsUntil ? this.#calls : 0;
  }

  /** Counts the calls that a claim has returned. */
  spend(calls: number): void {
    this.#calls -= calls;
    this.#claimsUntil = Math.min(this.#claimsUntil, this.#clock.now() + CLAIMING_MS);
  }

  /** The worker claims no more. */
  retire(): void {
    this.#calls = 0;
  }
}
