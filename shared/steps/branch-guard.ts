/**
 * Detects a replay that takes a different branch than the earlier attempt did. Suppose that code outside a step throws, and the
 * `catch` block refunds an order. That error isn't checkpointed, so the replay might not throw, and would ship the refunded
 * order.
 * The guard is used after an error outside a step, and after a manual retry. Until the replay has reached the steps that earlier
 * attempts checkpointed, no new work starts and the job can't end. Reaching a later step also counts for the steps before it, so
 * a handler may loop over a list that has become shorter.
 *
 * All other attempts run without a guard. When they take a different path, the cause is usually a deploy that added or renamed a
 * step.
 */
import type { LoadedStep } from '../leases/store.ts';

export class BranchGuard {
  /**
   * The checkpointed steps that the replay hasn't reached yet. Maps each name to its position in the order that the results were
   * stored.
   */
  readonly #ahead = new Map<string, number>();
  /** Callbacks that unblock new work. They are called once the replay has passed every step in `#ahead`. */
  readonly #held: (() => void)[] = [];

  constructor(steps: Iterable<LoadedStep>) {
    for (const { name, kind, state, position, is_redone } of steps) {
      const wasReached = position !== null || (state === 'begun' && !is_redone);
      if (['step', 'spawn', 'loop'].includes(kind) && wasReached)
        this.#ahead.set(name, position ?? Infinity);
    }
  }

  /** The unreached step that is blocking new work, or undefined if nothing is blocked. */
  get awaited(): string | undefined {
    return this.#held.length > 0 ? this.#ahead.keys().next().value : undefined;
  }

  /** Call this before starting new work. If the replay hasn't caught up yet, it returns a promise that resolves when it has. */
  untilCaughtUp(): Promise<void> | undefined {
    return this.#ahead.size > 0 ? new Promise((resolve) => this.#held.push(resolve)) : undefined;
  }

  /** Records that the handler has reached or skipped the steps that match `isPassed`. */
  pass(isPassed: (name: string, position: number) => boolean): void {
    for (const [name, position] of this.#ahead)
      if (isPassed(name, position)) this.#ahead.delete(name);
    if (this.#ahead.size === 0) for (const release of this.#held.splice(0)) release();
  }
}
