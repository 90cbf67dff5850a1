/** What all kinds of steps and waits share: their scope, and `once`, through which each of them goes. */
import type { ChangeOptions } from '../jobs/change-options.ts';
import type { JobRequest } from '../jobs/enqueue.ts';
import type { LoadedStep } from '../leases/store.ts';
import { LeaseholdError } from '../lib/errors.ts';
import type { StepKey, Task } from './calls.ts';
import { misuse } from './errors.ts';
import { IdleTimer } from './idle-timer.ts';
import { StepJournal } from './journal.ts';
import { Replay } from './replay.ts';
import type { StepRunInput } from './run-step.ts';
import { Scheduler } from './scheduler.ts';
import { currentStep } from './step-function.ts';
import type { SignalUrlPort, Steps } from './types.ts';

export interface StepsInput<Context> extends StepRunInput {
  readonly hooks:
    | (StepRunInput['hooks'] & {
        readonly listeners?: readonly Pick<JobRequest, '~options'>[] | undefined;
      })
    | undefined;
  readonly createSignalUrl?: SignalUrlPort | undefined;
  /** Builds the context for a loop iteration, replacing the handler's step functions with the given ones. */
  readonly toIterationContext: (steps: Steps<Context>) => Context;
}

/** The state shared by all step functions in one scope, which is either the handler or a loop iteration. */
export interface Scope {
  readonly input: Omit<StepsInput<unknown>, 'toIterationContext'>;
  readonly journal: StepJournal;
  readonly replay: Replay;
  readonly idle: IdleTimer;
  readonly scheduler: Scheduler;
  /** The prefix for step names: `<loop>/<iteration>/` inside a loop, and empty otherwise. */
  readonly prefix: string;
  /** The same prefix for idempotency keys, in which a renamed loop keeps its old name. */
  readonly keyPrefix: string;
}

export const CHANGE_OPTIONS = ['renamedFrom', 'inserted'] satisfies (keyof ChangeOptions)[];

/**
 * Registers a step or wait, and returns a promise that the scheduler settles with the checkpointed result.
 *
 * @param plan describes how to produce the result if there is no checkpoint yet. It receives the step's row from earlier
 * attempts, if any
 */
export function once<Result>(
  scope: Scope,
  { name, kind, read, rejectResult, role }: StepKey & Pick<Task, 'read' | 'rejectResult' | 'role'>,
  plan: (before: LoadedStep | undefined) => Omit<Task, 'read'>,
): Promise<Result> {
  return scope.scheduler.call(scope.prefix, { name, kind }, () => {
    const before = open(scope, name, kind);
    checkNotWithdrawn(before);
    scope.replay.reach(scope.prefix, name);
    if (before?.state === 'done' || before?.state === 'failed') return { read, rejectResult, role };
    try {
      return { ...plan(before), read, rejectResult, role };
    } catch (error) {
      // Fail permanently, because an invalid option would still be invalid on retry.
      throw error instanceof LeaseholdError ? misuse('invalid_step', name, error.message) : error;
    }
  });
}

/** Checks that the handler may use this step name here. Returns the step's row from earlier attempts, if any. */
export function open(
  { journal, scheduler }: Scope,
  name: string,
  kind: LoadedStep['kind'],
): LoadedStep | undefined {
  if (!currentStep.isSupported)
    throw new LeaseholdError(
      'config_invalid',
      'Steps need AsyncLocalStorage. On Cloudflare, add the compatibility flag "nodejs_compat". On Bun, use version 1.2.6 or later.',
    );
  if (journal.loaded.get(name)?.undo_type) scheduler.noteUndo();
  const outer = currentStep.get();
  if (outer?.journal !== journal) return journal.open(name, kind);
  // Steps can't be nested, because a replay skips the outer step's function and would never reach the inner step.
  scheduler.abandon(outer.name);
  throw misuse('nested_step', `${name}" inside of "${outer.name}`);
}

/**
 * Throws if an earlier attempt abandoned this step because its branch lost a `ctx.race`. Normally the step is still in the losing
 * branch, where the error is ignored. The error only surfaces if a deploy has moved the step out of the race.
 */
export function checkNotWithdrawn(step: LoadedStep | undefined): void {
  if (step?.state === 'withdrawn')
    throw misuse(
      'step_changed',
      step.name,
      'A step with this name already lost a race. Use a new name.',
    );
}

/** Fails the job's attempt with an error that the handler can't catch. The returned promise never settles. */
export function failJob(
  { scheduler, prefix }: Scope,
  step: StepKey,
  thrown: unknown,
): Promise<never> {
  return scheduler.call(prefix, step, () => {
    throw thrown;
  });
}
