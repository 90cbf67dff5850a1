/**
 * Detects a replay that takes a different branch than the earlier attempt did. Errors thrown outside of steps aren't
 * checkpointed, so they may not recur on replay. For example, if a `catch` block refunded an order, the replay could get through
 * the `try` block and ship the order anyway.
 * So after such an error, or after a manual retry, the handler must reach its checkpointed steps before it can start new work or
 * end the job. It may skip a step as long as it reaches a later one. That can happen if it loops over a list that has become
 * shorter.
 *
 * All other attempts run without a guard, because if they diverge, it is usually because a deploy added or renamed a step.
 */
import type { LoadedStep } from '../leases/store.ts';

export class BranchGuard {
  /**
   * The checkpointed steps that the replay hasn't reached yet. Maps each name to its position in the order that the results were
   * stored.
   */
  readonly #ahead = new Map<string, number>();
  /** Callbacks that unblock new work once the handler has reached or skipped all the steps in `#ahead`. */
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
