import { ERROR_KIND } from '../../error-kind.ts';
import type { Ending } from '../ending.ts';
import { PermanentError } from '../handler-errors.ts';

/**
 * Throw this in a step with a `check` if the other service has said that nothing happened: a refusal, not a lost connection.
 * The step fails with `failure`, and may run again without its check.
 *
 * @example throw new StepNotDone(new RetryAfter('1 min', 'The bank is busy.'))
 */
export class StepNotDone extends Error {
  override readonly name = 'StepNotDone';
  readonly failure: Error;

  constructor(failure: Error) {
    super(failure.message, { cause: failure });
    this.failure = failure;
  }

  get [ERROR_KIND]() {
    return 'step_not_done' as const;
  }
}

/** An error that is on record. Every attempt gets it, so the handler may catch it. */
export class RecordedError extends PermanentError {}

/** Ends the attempt from inside a step, although nothing has failed. The handler never sees it. */
export class Interruption extends Error {
  readonly ending: Ending;

  constructor(ending: Ending) {
    super(ending.kind);
    this.ending = ending;
  }

  get [ERROR_KIND]() {
    return 'interruption' as const;
  }
}

const RULES = {
  duplicate_step: 'Give each step its own name.',
  step_changed: 'The name belongs to another kind of step. Use a new name.',
  not_awaited: 'Await each step. A wait must run alone, and steps cannot be nested.',
  too_many_steps: 'A job can store 1,000 steps and 4 MiB. Use a loop.',
  invalid_step: 'The result is not JSON.',
};

/** The error for a handler that breaks a rule of steps. A retry would break it again. */
export function misuse(code: keyof typeof RULES, name: string, rule = RULES[code]): PermanentError {
  return new PermanentError(code, `Step "${name}": ${rule}`);
}
