/**
 * The errors of steps. A step's final error is stored as JSON (`errorDetails`), and every attempt, also the first, gets a copy
 * that is built from that JSON (`recordedError`). `misuse` is for a handler that breaks a rule.
 */
import { PermanentError, RECORDED_CLASSES } from '../jobs/errors.ts';
import { ERROR_KIND } from '../lib/errors.ts';

/**
 * Throw this in a step with a `check` if the other service has said that nothing happened: a rejection, not a lost connection.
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

/** The final error of a step, as it is stored. */
export interface ErrorRecord {
  readonly code: string;
  readonly message: string;
  readonly name?: string;
  readonly stack?: string;
  readonly classes?: readonly string[];
  readonly fields?: object;
}

const MAX_FIELDS_CHARS = 8192;

/** Creates an error that is on record. Every attempt gets it, so the handler may catch it. */
export function recordedError({
  code,
  message,
  classes = [],
  ...rest
}: ErrorRecord): PermanentError {
  const error = new PermanentError(code, message);
  const { name = error.name, stack, fields } = rest;
  Object.assign(error, fields, { name, stack, failureClass: error.failureClass });
  return Object.defineProperty(error, RECORDED_CLASSES, { value: classes });
}

export function isRecorded(thrown: unknown): thrown is PermanentError {
  return thrown instanceof Error && RECORDED_CLASSES in thrown;
}

/** What a `catch` needs besides the message: the subclasses of `PermanentError`, and the error's own fields. */
export function errorDetails(thrown: unknown): Pick<ErrorRecord, 'classes' | 'fields'> {
  if (typeof thrown !== 'object' || thrown === null) return {};
  const error = thrown as Record<string, unknown>;
  const classes: string[] = [];
  for (
    let at = Reflect.getPrototypeOf(error);
    at instanceof PermanentError;
    at = Reflect.getPrototypeOf(at)
  ) {
    classes.push(at.constructor.name);
  }
  let fields = {};
  for (const key of ['code', ...Object.keys(error)]) {
    if (['name', 'message', 'stack', 'failureClass'].includes(key)) continue;
    try {
      const text = JSON.stringify({ ...fields, [key]: error[key] }, plainData);
      if (text.length <= MAX_FIELDS_CHARS) fields = JSON.parse(text) as object;
    } catch {
      // The field is not JSON, so it is left out.
    }
  }
  return { classes, fields };
}

/** Leaves out instances of classes, such as the request of an HTTP client with its credentials. */
function plainData(this: Record<string, unknown>, key: string, value: unknown): unknown {
  const original = this[key];
  const kinds: unknown[] = [Object, Array, Date, undefined];
  return typeof original !== 'object' || kinds.includes(original?.constructor) ? value : undefined;
}

const RULES = {
  duplicate_step: 'Give each step its own name.',
  step_changed: 'The name belongs to another kind of step. Use a new name.',
  nested_step: 'Move it out of the other step, or make that one a plain async function.',
  too_many_steps: 'A job can store 1,000 steps and 32 MiB. Use a loop.',
  invalid_step: 'The result is not JSON.',
};

/** The error for a handler that breaks a rule of steps. A retry would break it again. */
export function misuse(code: keyof typeof RULES, name: string, rule = RULES[code]): PermanentError {
  return new PermanentError(code, `Step "${name}": ${rule}`);
}
