/** Knows each common way in which a service says how long to wait before the next request. */

/** A larger number is a Unix time: 1e9 seconds are 31 years, and that time was in 2001. */
const FIRST_UNIX_SECONDS = 1e9;
const UNIT_MS: Readonly<Record<string, number>> = { h: 3_600_000, m: 60_000, s: 1000, ms: 1 };
const MONTHS = ['jan', 'feb', 'mar', 'apr', 'may', 'jun', 'jul', 'aug', 'sep', 'oct', 'nov', 'dec'];

interface Refusal {
  readonly status: number | undefined;
  /** The names are in lower case. */
  readonly headers: Readonly<Record<string, string | undefined>>;
  readonly body?: string | undefined;
}

/**
 * Returns the whole seconds that a response asks us to wait, from the first of these that it has:
 * `retry-after-ms` (OpenAI, Azure), `Retry-After`, `retryDelay` in the body (Google's `RetryInfo`),
 * and, on a 429, `x-ratelimit-reset-*` of the limits that have nothing remaining.
 *
 * @example readRetryDelay({ status: 429, headers: { 'retry-after': '89.5' } }, clock.now()) // 90
 */
export function readRetryDelay(
  { status, headers, body = '' }: Refusal,
  nowMs: number,
): number | undefined {
  const resets = Object.entries(status === 429 ? headers : {}).flatMap(([name, reset]) =>
    name.startsWith('x-ratelimit-reset') && headers[name.replace('reset', 'remaining')] === '0'
      ? [reset]
      : [],
  );
  return [
    headers['retry-after-ms']?.replace(/[\d.]+/g, '$&ms'),
    headers['retry-after'],
    /"retryDelay":\s*"([\d.]+s)"/.exec(body)?.[1],
    resets.join(', '),
  ]
    .map((text) => parseRetryAfter(text ?? null, nowMs))
    .find((seconds) => seconds !== undefined);
}

/**
 * Like `parseWait`, but returns whole seconds from now (not capped), or 0 for a time in the past.
 *
 * @param header the result of `Headers.get`, which is null if the header is missing
 * @example parseRetryAfter('120', clock.now()) // 120
 */
export function parseRetryAfter(header: string | null, nowMs: number): number | undefined {
  const wait = parseWait(header ?? '', nowMs);
  return wait === undefined ? undefined : Math.max(0, Math.ceil(toMs(wait, nowMs) / 1000));
}

/**
 * Parses a header's value: seconds, a duration such as `6m0s`, a Unix time in seconds or
 * milliseconds, or a date of HTTP or RFC 3339. Of a repeated header, the longest wait counts.
 *
 * @param nowMs milliseconds since the Unix epoch
 * @returns milliseconds or a time. Undefined for an invalid value, because 0 would mean "at once"
 */
export function parseWait(header: string, nowMs: number): number | Date | undefined {
  return header
    .split(/(?<!mon|tue|wed|thu|fri|sat|sun|day),/i)
    .flatMap((text) => parseOne(text.trim(), nowMs) ?? [])
    .toSorted((one, other) => toMs(other, nowMs) - toMs(one, nowMs))[0];
}

function toMs(wait: number | Date, nowMs: number): number {
  return typeof wait === 'number' ? wait : wait.getTime() - nowMs;
}

function parseOne(text: string, nowMs: number): number | Date | undefined {
  if (/^\d{1,13}(?:\.\d+)?$/.test(text)) {
    const number = Number(text);
    if (number < FIRST_UNIX_SECONDS) return Math.round(number * 1000);
    return new Date(number < FIRST_UNIX_SECONDS * 1000 ? number * 1000 : number);
  }
  if (/^(?:\d{1,12}(?:\.\d+)?(?:ms|h|m|s)){1,4}$/.test(text)) {
    const parts = [...text.matchAll(/([\d.]+)(\D+)/g)];
    return Math.round(
      parts.reduce((sum, [, count, unit = '']) => sum + Number(count) * (UNIT_MS[unit] ?? 0), 0),
    );
  }
  const fields = dateFormats()
    .map((format) => format.exec(text)?.groups)
    .find(Boolean);
  const isRfc3339 = /^[\d-]{10}T[\d:.]+(?:Z|[-+]\d\d:\d\d)$/.test(text);
  const at = fields ? toInstant(fields, nowMs) : isRfc3339 ? Date.parse(text) : undefined;
  return at === undefined || Number.isNaN(at) ? undefined : new Date(at);
}

/**
 * The three HTTP date formats (RFC 9110, 5.6.7). Two of them are obsolete, but recipients must
 * still accept them.
 */
function dateFormats(): readonly RegExp[] {
  const day = '(?:mon|tue|wed|thu|fri|sat|sun)';
  const wholeDay = '(?:mon|tues|wednes|thurs|fri|satur|sun)day';
  const time = '(?<hour>\\d{2}):(?<minute>\\d{2}):(?<second>\\d{2})';
  return [
    `^${day}, (?<day>\\d{2}) (?<month>[a-z]{3}) (?<year>\\d{4}) ${time} (?:GMT|UTC|\\+0000)$`,
    `^${wholeDay}, (?<day>\\d{2})-(?<month>[a-z]{3})-(?<year>\\d{2}) ${time} (?:GMT|UTC|\\+0000)$`,
    `^${day} (?<month>[a-z]{3}) (?<day>[ \\d]\\d) ${time} (?<year>\\d{4})$`,
  ].map((format) => new RegExp(format, 'i'));
}

function toInstant(fields: Readonly<Record<string, string>>, nowMs: number): number | undefined {
  const month = MONTHS.indexOf((fields['month'] ?? '').toLowerCase());
  const [day, hour, minute, second] = ['day', 'hour', 'minute', 'second'].map((name) =>
    Number(fields[name]),
  ) as [number, number, number, number];
  const year = fullYear(fields['year'] ?? '', nowMs);
  // Allow second 60, for leap seconds.
  if (month < 0 || hour > 23 || minute > 59 || second > 60) return undefined;
  const midnight = new Date(Date.UTC(year, month, day));
  if (midnight.getUTCMonth() !== month || midnight.getUTCDate() !== day) return undefined;
  return midnight.getTime() + ((hour * 60 + minute) * 60 + second) * 1000;
}

/**
 * Expands a two-digit year. As the RFC requires, the result is never more than 50 years in the
 * future.
 */
function fullYear(digits: string, nowMs: number): number {
  const year = Number(digits);
  if (digits.length !== 2) return year;
  const thisYear = new Date(nowMs).getUTCFullYear();
  const ofThisCentury = thisYear - (thisYear % 100) + year;
  if (ofThisCentury > thisYear + 50) return ofThisCentury - 100;
  return ofThisCentury <= thisYear - 50 ? ofThisCentury + 100 : ofThisCentury;
}
