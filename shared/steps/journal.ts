/**
 * The journal is an attempt's view of the table `steps`. It loads the rows once, at the first step, and writes each change at once.
 * It also decides when the job pauses, so that another invocation continues it.
 *
 * A response that ends the attempt, such as `suspended` or `lease_lost`, becomes an `Interruption`. The gate catches it.
 */
import { toBatchJson } from '../jobs/batch.ts';
import { TransientError } from '../jobs/errors.ts';
import { LeaseholdError } from '../lib/errors.ts';
import type { WaitPorts } from '../lib/ports.ts';
import { decode, encode, explainUnstorable } from '../lib/values.ts';
import { CANCELLED, Interruption } from '../worker/ending.ts';
import { sendUntilKnown } from '../worker/lease.ts';
import type { LocalLease } from '../worker/lease.ts';
import type {
  LeaseArgs,
  LoadedStep,
  StepRecord,
  StepResult,
  StepStore,
  StepWrite,
} from '../worker/store.ts';
import { misuse, recordedError } from './errors.ts';

const LOST = { outcome: 'lease_lost' } as const;

/** How many more steps and rounds an invocation may run. Its jobs share this number, and pause when it reaches zero. */
export interface StepBudget {
  left: number;
}

interface JournalInput extends WaitPorts {
  /** Undefined: this handler cannot have steps. */
  readonly store: StepStore | undefined;
  readonly lease: LeaseArgs;
  readonly local: LocalLease;
  readonly onProgress: () => void;
  /** Stores the job's output, if it has any. */
  readonly flush?: () => Promise<void> | undefined;
  /** Local milliseconds at which the attempt began, and at which it must end. */
  readonly startedAt: number;
  readonly deadlineAt: number;
  /** Default: no limit. */
  readonly stepBudget?: StepBudget | undefined;
}

/** Reads and writes the steps of one attempt. Its methods throw if the attempt cannot continue. */
export class StepJournal {
  /** Whether this attempt has finished a step or a round. */
  hasProgress = false;
  /** The steps whose work runs now. */
  readonly running = new Set<string>();
  readonly budget: StepBudget;
  readonly #input: JournalInput;
  readonly #pauseAt: number;
  readonly #names = new Set<string>();
  #loaded: Promise<readonly LoadedStep[]> | undefined;
  /** The records of earlier attempts that the handler has not reached. Undefined: they are not loaded yet. */
  #ahead: Set<string> | undefined;
  #hasRecords: Promise<boolean> | undefined;
  /** Log lines that an earlier attempt may have written. */
  #heldLines: { readonly isProblem: boolean; readonly write: () => void }[] = [];

  constructor(input: JournalInput) {
    this.#input = input;
    this.budget = input.stepBudget ?? { left: Infinity };
    // So each step has at least half of the attempt's time.
    this.#pauseAt = (input.startedAt + input.deadlineAt) / 2;
  }

