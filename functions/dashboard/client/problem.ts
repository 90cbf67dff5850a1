import type { CallName } from '../../../shared/api/calls.ts';
import {
  LeaseholdApiError,
  type ApiInput,
  type ApiResult,
  type SendOptions,
} from '../../../shared/client/connection.ts';

/** Calls the API once, with the session's cookie. It throws a `LeaseholdApiError` for each rejection. */
export type ApiCaller = <Name extends CallName>(
  name: Name,
  input: ApiInput<Name>,
  options?: SendOptions,
) => Promise<ApiResult<Name>>;

/** The dashboard itself rejects what a person wants to do. The message is for that person. */
export class Problem extends Error {}

/** Whether the API has rejected a call, with one of these error codes or HTTP statuses. */
export function isRejected(error: unknown, ...reasons: readonly (string | number)[]): boolean {
  return (
    error instanceof LeaseholdApiError &&
    (reasons.includes(error.code) || reasons.includes(error.status))
  );
}

/** Text for the page, from any thrown value. */
export function describe(error: unknown): { readonly what: string; readonly remedy: string } {
  if (error instanceof Problem) return { what: error.message, remedy: '' };
  if (!(error instanceof LeaseholdApiError))
    return { what: 'Something went wrong on this page.', remedy: 'Reload the page.' };
  const { code, message, problems, remedy = 'Try again in a moment.' } = error;
  const isCutOff = code === 'unexpected_response' && error.status === 200;
  if (code === 'no_response' || isCutOff) return { what: 'The server cannot be reached.', remedy };
  const fields = problems.map((field) => `${field.path} ${field.message}.`.trim());
  return { what: [message, ...fields].join(' '), remedy };
}
