/** Formats times and counts. The output is kept short, because views show the exact value in a tooltip. */
import { millis, span } from '../../../../shared/lib/durations.ts';
import type { CappedCount } from '../../../../shared/lib/fields.ts';
import { isExactJsonNumber, type JsonValue } from '../../../../shared/lib/json.ts';

export function secondsSince(instant: string, nowMs: number): number {
  return (nowMs - Date.parse(instant)) / 1000;
}

/** Formats a relative time, such as "5 min ago", "in 5 min" or "now". */
export function relative(instant: string, nowMs: number): string {
  const seconds = secondsSince(instant, nowMs);
  if (Math.abs(seconds) < 1) return 'now';
  return seconds < 0 ? `in ${span(Math.ceil(-seconds))}` : `${span(seconds)} ago`;
}

export function duration(fromInstant: string, toInstant: string): string {
  return millis(Math.max(0, Date.parse(toInstant) - Date.parse(fromInstant)));
}

export function counted({ count, capped }: CappedCount): string {
  return `${wholeNumber(count)}${capped ? '+' : ''}`;
}

/** Formats an integer with commas, regardless of locale: 12345 → "12,345". */
export function wholeNumber(value: number): string {
  return String(Math.trunc(value)).replace(/\B(?=(\d{3})+$)/g, ',');
}

/** Formats a count with a singular or plural noun, such as "1 job", "3 jobs" or "1,000+ jobs". */
export function plural(count: number, one: string, more = `${one}s`, capped = false): string {
  return `${wholeNumber(count)}${capped ? '+' : ''} ${count === 1 && !capped ? one : more}`;
}

/**
 * Compares a count with an earlier period, as in "20% more than yesterday". If the count has more than doubled, shows the earlier
 * count instead, because a new app would otherwise report growth of thousands of percent.
 */
export function compareCounts(count: number, before: number, period: string): string {
  if (count > 2 * before) return `Up from ${wholeNumber(before)} ${period}`;
  const percent = Math.round((100 * count) / before) - 100;
  if (percent === 0) return `Same as ${period}`;
  return `${Math.abs(percent)}% ${percent > 0 ? 'more' : 'fewer'} than ${period}`;
}

/** Formats a timestamp in the viewer's time zone, as "14:03:22" if it is today and as "12 Mar 14:03" otherwise. */
export function clockTime(instant: string, nowMs: number): string {
  const then = new Date(instant);
  const now = new Date(nowMs);
  const time = [then.getHours(), then.getMinutes(), then.getSeconds()].map(two);
  if (then.toDateString() === now.toDateString()) return time.join(':');
  const year = then.getFullYear() === now.getFullYear() ? '' : ` ${then.getFullYear()}`;
  return `${then.getDate()} ${MONTHS[then.getMonth()] ?? ''}${year} ${time.slice(0, 2).join(':')}`;
}

const MONTHS = 'Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec'.split(' ');

function two(value: number): string {
  return String(value).padStart(2, '0');
}

/** Without a `max`, a `datetime-local` input accepts years of six digits. */
export const MAX_LOCAL_INPUT = '9999-12-31T23:59:59';

/** Formats a timestamp for a `datetime-local` input, including seconds, in the viewer's time zone. */
export function localInput(ms: number): string {
  const at = new Date(ms);
  const date = [at.getFullYear(), two(at.getMonth() + 1), two(at.getDate())].join('-');
  return `${date}T${[at.getHours(), at.getMinutes(), at.getSeconds()].map(two).join(':')}`;
}

/**
 * Parses a `datetime-local` value into epoch milliseconds, or NaN if it is empty. A local time is ambiguous during the hour that
 * repeats when daylight saving time ends. In that case, we use the UTC offset of `shownMs`, the input's original value.
 */
export function parseLocalInput(text: string, shownMs: number): number {
  const withOffset = Date.parse(`${text}Z`) + new Date(shownMs).getTimezoneOffset() * 60_000;
  return localInput(withOffset).startsWith(text) ? withOffset : Date.parse(text);
}

/** The name of an undo job's first step, which holds the result of the step being undone. */
export const OUTCOME_STEP = '/outcome';

/** Returns a step's display name: "mails/joined" → "Wait for mails". */
export function stepTitle(name: string): string {
  if (name === OUTCOME_STEP) return 'Outcome of the step to undo';
  // Leave the name alone if the user chose its last segment. A user's step has an odd number of segments, because each enclosing
  // loop adds two: "pages/7/joined" is a step named "joined" in iteration 7 of the loop "pages". A suffix that Leasehold added,
  // as in "mails/joined", makes the number even.
  if (name.split('/').length % 2 === 1) return name;
  return name
    .replace(/^(.*)\/joined$/, 'Wait for $1')
    .replace(/^(.*)\/settled$/, 'Wait for late requests from $1');
}

