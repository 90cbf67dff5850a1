/**
 * Decides how long the scheduler waits for the handler. Unlike a Temporal workflow, a handler isn't sandboxed, so it can await
 * I/O outside of steps. To us, that looks the same as a handler that is only awaiting its steps and waits. Where the difference
 * matters, the scheduler waits for an idle timeout before moving on (see also `late-code.ts`).
 */
import { pause, waitAtMost } from '../lib/async.ts';
import { misuse } from './errors.ts';
import type { StepJournal } from './journal.ts';
import { MIN_IDLE_MS } from './late-code.ts';
import type { LateCodeInput } from './late-code.ts';

export class IdleTimer {
  /**
   * Whether to give a replaying handler time to call the next checkpointed step. If the handler ever takes too long, we assume
   * that a deploy removed the step, and set this to false for the rest of the attempt.
   */
  expectsReplay = true;
  /** How much of the idle timeout has elapsed. Any activity resets this to zero. */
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

  /**
   * Fails the job if the replay doesn't catch up in time. This failure is permanent, so we extend the timeout by twice the
   * duration of the longest previous attempt.
   */
  async failIfDiverged(): Promise<void> {
    const { guard, longestRunMs } = this.#journal;
    const waitMs = this.getTimeoutMs(this.#getReplayMs() + 2 * longestRunMs);
    if ((await this.awaitSilence(waitMs)) && guard?.awaited !== undefined)
      throw misuse('branch_changed', guard.awaited);
  }

  /**
   * Returns how long to wait for the handler to reach its next checkpointed step. This includes `suspendGrace`, because the code
   * between steps may have taken that long in the original run.
   */
  #getReplayMs(): number {
    return this.getTimeoutMs(MIN_IDLE_MS + (this.#input.store.lateCode?.graceMs ?? 0));
  }

  /**
   * Returns how long to wait for an idle handler. This is `atLeastMs`, unless an earlier attempt gave up too soon
   * (`handler_late`) and stored a longer timeout. The result is capped at half the attempt's remaining time, so that waiting
   * never makes the job time out.
   */
  getTimeoutMs(atLeastMs: number): number {
    const { clock, deadlineAt } = this.#input;
    const wantedMs = Math.max(this.#journal.idleMs, atLeastMs);
    return wantedMs && Math.min(wantedMs, (deadlineAt - clock.now()) / 2);
  }
}
