/**
 * How long the scheduler waits for the handler. Unlike a Temporal workflow, a handler has no sandbox, and may await I/O outside
 * of steps. We cannot tell that from a handler that only awaits its calls, so where the difference matters, the scheduler waits
 * for an idle timeout (also see `late-code.ts`).
 */
import { pause, waitAtMost } from '../lib/async.ts';
import { misuse } from './errors.ts';
import type { StepJournal } from './journal.ts';
import { MIN_IDLE_MS } from './late-code.ts';
import type { LateCodeInput } from './late-code.ts';

export class IdleTimer {
  /**
   * Whether to wait at a replay gap: a checkpointed step that the handler has not called yet. If such a wait times out, we
   * assume that a deploy has removed the step, and stop waiting for gaps in this attempt.
   */
  expectsReplay = true;
  /** How much of the idle timeout has passed. Any activity resets it. */
  silentMs = 0;
  readonly #input: LateCodeInput;
  readonly #journal: StepJournal;
  #wake: (() => void) | undefined;

  constructor(input: LateCodeInput, journal: StepJournal) {
    this.#input = input;
    this.#journal = journal;
  }

  /** Reports activity, which wakes the scheduler's loop. */
  notify(): void {
    const wake = this.#wake;
    this.#wake = undefined;
    this.silentMs = 0;
    wake?.();
  }

  awaitActivity(): Promise<void> {
    return new Promise((resolve) => (this.#wake = resolve));
  }

  /** Waits for activity. Returns true if the time ran out first. */
  async awaitSilence(milliseconds: number): Promise<boolean> {
    const woken = new AbortController();
    this.#wake = () => woken.abort();
    await pause(this.#input.timer, milliseconds, woken.signal);
    if (!woken.signal.aborted) this.silentMs += milliseconds;
    return !woken.signal.aborted;
  }

  /** Gives concurrent branches time to reach the steps that they called in earlier attempts. */
  async awaitSlowBranches(): Promise<void> {
    if (this.expectsReplay)
      await waitAtMost(this.#input.timer, this.#getReplayMs(), () => this.#journal.replayedAll);
  }

  async skipGapIfSilent(): Promise<void> {
    if (!(await this.awaitSilence(this.#getReplayMs()))) return;
    this.expectsReplay = false;
    this.#input.log.warn('step_skipped', {
      step: this.#journal.firstUnreplayed,
      advice:
        'The replay did not reach this step. Unless a deploy removed it, move any code that decides which branch to take into steps.',
    });
  }

  /** Fails the job if the replay has diverged. That is final, so the timeout allows for twice the longest earlier attempt. */
  async failIfDiverged(): Promise<void> {
    const { guard, longestRunMs } = this.#journal;
    const waitMs = this.getTimeoutMs(this.#getReplayMs() + 2 * longestRunMs);
    if ((await this.awaitSilence(waitMs)) && guard?.awaited !== undefined)
      throw misuse('branch_changed', guard.awaited);
  }

  /** How long to wait at a replay gap. The replay may be in slow code that had `suspendGrace` to finish the first time. */
  #getReplayMs(): number {
    return this.getTimeoutMs(MIN_IDLE_MS + (this.#input.store.lateCode?.graceMs ?? 0));
  }

  /** At least the timeout stored after an earlier `handler_late`. At most half the time left, so idling never fails the job. */
  getTimeoutMs(atLeastMs: number): number {
    const { clock, deadlineAt } = this.#input;
    const wantedMs = Math.max(this.#journal.idleMs, atLeastMs);
    return wantedMs && Math.min(wantedMs, (deadlineAt - clock.now()) / 2);
  }
}