  /** Uses up a name, and returns what earlier attempts have recorded for it. */
  async open(name: string, kind: LoadedStep['kind']): Promise<LoadedStep | undefined> {
    if (this.#names.has(name)) throw misuse('duplicate_step', name);
    this.#names.add(name);
    const step = (await this.#loadOnce(name)).find((loaded) => loaded.name === name);
    if (this.#ahead?.delete(name) === true) this.#heldLines = [];
    if (step !== undefined && step.kind !== kind) throw misuse('step_changed', name);
    return step;
  }

  /** Call this when the work of a step or a wait begins. From then on, the attempt does new things. */
  begin(name: string): void {
    this.writeHeldLines();
    this.budget.left -= 1;
    this.running.add(name);
    this.#ahead?.clear();
  }

  /** Whether the handler is before a step or a wait that is on record. Then an earlier attempt has come this way. Never rejects. */
  isReplaying(): boolean | Promise<boolean> {
    const { store, lease } = this.#input;
    if (store === undefined || lease.fencing_token === '1') return false;
    if (this.#ahead !== undefined) return this.#ahead.size > 0;
    return (this.#hasRecords ??= this.#loadOnce('').then(
      (steps) => steps.some(isRecord),
      () => true,
    ));
  }

  /**
   * Writes a log line from outside of steps, unless the handler goes on to a step that is on record.
   *
   * @param isProblem a warning or an error. It may say why this attempt never gets as far as the last one, so it is held until
   *   that is known
   */
  unlessReplayed(isProblem: boolean, write: () => void): void {
    const isReplaying = this.isReplaying();
    if (isReplaying === false) write();
    else if (isProblem || isReplaying !== true) this.#heldLines.push({ isProblem, write });
  }

  /** Call this when the handler will reach no further record. */
  writeHeldLines(): void {
    const hasRecords = (this.#ahead?.size ?? 0) > 0;
    for (const { isProblem, write } of this.#heldLines.splice(0))
      if (isProblem || !hasRecords) write();
  }

  /** Whether earlier attempts have recorded a step. */
  async hasSteps(): Promise<boolean> {
    return this.#input.store !== undefined && (await this.#load('')).length > 0;
  }

  /** Forgets the names of a finished round, so that a long loop needs no more memory than a short one. */
  closeRound(prefix: string): void {
    this.budget.left -= 1;
    for (const name of this.#names) if (name.startsWith(prefix)) this.#names.delete(name);
  }

  /** Call this before new work. If the budget or half of the time is used up, another invocation continues. */
  pauseIfDue(): void {
    const { clock } = this.#input;
    if (this.budget.left <= 0 || (this.hasProgress && clock.now() >= this.#pauseAt)) {
      throw new Interruption({ kind: 'paused' });
    }
  }

  /** Writes a step, and returns it as it is stored. The end of a step also counts as a heartbeat. */
  async write(write: StepWrite): Promise<StepRecord> {
    const { name } = write;
    const { clock, lease, local, onProgress } = this.#input;
    const flushing = this.#input.flush?.();
    if (flushing !== undefined) await flushing;
    const sentAt = clock.now();
    const response = await this.#send(name, async (store) => {
      if (write.routine === 'spawn') toBatchJson(write.jobs);
      return await store.write(lease, write);
    });
    switch (response.outcome) {
      case 'saved':
      case 'exists':
        if (response.cancel_requested) throw new Interruption(CANCELLED);
        if (response.state !== 'begun' && response.state !== 'retrying') {
          this.hasProgress = true;
          local.renew(sentAt, Number(response.lease_remaining_ms));
          onProgress();
        }
        return response;
      case 'suspended':
        throw new Interruption({ kind: 'suspended', runAt: response.run_at });
      case 'cancelled':
      case 'lease_lost':
        throw new Interruption({ kind: response.outcome });
      case 'cancel_requested':
        throw new Interruption(CANCELLED);
      case 'round_over':
        throw misuse('not_awaited', name);
      case 'step_changed':
      case 'too_many_steps':
        throw misuse(response.outcome, name);
    }
  }

  /** Reads a page of the list of a spawn or a join, after its first `after` entries. */
  async loadChildren(
    name: string,
    after: number,
  ): Promise<StepResult & { readonly is_last: boolean }> {
    const page = await this.#send(
      name,
      async (store) => (await store.loadChildren?.(this.#input.lease, { name, after })) ?? LOST,
    );
    if (page.outcome === 'lease_lost') throw new Interruption({ kind: 'lease_lost' });
    return page;
  }

  #loadOnce(name: string): Promise<readonly LoadedStep[]> {
    return (this.#loaded ??= this.#load(name).then((steps) => {
      this.#ahead = new Set(steps.filter(isRecord).map((step) => step.name));
      if (this.#ahead.size === 0) this.writeHeldLines();
      return steps;
    }));
  }

  async #load(name: string): Promise<readonly LoadedStep[]> {
    const { lease } = this.#input;
    const response = await this.#send(name, async (store) =>
      // The first attempt has nothing to read.
      lease.fencing_token === '1'
        ? ({ outcome: 'loaded', steps: [] } as const)
        : await store.load(lease),
    );
    if (response.outcome === 'lease_lost') throw new Interruption({ kind: 'lease_lost' });
    return response.steps;
  }

  /** Repeats a call that gets no response, while the lease and the time last. */
  async #send<Result extends { readonly outcome: string }>(
    name: string,
    call: (store: StepStore) => Promise<Result>,
  ): Promise<Result> {
    const { store, local, deadlineAt } = this.#input;
    if (store === undefined) {
      // Every attempt gets this error. It must reach the handler, or the other jobs of its `runBatch` would hang.
      throw recordedError({
        code: 'invalid_step',
        message: 'Pull workers and runBatch have no steps.',
      });
    }
    const getUntil = (): number => Math.min(local.stopAt, deadlineAt);
    const response = await sendUntilKnown(this.#input, getUntil, () => call(store)).catch(
      (error: unknown) => {
        const isInvalid = error instanceof LeaseholdError && error.code === 'invalid_request';
        throw isInvalid ? misuse('invalid_step', name, error.message) : error;
      },
    );
    if (response.outcome !== 'unknown') return response as Result;
    throw new TransientError('database_unavailable', 'The database did not respond.');
  }
}

/** Whether a later attempt passes this step without running it. `leasehold.drop_unfinished_streams` has the same rule. */
function isRecord({ state }: LoadedStep): boolean {
  return state !== 'begun' && state !== 'retrying';
}

/** Converts the result of a step to the texts that are stored. Undefined becomes null. */
export function toStepResult(name: string, value: unknown): StepResult {
  try {
    const [result = null, types] = encode(value, 'result');
    return types === undefined ? { result } : { result, result_types: JSON.stringify(types) };
  } catch (error) {
    throw misuse('invalid_step', name, `The result is not JSON${explainUnstorable(error)}.`);
  }
}

/** Reads a stored result. The first attempt gets it this way too, so that all attempts see the same value. */
export function parseResult({ result, result_types: types }: StepResult): unknown {
  return result === null ? undefined : decode(JSON.parse(result), types && JSON.parse(types));
}
