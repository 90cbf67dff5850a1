/**
 * Decides how long the scheduler waits for a handler that shows no activity. The handler may be blocked on its steps and waits,
 * or it may be awaiting its own I/O, such as a `fetch`. We can't tell which, because handlers aren't sandboxed like Temporal
 * workflows. So where it matters, the scheduler gives the handler some time to continue before moving on (see also
 * `late-code.ts`).
 */
import { pause, waitAtMost } from '../lib/async.ts';
import { misuse } from './errors.ts';
import type { StepJournal } from './journal.ts';
import { MIN_IDLE_MS } from './late-code.ts';
import type { LateCodeInput } from './late-code.ts';

export class IdleTimer {
  /**
   * True while we still expect the replaying handler to call the steps that earlier attempts saved. If the handler takes too long
   * to reach such a step, we assume that a deploy removed it. The flag then stays false for the rest of the attempt.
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
   * Fails the job with `branch_changed` if the replay takes too long to reach a step that an earlier attempt called. The failure
   * is permanent, so we wait generously: the usual timeout plus twice the longest previous attempt.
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
   * Returns how long the handler must be inactive before we treat it as idle.
   * - Normally, this is `atLeastMs`.
   * - If an earlier attempt ended while the handler was still busy (`handler_late`), we use the longer timeout that it stored.
   * - It is never more than half of the attempt's remaining time, so that waiting can't make the job time out.
   */
  getTimeoutMs(atLeastMs: number): number {
    const { clock, deadlineAt } = this.#input;
    const wantedMs = Math.max(this.#journal.idleMs, atLeastMs);
    return wantedMs && Math.min(wantedMs, (deadlineAt - clock.now()) / 2);
  }
}
