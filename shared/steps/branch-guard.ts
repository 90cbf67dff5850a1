/**
 * Detects a non-deterministic replay. An error outside of steps is not checkpointed, so a replay may not get it again. If a
 * `catch` has refunded an order, the replay would then get through the `try`, and ship that order. So after such an error,
 * and after a manual retry, the handler must reach its checkpointed steps before it begins new work or ends the job. It may
 * skip a step if it reaches a later one, as when a list has shrunk.
 *
 * Other attempts have no guard, because a divergence there usually means that a deploy has added or renamed a step.
 */
import type { LoadedStep } from '../leases/store.ts';

export class BranchGuard {
  /** The work that the handler has yet to reach, with the positions of its results. */
  readonly #ahead = new Map<string, number>();
  /** Releases the new work that waits for `#ahead` to be empty. */
  readonly #held: (() => void)[] = [];

  constructor(steps: Iterable<LoadedStep>) {
    for (const { name, kind, state, position, is_redone } of steps) {
      const wasReached = position !== null || (state === 'begun' && !is_redone);
      if (['step', 'spawn', 'loop'].includes(kind) && wasReached)
        this.#ahead.set(name, position ?? Infinity);
    }
  }

  /** The step for which new work is held back, if any is. */
  get awaited(): string | undefined {
    return this.#held.length > 0 ? this.#ahead.keys().next().value : undefined;
  }

  /** The handler wants to do something new. Returns a promise if it must wait. */
  untilCaughtUp(): Promise<void> | undefined {
    return this.#ahead.size > 0 ? new Promise((resolve) => this.#held.push(resolve)) : undefined;
  }

  /** Records that the handler has reached these steps, or has gone past them. */
  pass(isPassed: (name: string, position: number) => boolean): void {
    for (const [name, position] of this.#ahead)
      if (isPassed(name, position)) this.#ahead.delete(name);
    if (this.#ahead.size === 0) for (const release of this.#held.splice(0)) release();
  }
}
