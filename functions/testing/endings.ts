/**
 * The failure scenarios that `rehearse` puts a saga through. Each step gets three: it fails before taking effect, it fails after
 * taking effect (a lost response), or the job is cancelled during it. A manual retry after a rollback is simulated too.
 */
import { PermanentError, TransientError } from '../../shared/jobs/errors.ts';
import type { StepStore } from '../../shared/leases/store.ts';
import type { AroundStep } from './context.ts';
import type { EndState } from './memory-undos.ts';

/** Two faults per run are enough to test a fallback step. Without a limit, a retry loop would produce infinitely many scenarios. */
const MAX_FAULTS = 2;
const KEY_ADVICE =
  '\nCheck that each step with an undo sends its own `idempotencyKey`. With any other key, the service treats a retry as a duplicate and returns the result that was undone.';
export const REFUSAL = { code: 'rehearsed', message: 'The rehearsal injected this failure.' };

/** The outcome of one run of a saga, after any undos have run. */
export interface Ending {
  /** Describes the scenario, such as `"charge" fails after its effect`. */
  readonly name: string;
  readonly state: EndState;
  /** The job's result, if it succeeded. */
  readonly result: unknown;
  /** The last pivot step that the job completed. */
  readonly pivot: string | undefined;
  /** Set if the job or an undo is waiting for a person, in which case the saga may be half done. */
  readonly question: string | undefined;
}

export interface Fault {
  readonly step: string;
  readonly kind: 'before' | 'after' | 'cancel' | 'retry';
}

/** Runs the saga once with the given faults. Returns its ending, and all the faults that could have been injected into that run. */
type Play = (
  faults: readonly Fault[],
) => Promise<{ readonly ending: Omit<Ending, 'name'>; readonly possible: readonly Fault[] }>;

/**
 * Runs the saga once for each possible fault, and calls `verify` on each outcome. If a step only runs after another step fails,
 * as a fallback does, that earlier fault is injected too.
 */
export async function verifyEndings(
  play: Play,
  verify: (ending: Ending) => unknown,
): Promise<void> {
  const plans: Fault[][] = [[]];
  const planned = new Set<string>();
  for (const faults of plans) {
    const name = faults.map(describeFault).join(' and ') || 'no failure is injected';
    let outcome = 'the rehearsal stops';
    try {
      const { ending, possible } = await play(faults);
      outcome = `${describeEnd(ending)}, and \`verify\` throws`;
      if ((await verify({ name, ...ending })) === false) throw new Error('It returned false.');
      if (faults.length === MAX_FAULTS || ending.state === 'cancelled') continue;
      for (const fault of possible) {
        if (fault.kind === 'retry' || !planned.has(describeFault(fault)))
          plans.push([...faults, fault]);
        planned.add(describeFault(fault));
      }
    } catch (error) {
      const advice = faults.at(-1)?.kind === 'retry' ? KEY_ADVICE : '';
      throw new Error(`If ${name}, ${outcome}: ${String(error)}${advice}`, { cause: error });
    }
  }
}

function describeFault({ step, kind }: Fault): string {
  if (kind === 'retry') return 'a person retries the job';
  return kind === 'cancel'
    ? `the job is cancelled during "${step}"`
    : `"${step}" fails ${kind} its effect`;
}

function describeEnd({ state, pivot, question }: Omit<Ending, 'name'>): string {
  const end = state === 'succeeded' ? 'the job succeeds' : `the job is ${state}`;
  return `${end}${pivot ? ` after its pivot "${pivot}"` : ''}${question ? `, a person is asked (${question})` : ''}`;
}

/** Injects the planned faults into one run, and records which other faults are possible. */
export class Faults {
  readonly possible: Fault[] = [];
  #planned: readonly Fault[];
  readonly #lost = new Set<string>();

  constructor(planned: readonly Fault[]) {
    this.#planned = planned;
  }

  strikes(step: string, kind: Fault['kind']): boolean {
    this.possible.push({ step, kind });
    return this.#planned.some((fault) => fault.step === step && fault.kind === kind);
  }

  /** Returns true if this run simulates a manual retry after a fault killed the job. If so, it clears the fault. */
  takeRetry(): boolean {
    if (this.#planned.length === 0 || !this.strikes('', 'retry')) return false;
    this.#planned = [];
    this.#lost.clear();
    return true;
  }

  readonly aroundStep: AroundStep = async (name, run, isTransaction) => {
    const { message, code } = REFUSAL;
    if (this.strikes(name, 'before')) throw new PermanentError(message, { code });
    const result = await run();
    // Don't simulate a lost response for a transaction. It commits together with its checkpoint, so its outcome is always known.
    if (isTransaction || !this.strikes(name, 'after')) return result;
    this.#lost.add(name);
    throw new TransientError(message, { code });
  };

  /** Disables retries for a step whose response was lost, because each retry would just hit the same fault. */
  withoutRetries(write: StepStore['write']): StepStore['write'] {
    return (lease, step) =>
      write(
        lease,
        step.routine === 'save_step' && step.retry && this.#lost.has(step.name)
          ? { ...step, retry: { ...step.retry, attempts: 1 } }
          : step,
      );
  }
}
