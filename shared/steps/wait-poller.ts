/**
 * Polls the database to see which of an attempt's waits have ended. The timer here only marks a poll as due, and the scheduler's
 * loop runs it.
 */
import type { Wait } from '../leases/store.ts';
import type { Calls } from './calls.ts';
import type { StepJournal } from './journal.ts';
import type { LateCodeInput } from './late-code.ts';
import type { Situation } from './next-action.ts';

/**
 * The interval for polling open waits while steps are running. It doubles up to `max`, or up to `maxWithBudget` if the host
 * limits subrequests.
 */
const POLL_MS = { first: 500, max: 2000, maxWithBudget: 10_000 };

/** Called when it is time to poll again. `dueMs` is how soon the earliest wait ends, counted from the previous poll. */
type OnDue = (dueMs: number) => void;

export class WaitPoller {
  state: Situation['poll'] = 'scheduled';
  /** True if the last poll left out the waits that were held back. */
  isPartial = false;
  /** Cancels the timer for the next poll. */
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

  /**
   * Asks the database which waits have ended, and schedules the next poll. If `suspend` is true and all waits are still open, the
   * job is suspended.
   *
   * @param calls the calls to ask for, if the others are held back
   */
  async poll(
    { suspend, isReplaying }: Record<'suspend' | 'isReplaying', boolean>,
    calls = this.#calls,
  ): Promise<void> {
    const { timer, stepBudget } = this.#input;
    this.state = 'scheduled';
    this.isPartial = calls !== this.#calls;
    this.cancel?.();
    const waits = [...calls.byState.waiting].map(
      ({ name, task }): Wait => task.wait ?? { name, kind: 'step' },
    );
    const { over, dueMs } = await this.#journal.wait(waits, suspend, isReplaying);
    // Count a finished wait against the number of steps that this invocation may run. Don't count the end of a step's retry delay
    // (kind `step`), which stores nothing. If it counted, the attempt could use up its budget without making progress, and fail.
    const ended = new Set(over);
    if (waits.some(({ name, kind }) => kind !== 'step' && ended.has(name))) stepBudget.left -= 1;
    if (over.length > 0) {
      this.#pauseMs = POLL_MS.first;
      // A wait has ended, so request another poll. If the handler started a new wait during this poll, the state is already
      // `due`, and must stay that way.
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
