import type { CallName } from '../../../shared/api/calls.ts';
import {
  LeaseholdApiError,
  type ApiInput,
  type ApiResult,
  type SendOptions,
} from '../../../shared/client/connection.ts';

/** Calls the API with the session cookie, without retrying. Throws a `LeaseholdApiError` if the request is rejected. */
export type ApiCaller = <Name extends CallName>(
  name: Name,
  input: ApiInput<Name>,
  options?: SendOptions,
) => Promise<ApiResult<Name>>;

/** Thrown when the dashboard, rather than the API, rejects an action. The message is shown to the user. */
export class Problem extends Error {}

/** Whether the error is an API error with one of the given error codes or HTTP statuses. */
export function isRejected(error: unknown, ...reasons: readonly (string | number)[]): boolean {
  return (
    error instanceof LeaseholdApiError &&
    (reasons.includes(error.code) || reasons.includes(error.status))
  );
}

/** Turns any thrown value into a user-facing message and a suggested remedy. */
export function describe(error: unknown): { readonly what: string; readonly remedy: string } {
  if (error instanceof Problem) return { what: error.message, remedy: '' };
  if (!(error instanceof LeaseholdApiError))
    return { what: 'Something went wrong on this page.', remedy: 'Reload the page.' };
  const { code, message, problems, remedy = 'Try again in a moment.' } = error;
  const isCutOff = code === 'unexpected_response' && error.status === 200;
  if (code === 'no_response' || isCutOff) return { what: 'The server cannot be reached.', remedy };
  // Some messages list their problems already.
  const fields = problems
    .filter((field) => !message.includes(`${field.path}: ${field.message}`))
    .map((field) => `${field.path} ${field.message}.`.trim());
  return { what: [message, ...fields].join(' '), remedy };
}
