/** Parses a stored error, so that the dashboard and the command line can display it like a stack trace. */

export interface ReadableError {
  /** The error's name and message, such as `TypeError: fetch failed`. */
  readonly title: string;
  /** The payload fields that failed schema validation, each with its error message. */
  readonly problems: readonly string[];
  /**
   * The stack trace, split into groups of consecutive frames. `isApp` is false for frames from the runtime or from packages such
   * as Leasehold.
   */
  readonly stack: readonly { readonly isApp: boolean; readonly frames: readonly string[] }[];
  /** The titles of the error's causes, and of the nested errors in an `AggregateError`. */
  readonly causes: readonly string[];
  /** Any other fields that the worker reported. */
  readonly details: Readonly<Record<string, unknown>>;
}

const FRAME = /^\s+at /;
const NOT_THE_APP =
  /node_modules[\\/]|[ (](?:node|ext|cloudflare(?:-internal)?):|[\\/]npm[\\/]|\/var\/runtime\/|\((?:<anonymous>|native|index \d+)\)/;

/**
 * Parses a stored error. Accepts any value, because workers written in other languages can report errors in any shape. If we
 * don't recognize a stack trace's format, all of its lines go into a single entry of `stack`.
 *
 * @example readError({ name: 'TypeError', message: 'fetch failed' }).title // 'TypeError: fetch failed'
 */
export function readError(error: unknown): ReadableError {
  const { code: _code, name: _name, message, ...fields } = toRecord(error);
  const details = new Map(Object.entries(fields));
  const takeList = (key: string): unknown[] => {
    const value = details.get(key);
    return Array.isArray(value) && details.delete(key) ? value : [];
  };
  const stack = fields['stack'];
  if (typeof stack === 'string') details.delete('stack');
  return {
    title: toTitle(error),
    problems: takeList('problems').map((problem) => toTitle(problem, 'path')),
    stack: typeof stack === 'string' ? splitStack(stack, message) : [],
    causes: [...takeList('causes'), ...takeList('errors')].map((cause) => toTitle(cause)),
    details: Object.fromEntries(details),
  };
}

function toRecord(value: unknown): Readonly<Record<string, unknown>> {
  return typeof value === 'object' && value !== null && !Array.isArray(value) ? { ...value } : {};
}

function toTitle(error: unknown, label = 'name'): string {
  const { [label]: name, message } = toRecord(error);
  if (typeof message !== 'string') return typeof error === 'string' ? error : JSON.stringify(error);
  return typeof name === 'string' && name !== '' && name !== 'Error'
    ? `${name}: ${message}`
    : message;
}

function splitStack(stack: string, message: unknown): ReadableError['stack'] {
  const lines = stack.split('\n').filter((line) => line.trim() !== '');
  const frames = lines.filter((line) => FRAME.test(line));
  if (frames.length === 0) {
    const isOnlyMessage = typeof message === 'string' && lines.length <= message.split('\n').length;
    return isOnlyMessage && stack.includes(message) ? [] : [{ isApp: true, frames: lines }];
  }
  const runs: { isApp: boolean; frames: string[] }[] = [];
  for (const frame of frames) {
    const isApp = !NOT_THE_APP.test(frame);
    if (runs.at(-1)?.isApp !== isApp) runs.push({ isApp, frames: [] });
    runs.at(-1)?.frames.push(frame.trim());
  }
  return runs;
}
