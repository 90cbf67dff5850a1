import { MAX_PROGRESS_CHARS } from '../limits.ts';
import type { Clock } from '../ports.ts';
import { safeText } from '../json/safe-text.ts';

/**
 * Tracks the progress of a handler. If the handler declares `stepSeconds`, its lease is renewed only within that time,
 * or after new progress. So if it hangs, its lease runs out, even though its process is alive. The lease of any other handler
 * is renewed until its maximum run time is over.
 */
export class Progress {
  readonly #clock: Clock;
  readonly #stepMs: number;
  #marker: string | undefined;
  #movedAt: number;
  #moves = 0;
  #movesSent = 0;

  constructor(clock: Clock, stepSeconds: number | undefined) {
    this.#clock = clock;
    this.#stepMs = (stepSeconds ?? Infinity) * 1000;
    this.#movedAt = clock.now();
  }

  /** Reports progress. The same marker as last time does not count as progress. */
  report(marker: string | number): void {
    const text = safeText(String(marker), MAX_PROGRESS_CHARS);
    if (text === this.#marker) return;
    this.#marker = text;
    this.move();
  }

  /** Reports progress without a new marker, such as a finished step. */
  move(): void {
    this.#movedAt = this.#clock.now();
    this.#moves += 1;
  }

  /** Whether the lease may be renewed now. */
  hasEvidence(): boolean {
    return this.#moves > this.#movesSent || this.#clock.now() - this.#movedAt < this.#stepMs;
  }

  /** Returns the progress for the next heartbeat, and marks it as sent, so that it counts only once. */
  takeEvidence(): { readonly progress?: string } {
    this.#movesSent = this.#moves;
    return this.#marker === undefined ? {} : { progress: this.#marker };
  }
}
