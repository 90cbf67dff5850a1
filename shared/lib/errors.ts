import type { PROBLEMS } from './error-codes.ts';
import type { LogFields } from './ports.ts';

/**
 * The key under which our errors carry their kind. An app may have two copies of this package installed. Each copy has its own
 * classes, so `instanceof` is false for the errors of the other copy. But both share this key.
 */
export const ERROR_KIND = Symbol.for('leasehold.v1.errorKind');

/**
 * Like `instanceof`, but also true for an error of another copy of this package. Never throws, even if `thrown` is a proxy that
 * does.
 *
 * @example if (isKind(thrown, Snooze)) return thrown.after;
 */
export function isKind<Kind extends { readonly [ERROR_KIND]: string }>(
  thrown: unknown,
  kind: { readonly prototype: Kind },
): thrown is Kind {
  try {
    return Reflect.get(Object(thrown) as object, ERROR_KIND) === kind.prototype[ERROR_KIND];
  } catch {
    return false;
  }
}

export type ErrorCode = keyof typeof PROBLEMS;

/** One invalid field of a request. */
export interface FieldProblem {
  /** JSON path of the field, such as `payload.items[2].name`; `$` is the whole body. */
  readonly path: string;
  readonly message: string;
}

type Details = Partial<
  Pick<LeaseholdError, 'problems' | 'retryAfterSeconds' | 'sqlState' | 'facts'>
>;

export type ErrorFacts = Readonly<Record<string, string | number | boolean | null>>;

/**
 * Base class of all errors. `message` is safe to show and to log: it never contains a secret, a payload or a connection
 * string.
 *
 * @example throw new LeaseholdError('not_found', 'No job has this id.')
 */
export class LeaseholdError extends Error {
  override readonly name = 'LeaseholdError';
  declare readonly code: ErrorCode;
  /** The invalid fields, if the input was invalid. */
  declare readonly problems: readonly FieldProblem[];
  /** Seconds after which the same call may succeed. */
  declare readonly retryAfterSeconds: number | undefined;
  /** SQLSTATE, when Postgres gave one. */
  declare readonly sqlState: string | undefined;
  /** Extra values for programs that handle this error. Over HTTP, each becomes a field of the error response. */
  declare readonly facts: ErrorFacts;

  constructor(code: ErrorCode, message: string, options: Details & { cause?: unknown } = {}) {
    super(message, options.cause === undefined ? undefined : { cause: options.cause });
    this.code = code;
    this.problems = options.problems ?? [];
    this.retryAfterSeconds = options.retryAfterSeconds;
    this.sqlState = options.sqlState;
    this.facts = options.facts ?? {};
  }

  get [ERROR_KIND]() {
    return 'leasehold' as const;
  }
}

/** The code of an error. An unexpected error is an `internal_error`. */
export function getErrorCode(thrown: unknown): ErrorCode {
  return thrown instanceof LeaseholdError ? thrown.code : 'internal_error';
}

/** Puts the app's name before an error of its database or its settings, which would read the same for each app. */
export function nameApp<Thrown>(thrown: Thrown, name: string | undefined): Thrown {
  if (!name || !(thrown instanceof LeaseholdError)) return thrown;
  const { code, message, stack = '' } = thrown;
  if (!/^(?:database|schema|environment|config)_/.test(code) || message.startsWith('['))
    return thrown;
  thrown.message = `[${name}] ${message}`;
  thrown.stack = stack.replace(message, () => thrown.message);
  return thrown;
}

const MAX_LOGGED_CHARS = 500;
const MAX_LOGGED_FRAMES = 10;

/** Where the message of a foreign error carries data. */
const DATA_IN_MESSAGE = [
  // From a bracket to the end, or from the first quote to the last: JSON.parse and Postgres quote their input. Names in code stay.
  /[{[].*|(?<!\w|reading |setting |package |module )["'`](?:.*["'`]|.*)/gs,
  /\w+:\/\/\S+|[\w.+-]+@\S+/g, // URLs and email addresses
  /(?<=bearer |basic |(?:password|secret|token|key)\w* ?[=:] ?)\S+/gi,
  /(?=[\w+/=-]*\d)[\w+/=.-]{20,}/g, // keys and tokens
];

/**
 * Describes a caught error for the log. Use it wherever an error is caught and not thrown again. It never throws.
 *
 * @returns `code` and the message as `error`. An unexpected error also has its `stack`. Its message, and that of its cause, lose
 *   all that may be a secret or a payload: quoted text, JSON, URLs, email addresses, passwords and tokens.
 * @example log.error('poll_failed', errorFields(error));
 */
export function errorFields(thrown: unknown): LogFields {
  try {
    if (thrown instanceof Error) {
      const { message, stack = '' } = thrown;
      const code = getErrorCode(thrown);
      const cause = thrown.cause instanceof Error ? redactMessage(thrown.cause) : undefined;
      if (thrown instanceof LeaseholdError && code !== 'internal_error') {
        return { code, sql_state: thrown.sqlState, error: message, cause };
      }
      // A stack begins with the message, which may have many lines.
      const frames = stack.replace(message, '').match(/(?<=^ +)at .*/gm);
      return {
        code,
        error: redactMessage(thrown),
        cause,
        stack: frames?.slice(0, MAX_LOGGED_FRAMES).join('\n'),
      };
    }
  } catch {
    // A getter or a proxy has thrown.
  }
  return { code: 'internal_error', error: `A value of type ${typeof thrown} was thrown.` };
}

function redactMessage({ name, message }: Error): string {
  const redacted = DATA_IN_MESSAGE.reduce(
    (text, data) => text.replace(data, '[redacted]').slice(0, MAX_LOGGED_CHARS),
    message,
  );
  return `${name}: ${redacted}`;
}

/** Creates the error `invalid_request` without a list of fields. */
export function invalid(message: string): LeaseholdError {
  return new LeaseholdError('invalid_request', message);
}

/** Creates an error from invalid fields. Its message names the first one. */
export function invalidRequest(problems: readonly FieldProblem[]): LeaseholdError {
  const [first] = problems;
  const more = problems.length > 1 ? ` (and ${problems.length - 1} more)` : '';
  const message =
    first === undefined ? 'The request is invalid.' : `${first.path} ${first.message}`;
  return new LeaseholdError('invalid_request', `${message}${more}`, { problems });
}

/** An error that needs an HTTP header in its response, such as `Allow` or `WWW-Authenticate`. */
export class HttpError extends LeaseholdError {
  readonly headers: Readonly<Record<string, string>>;

  constructor(code: ErrorCode, message: string, headers: Readonly<Record<string, string>>) {
    super(code, message);
    this.headers = headers;
  }
}

/** Whether the database rejected the call and changed nothing. After any other error, it may have changed something. */
export function isRejection(error: unknown): boolean {
  return (
    error instanceof LeaseholdError &&
    (error.code === 'database_error' || error.code === 'invalid_request')
  );
}

/** In JavaScript, an unknown option would be ignored, such as a `tx` that the call cannot join. */
export function checkKnownOptions(call: string, options: object, known: readonly string[]): void {
  const unknown = Object.keys(options).find((name) => !known.includes(name));
  if (unknown === undefined) return;
  throw new LeaseholdError(
    'invalid_request',
    `"${unknown}" is not an option of ${call}: use ${known.join(', ')}.`,
  );
}
