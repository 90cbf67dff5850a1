/** Finds the waits of an attempt that are over. The scheduler's loop starts each poll, so the timer only says that one is due. */
import type { Wait } from '../leases/store.ts';
import type { Calls } from './calls.ts';
import type { StepJournal } from './journal.ts';
import type { LateCodeInput } from './late-code.ts';
import type { Situation } from './next-action.ts';

/** Open waits are polled while steps run. The interval doubles up to `max`, or `maxWithBudget` under a step budget. */
const POLL_MS = { first: 500, max: 2000, maxWithBudget: 10_000 };

/** Called with the milliseconds that the earliest wait had left at the last poll. */
type OnDue = (dueMs: number) => void;

export class WaitPoller {
  state: Situation['poll'] = 'scheduled';
  /** Stops the timer of the next poll. */
  cancel: (() => void) | undefined;
  readonly #input: LateCodeInput;
  readonly #journal: StepJournal;
  readonly #calls: Calls;
  readonly #onDue: OnDue;
  #pauseMs = POLL_MS.first;

  constructor(input: LateCodeInput, journal: StepJournal, calls: Calls, onDue: OnDue) {
    this.#input = input;
    this.#journal = journal;
    this.#calls = calls;
    this.#onDue = onDue;
  }

  /** Asks the database which waits are over, and schedules the next poll. With `suspend`, the job is suspended if none is. */
  async poll({ suspend, isReplaying }: Record<'suspend' | 'isReplaying', boolean>): Promise<void> {
    const { timer, stepBudget } = this.#input;
    this.state = 'scheduled';
    this.cancel?.();
    const waits = [...this.#calls.byState.waiting].map(
      ({ name, task }): Wait => task.wait ?? { name, kind: 'step' },
    );
    const { over, dueMs } = await this.#journal.wait(waits, suspend, isReplaying);
    // A finished wait costs step budget, but a finished backoff (kind `step`) does not, because it checkpoints nothing. If it
    // took the last of the budget, the attempt would pause without progress, which counts as a failure.
    if (waits.some(({ name, kind }) => kind !== 'step' && over.includes(name)))
      stepBudget.left -= 1;
    if (over.length > 0) {
      this.#pauseMs = POLL_MS.first;
      // Keep `due`, which means that the handler has called another wait during this poll.
      if (this.state === 'scheduled') this.state = 'repoll';
    }
    for (const name of over) {
      const call = this.#calls.byName.get(name);
      if (call !== undefined) this.#calls.move(call, call.task.work ? 'ready' : 'recorded');
    }
    this.cancel = timer.after(Math.min(dueMs, this.#pauseMs), () => {
      this.state = 'due';
      this.#onDue(dueMs);
    });
    const maxMs = stepBudget.isLimited ? POLL_MS.maxWithBudget : POLL_MS.max;
    this.#pauseMs = Math.min(2 * this.#pauseMs, maxMs);
  }
}
