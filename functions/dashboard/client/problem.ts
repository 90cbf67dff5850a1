import type { CallName } from '../../../shared/api/calls.ts';
import {
  LeaseholdApiError,
  type ApiInput,
  type ApiResult,
  type SendOptions,
} from '../../../shared/client/connection.ts';
import type { FieldProblem } from '../../../shared/lib/errors.ts';
import { sentence, wholeNumber } from './parts/format.ts';

/** Calls the API with the session cookie, without retrying. Throws a `LeaseholdApiError` if the request is rejected. */
export type ApiCaller = <Name extends CallName>(
  name: Name,
  input: ApiInput<Name>,
  options?: SendOptions,
) => Promise<ApiResult<Name>>;

/** Thrown when the dashboard, rather than the API, rejects an action. The message is shown to the user. */
export class Problem extends Error {
  /** The name of the form's field that the message belongs to, if any. */
  readonly field: string | undefined;

  constructor(message: string, field?: string) {
    super(message);
    this.field = field;
  }
}

/**
 * Returns a message if a text is too long. No input has a `maxlength`, because the browser would cut
 * a pasted text without a word.
 */
export function findLengthProblem(what: string, text: string, max: number): string | undefined {
  if (text.length <= max) return undefined;
  return `${what} can have at most ${wholeNumber(max)} characters, and yours has ${wholeNumber(text.length)}. Shorten it, and try again.`;
}

/** Whether the error is an API error with one of the given error codes or HTTP statuses. */
export function isRejected(error: unknown, ...reasons: readonly (string | number)[]): boolean {
  return (
    error instanceof LeaseholdApiError &&
    (reasons.includes(error.code) || reasons.includes(error.status))
  );
}

/** Whether the server or its database failed, so that other requests probably fail too. */
export function isOutage(error: unknown): boolean {
  return error instanceof LeaseholdApiError && (error.status >= 500 || mayHaveWorked(error));
}

/** A form's fields by their API names. `unit` is the API's, if the form takes other units too. */
export type Labels = Readonly<
  Record<string, { readonly label: string; readonly unit?: string | undefined }>
>;

export interface Described {
  /** What is wrong with each of the form's fields, to be shown beside it. */
  readonly fields: Readonly<Record<string, string>>;
  /** What is wrong apart from that. Empty if `fields` says it all. */
  readonly what: string;
  readonly remedy: string;
}

/** Turns any thrown value into words for the user. It says each thing once, and calls a field by its label. */
export function describe(error: unknown, labels: Labels = {}): Described {
  if (error instanceof Problem)
    return error.field && Object.hasOwn(labels, error.field)
      ? { fields: { [error.field]: error.message }, what: '', remedy: '' }
      : { fields: {}, what: error.message, remedy: '' };
  if (!(error instanceof LeaseholdApiError))
    return { fields: {}, what: 'Something went wrong on this page.', remedy: 'Reload the page.' };
  const { code, message } = error;
  // The remedy for an outage tells programs which headers to read and to send.
  const remedy = (code !== 'database_unavailable' && error.remedy) || 'Try again in a moment.';
  const isCutOff = code === 'unexpected_response' && error.status === 200;
  if (code === 'no_response' || isCutOff)
    return { fields: {}, what: 'The server cannot be reached.', remedy };
  // The page shows the app's name, and `remedy` says to try again.
  if (code === 'database_unavailable')
    return { fields: {}, what: message.replaceAll(/^\[.+?\] | Try again\.$/g, ''), remedy };
  const problems = getFieldProblems(error);
  // The remedy of an invalid request points to the list of problems, which only programs see.
  if (problems.length === 0)
    return { fields: {}, what: message, remedy: error.status === 400 ? '' : remedy };
  const texts = Map.groupBy(
    problems.map((problem) => toSentence(problem, labels)),
    ({ field }) => field,
  );
  const { '': what = '', ...fields } = Object.fromEntries(
    [...texts].map(([field, all]) => [field, all.map(({ text }) => text).join(' ')]),
  );
  return { fields, what, remedy: '' };
}

/** Whether a failed write may have taken effect, because no answer of ours says otherwise. */
export function mayHaveWorked(error: unknown): boolean {
  return (
    error instanceof LeaseholdApiError &&
    ['no_response', 'unexpected_response'].includes(error.code)
  );
}

/**
 * Sends an idempotent request, and repeats it once if its response is lost. Otherwise the person
 * wouldn't know that she holds a job, or that her answer has arrived.
 */
export async function repeatIfLost<T>(send: () => Promise<T>): Promise<T> {
  try {
    return await send();
  } catch (error) {
    if (!mayHaveWorked(error)) throw error;
    return await send();
  }
}

/** The database and the check of a job's keys name their field only in the message, as `field: problem`. */
function getFieldProblems({ problems, message }: LeaseholdApiError): readonly FieldProblem[] {
  if (problems.length > 0) return problems;
  const [, path, rest] = /^([a-z_]+(?:[.[]\S+)?): (.+)$/s.exec(message) ?? [];
  return path && rest ? [{ path, message: rest }] : [];
}

/** Returns a sentence about the problem, and the form's field for it, which is empty if there is none. */
function toSentence(
  { path, message }: FieldProblem,
  labels: Labels,
): { field: string; text: string } {
  const find = (name: string) => (Object.hasOwn(labels, name) ? labels[name] : undefined);
  // A form without a field for the whole payload may have fields for its parts.
  const [, name = '', inside = ''] =
    /^(\w*)\.?(.*)$/s.exec(find('payload') ? path : path.replace(/^payload\./, '')) ?? [];
  const spec = find(name);
  const label = spec
    ? spec.label + (spec.unit ? ` (in ${spec.unit})` : '')
    : sentence(name) || 'The request';
  const subject =
    inside && name ? `${label} ${inside.startsWith('[') ? inside : `“${inside}”`}` : label;
  const rule = message
    .replace(/"?\b([a-z]+(?:_[a-z]+)+)\b"?/g, (text, other: string) =>
      find(other) ? `“${find(other)?.label}”` : text,
    )
    .replace(
      'Leave this field out',
      name === 'queue' ? 'Choose the queue of that type' : 'Empty this field',
    )
    .replace(/an RFC 3339 .*/, 'a time, such as 2030-01-31, 11:47 or 2h')
    .replace(/[^.!?]$/, '$&.');
  return { field: spec ? name : '', text: `${subject}${/^[a-z]/.test(rule) ? '' : ':'} ${rule}` };
}
