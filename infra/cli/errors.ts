/** The errors of the command line, and its exit codes. */
import type { FieldProblem } from '../../shared/lib/errors.ts';

/** Exit codes of the command line. They are public, because scripts depend on them. */
export const EXIT = {
  done: 0,
  /** The service rejected the command, the command failed, or `doctor` found a problem. */
  failed: 1,
  /** The command or its settings are wrong. No request was sent. */
  usage: 2,
  notFound: 3,
  /** The service did not respond, so it may or may not have made the change. */
  noResponse: 4,
  /** The time of `--wait` is over, and the job has not ended. */
  timeUp: 5,
} as const;

export type ExitCode = (typeof EXIT)[keyof typeof EXIT];

/** An error with a message for the person at the terminal. */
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

/** The error for a thing that does not exist, or that the token may not see. */
export function notFound(what: string, remedy = ''): CliError {
  const message = `There is no ${what}, or your token has no access to it. ${remedy}`.trimEnd();
  return new CliError(message, EXIT.notFound, 'not_found');
}

/** The error for a command that the service rejected. */
export function rejected(code: string, message: string): CliError {
  return new CliError(message, EXIT.failed, code);
}

export function usageError(message: string): CliError {
  return new CliError(message, EXIT.usage, 'usage');
}

/** The code of a system error or of Postgres, such as `ENOENT` or `42501`. */
export function errorCode(error: unknown): string | undefined {
  return error instanceof Error && 'code' in error ? String(error.code) : undefined;
}

export function errorMessage(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}