/** Shortens an id to its last eight characters, which differ even for jobs created in the same minute. */
export function shortId(id: string): string {
  return id.slice(-8);
}

/** Turns snake_case into words: "attempts_used_up" → "attempts used up". */
export function words(name: string): string {
  return name.replaceAll('_', ' ');
}

export function sentence(name: string): string {
  const text = words(name);
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** Joins names, as in "emails · email.welcome". Duplicates are dropped, because a default queue is named after its job type. */
export function distinctNames(...names: readonly string[]): string {
  return [...new Set(names)].join(' · ');
}

const MAX_TITLE_CHARS = 120;

/**
 * Returns a task's title: its payload's `title` or else its `subject`, if that is a string that isn't blank. A board's lists get
 * their titles from `leasehold.payload_title`, which follows the same rule.
 */
export function getTaskTitle(payload: unknown): string | undefined {
  const { title, subject } = Object(payload) as Record<string, unknown>;
  const text = [title, subject].find((one) => typeof one === 'string' && one.trim() !== '');
  return (text as string | undefined)?.trim().slice(0, MAX_TITLE_CHARS).toWellFormed();
}

/** Formats a person's answer, truncated to fit in one row. */
export function answerText(answer: unknown): string {
  const text = typeof answer === 'string' ? answer : JSON.stringify(answer ?? null);
  return text.length > 80 ? `${text.slice(0, 80)}…` : text;
}

/** Quotes an error message for use inside a sentence, truncating it if necessary and dropping any trailing period. */
export function quoted(message: string): string {
  return `“${message.length > 80 ? `${message.slice(0, 79).toWellFormed()}…` : message.replace(/(?<!\.)\.$/, '')}”`;
}

// Date and time helpers. They use the viewer's time zone unless another is specified.

/** Formats a date, such as "Mon 21 Dec". */
export function dayText(at: number | string, timeZone?: string): string {
  return new Date(at)
    .toLocaleDateString('en-GB', { weekday: 'short', day: 'numeric', month: 'short', timeZone })
    .replace(',', '');
}

/** Formats a time of day, such as "07:30". */
export function minuteText(at: number | string, timeZone?: string): string {
  return new Date(at).toLocaleTimeString('en-GB', { timeStyle: 'short', timeZone });
}

/** Formats a run of a schedule, such as "Mon 21 Dec 2026 07:30 CET". */
export function runText(at: number | string, timeZone?: string): string {
  const inZone = (options: Intl.DateTimeFormatOptions): string =>
    new Date(at).toLocaleString('en-GB', { ...options, timeZone });
  const time = inZone({ hour: '2-digit', minute: '2-digit', timeZoneName: 'short' });
  return `${dayText(at, timeZone)} ${inZone({ year: 'numeric' })} ${time}`;
}

/** Returns the start of the day that is `days` days after `at`, in the viewer's time zone. */
export function midnight(at: number | string, days = 0): number {
  return new Date(at).setHours(24 * days, 0, 0, 0);
}

export function viewerZone(): string {
  return new Intl.DateTimeFormat().resolvedOptions().timeZone;
}

// Helpers that parse and format user-editable JSON.

export type ReadJson =
  | { readonly value: JsonValue; readonly problem?: undefined }
  | { readonly value?: undefined; readonly problem: string };

const STRING_OR_NUMBER = /"(?:[^"\\]|\\.)*"|(-?\d[\d.eE+-]*)/g;

/** Parses JSON. Like the API, it rejects numbers that JavaScript would round. */
export function readJson(text: string): ReadJson {
  const line = (at: number): string => `Line ${text.slice(0, at).split('\n').length}: `;
  let value: JsonValue;
  try {
    value = JSON.parse(text) as JsonValue;
  } catch (error) {
    const at = /position (\d+)/.exec(String(error))?.[1];
    return {
      problem: `${at ? line(Number(at)) : ''}This is not valid JSON. Check for a missing quote or comma.`,
    };
  }
  for (const { 1: number, index } of text.matchAll(STRING_OR_NUMBER)) {
    if (number !== undefined && !isExactJsonNumber(number))
      return { problem: `${line(index)}${number} would be rounded. Put it in quotes.` };
  }
  return { value };
}

export function jsonText(value: unknown): string {
  return JSON.stringify(value ?? null, null, 2);
}

/** Formats a fraction from 0 to 1 as a percentage. Rounds down, so that 99.99% isn't shown as 100%. */
export function percent(share: number | null | undefined): string {
  return typeof share === 'number' ? `${Math.floor(share * 1000 + 1e-9) / 10}%` : '–';
}

/** Formats the non-zero counts with their names, such as `['3 dead', '12 retried']`. */
export function namedCounts(counts: Readonly<Record<string, number | undefined>>): string[] {
  return Object.entries(counts).flatMap(([name, n]) => (n ? `${wholeNumber(n)} ${name}` : []));
}
