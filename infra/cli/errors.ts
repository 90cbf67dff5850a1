/** The CLI's errors and exit codes. */
import type { FieldProblem } from '../../shared/lib/errors.ts';

/** The CLI's exit codes. They are public API, because scripts depend on them. */
export const EXIT = {
  done: 0,
  /** The service rejected the command, the command failed, or `doctor` found a problem. */
  failed: 1,
  /** The command or its settings are invalid. No request was sent. */
  usage: 2,
  notFound: 3,
  /** The service did not respond, so it may or may not have made the change. */
  noResponse: 4,
  /** `--wait` timed out before the job ended. */
  timeUp: 5,
} as const;

export type ExitCode = (typeof EXIT)[keyof typeof EXIT];

/** An error whose message is meant to be shown to the user. */
export class CliError extends Error {
  override readonly name = 'CliError';
  readonly exitCode: ExitCode;
  readonly code: string;
  readonly problems: readonly FieldProblem[];

  constructor(
    message: string,
    exitCode: ExitCode,
    code: string,
    problems: readonly FieldProblem[] = [],
  ) {
    super(message);
    this.exitCode = exitCode;
    this.code = code;
    this.problems = problems;
  }
}

/** Creates the error for a resource that doesn't exist or that the token has no access to. */
export function notFound(what: string, remedy = ''): CliError {
  const message = `There is no ${what}, or your token has no access to it. ${remedy}`.trimEnd();
  return new CliError(message, EXIT.notFound, 'not_found');
}

/** Creates the error for a command that the service rejected. */
export function rejected(code: string, message: string): CliError {
  return new CliError(message, EXIT.failed, code);
}

export function usageError(message: string): CliError {
  return new CliError(message, EXIT.usage, 'usage');
}

/** Returns the code of a system error or a Postgres error, such as `ENOENT` or `42501`. */
export function errorCode(error: unknown): string | undefined {
  return error instanceof Error && 'code' in error ? String(error.code) : undefined;
}

export function errorMessage(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}
