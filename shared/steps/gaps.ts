/**
 * Gets a replay past steps that the handler now leaves out. It then asks for a later result
 * while an earlier one is unclaimed, which we call a gap. But a branch that is only slow leaves the
 * same gap, and if its step was renamed, passing the old name would repeat the work. So we first
 * wait as long as the guard does, which takes seconds.
 *
 * A deploy may wake thousands of such jobs, so they wait without a slot, and only once:
 * 1. The job is suspended, and we keep watching its handler, as `late-code.ts` does.
 * 2. If the handler stays silent, we mark the steps as skipped, and no later replay waits for them.
 * 3. Either way, the job is then due. If the steps aren't marked, because the handler went on or the
 *    process died, the next attempt waits for them in its slot.
 */
import type { LoadedStep } from '../leases/store.ts';
import { waitAtMost } from '../lib/async.ts';
import type { IdleTimer } from './idle-timer.ts';
import type { StepJournal, StepResult } from './journal.ts';
import type { LateCode, LateCodeInput } from './late-code.ts';

/** The job is due by itself this long after the watch should have ended. */
export const WATCH_MARGIN_MS = 5000;

export type Watcher = Pick<LateCode, 'note' | 'watch'>;

export class Gaps {
  readonly #input: LateCodeInput;
  readonly #journal: StepJournal;
  readonly #idle: IdleTimer;
  /**
   * True once the handler has had the guard's whole timeout for a step that it left out, in this
   * attempt or in the watch just before it.
   */
  #hasWaited = false;

  constructor(input: LateCodeInput, journal: StepJournal, idle: IdleTimer) {
    this.#input = input;
    this.#journal = journal;
    this.#idle = idle;
    const previous = Number(input.lease.fencing_token) - 1;
    for (const name of journal.skipped)
      this.#hasWaited ||= Number(journal.loaded.get(name)?.watched_by) === previous;
  }

  /**
   * Waits for the handler to reach the steps before `next`, and passes them if it stays silent.
   *
   * A deploy may have removed hundreds of steps, so only the first gap gets the whole timeout. At
   * later gaps, we wait only for steps that started after the step whose result is next.
   *
   * @param onWatch gets the handler's watcher before the job is suspended. Omit it if the attempt
   * has to keep its lease
   * @returns the names of the steps that were passed
   * @throws {Interruption} if the job was suspended
   */
  async pass(next: StepResult, onWatch?: (watcher: Watcher) => void): Promise<string[]> {
    const { guard, loaded } = this.#journal;
    const steps = guard.listSkipped(next.position);
    const names = steps.map(({ name }) => name);
    const reachedMs = Math.max(...steps.map((step) => step.reached_ms ?? 0));
    const guardMs = this.#idle.getGuardMs(reachedMs);
    if (onWatch && this.#mayWatch(steps)) {
      if (await this.#idle.awaitSilence(this.#idle.getBriefMs(reachedMs))) {
        const leftMs = Math.max(guardMs - this.#idle.silentMs, 0);
        onWatch(this.#createWatcher(names, leftMs));
        await this.#journal.watchGap(names, Math.ceil(leftMs + WATCH_MARGIN_MS));
      }
      return [];
    }
    const laterMs = 2 * (reachedMs - (loaded.get(next.name)?.reached_ms ?? 0));
    const waitMs = this.#hasWaited ? Math.min(laterMs, guardMs) : guardMs;
    if (waitMs > 0 && !(await this.#idle.awaitSilence(waitMs))) return [];
    if (!this.#hasWaited) this.#idle.skipGap();
    this.#hasWaited = true;
    this.#journal.skip(names);
    return names;
  }

  /** Under the strict guard a job keeps its lease, because it gets no second chance. */
  #mayWatch(steps: readonly LoadedStep[]): boolean {
    const isFirst = !this.#hasWaited && steps.every(({ watched_by }) => watched_by === null);
    return isFirst && !this.#journal.guard.isStrict;
  }

  #createWatcher(names: readonly string[], waitMs: number): Watcher {
    const { clock, timer, store, lease } = this.#input;
    const silentAt = clock.now() + waitMs;
    const { promise: activity, resolve: note } = Promise.withResolvers<unknown>();
    const watch = async (leftMs: number, fireSignal: () => void): Promise<void> => {
      const neededMs = Math.max(silentAt - clock.now(), 0);
      const { kind } = await waitAtMost(timer, Math.min(neededMs, leftMs), () => activity);
      fireSignal();
      const isSilent = kind !== 'value' && neededMs <= leftMs;
      if (isSilent) this.#idle.warnOfGap();
      await store.gaps?.skip(lease, Object.fromEntries(names.map((name) => [name, isSilent])));
    };
    return { note, watch: (...args) => store.lateCode?.keepAlive(watch(...args)) };
  }
}
