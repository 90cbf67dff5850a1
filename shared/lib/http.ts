/** HTTP helpers for both client and server code: statuses, URLs, media types, `Retry-After` and response bodies. */
import { waitAtMost } from './async.ts';
import { RESPONSE_BODY_MS } from './limits.ts';
import type { Timer } from './ports.ts';

/** Whether the status is retryable: 408, 425, 429 or any 5xx. */
export function isTransientStatus(status: number): boolean {
  return status >= 500 || [408, 425, 429].includes(status);
}

/**
 * Treats 0 as a redirect, because the fetch standard gives unfollowed redirects that status. Node and Cloudflare Workers expose
 * the real status instead.
 */
export function isRedirectStatus(status: number): boolean {
  return status === 0 || (status >= 300 && status < 400);
}

export function isSuccessStatus(status: number): boolean {
  return status >= 200 && status < 300;
}

/** Returns the error code that is used to store and count an unsuccessful response. */
export function statusCode(status: number): string {
  return isRedirectStatus(status) ? 'http_redirect' : `http_${status}`;
}

/** Whether a host name, as normalized by the URL parser, refers to the local machine. */
export function isLoopback(hostname: string): boolean {
  return ['localhost', '127.0.0.1', '[::1]'].includes(hostname);
}

/** Parses a URL. Returns undefined if it is invalid, or contains a user name, password or fragment. */
export function plainUrl(text: string): URL | undefined {
  const url = URL.parse(text);
  if (url === null || `${url.username}${url.password}${url.hash}` !== '') return undefined;
  return url;
}

/** Whether it is safe to send a secret to this URL, which must use https unless it points to the local machine. */
export function isSecureUrl({ protocol, hostname }: URL): boolean {
  return protocol === 'https:' || (protocol === 'http:' && isLoopback(hostname));
}

/** Decodes percent-encoded text. Returns undefined if the encoding is invalid. */
export function percentDecode(text: string): string | undefined {
  try {
    return decodeURIComponent(text);
  } catch {
    return undefined;
  }
}

/**
 * Whether a `Content-Type` is UTF-8 JSON. The type must be `application/json` or end in `+json`, and the charset, if present,
 * must be UTF-8. Other parameters are ignored.
 *
 * @example isJsonMediaType('application/cloudevents+json; charset="UTF-8"') // true
 */
export function isJsonMediaType(contentType: string | undefined): boolean {
  const [type = '', ...parameters] = (contentType ?? '').split(';');
  if (!/^application\/(json|[a-z0-9!#$&^_.+-]+\+json)$/i.test(type.trim())) return false;
  return parameters.every((parameter) => {
    const [name = '', value = ''] = parameter.split('=');
    if (name.trim().toLowerCase() !== 'charset') return true;
    return /^"?utf-?8"?$/i.test(value.trim());
  });
}

const MONTHS = ['jan', 'feb', 'mar', 'apr', 'may', 'jun', 'jul', 'aug', 'sep', 'oct', 'nov', 'dec'];

/**
 * Parses a `Retry-After` header, which is either a number of seconds or an HTTP date in any of the three formats. Returns
 * undefined for an invalid value, because 0 would mean "retry immediately". Multiple headers joined by a comma count as invalid.
 *
 * @param header the result of `Headers.get`, which is null if the header is missing
 * @param nowMs milliseconds since the Unix epoch
 * @returns the number of seconds from now (not capped), or 0 if the time is in the past
 * @example parseRetryAfter('120', clock.now()) // 120
 */
export function parseRetryAfter(header: string | null, nowMs: number): number | undefined {
  const text = header?.trim() ?? '';
  if (/^\d{1,12}$/.test(text)) return Number(text);
  for (const form of dateFormats()) {
    const fields = form.exec(text)?.groups;
    if (fields === undefined) continue;
    const at = toInstant(fields, nowMs);
    return at === undefined ? undefined : Math.max(0, Math.ceil((at - nowMs) / 1000));
  }
  return undefined;
}

/** The three HTTP date formats (RFC 9110, 5.6.7). Two of them are obsolete, but recipients must still accept them. */
function dateFormats(): readonly RegExp[] {
  const day = '(?:mon|tue|wed|thu|fri|sat|sun)';
  const wholeDay = '(?:mon|tues|wednes|thurs|fri|satur|sun)day';
  const time = '(?<hour>\\d{2}):(?<minute>\\d{2}):(?<second>\\d{2})';
  return [
    `^${day}, (?<day>\\d{2}) (?<month>[a-z]{3}) (?<year>\\d{4}) ${time} GMT$`,
    `^${wholeDay}, (?<day>\\d{2})-(?<month>[a-z]{3})-(?<year>\\d{2}) ${time} GMT$`,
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

/** Expands a two-digit year. As the RFC requires, the result is never more than 50 years in the future. */
function fullYear(digits: string, nowMs: number): number {
  const year = Number(digits);
  if (digits.length !== 2) return year;
  const thisYear = new Date(nowMs).getUTCFullYear();
  const ofThisCentury = thisYear - (thisYear % 100) + year;
  if (ofThisCentury > thisYear + 50) return ofThisCentury - 100;
  return ofThisCentury <= thisYear - 50 ? ofThisCentury + 100 : ofThisCentury;
}

/**
 * Reads the beginning of a response body and cancels the rest.
 *
 * Never rejects, because the response's status matters more than its body. If the body stalls, is cut off or never ends, this
 * returns the text received so far. Invalid UTF-8 is decoded as replacement characters.
 *
 * @param maxBytes the maximum number of bytes to read, after decompression
 * @param wait.leftMs the time left until the caller's deadline. At most half of it is spent reading
 */
export async function readStart(
  response: Response,
  maxBytes: number,
  wait: { readonly timer: Timer; readonly leftMs: number },
): Promise<string> {
  const body: ReadableStream<Uint8Array> | null = response.body;
  if (body === null) return '';
  const reader = body.getReader();
  const bytes = new Uint8Array(maxBytes);
  let size = 0;
  const timeoutMs = Math.min(RESPONSE_BODY_MS, wait.leftMs / 2);
  const read = await waitAtMost(wait.timer, timeoutMs, async () => {
    for (;;) {
      const { done, value } = await reader.read();
      if (done) return true;
      const part = value.subarray(0, maxBytes - size);
      bytes.set(part, size);
      size += part.length;
      if (part.length < value.length) return false;
    }
  });
  const whole = read.kind === 'value' && read.value;
  // Don't await the cancellation, because it may never resolve if the body is stalled.
  if (!whole) void reader.cancel().catch(() => undefined);
  // If the body was truncated in the middle of a character, `stream` drops the partial character.
  return new TextDecoder().decode(bytes.subarray(0, size), { stream: !whole });
}

/**
 * Returns a message suffix that explains why a request got no response, such as `: ECONNREFUSED`. The suffix is empty if the
 * error has no code. We don't use the error's message, because it may include the URL, which may contain a secret.
 *
 * @example `The target could not be reached${networkReason(error)}.`
 */
export function networkReason(error: unknown): string {
  // DNS lookup errors have the code on the error itself, while `fetch` errors have it on the cause.
  const code =
    readErrorCode(error) ?? (error instanceof Error ? readErrorCode(error.cause) : undefined);
  if (code === undefined) return '';
  return code === 'ENOTFOUND' ? ': the host name is unknown (ENOTFOUND)' : `: ${code}`;
}

function readErrorCode(error: unknown): string | undefined {
  const code = typeof error === 'object' && error !== null && 'code' in error ? error.code : '';
  return typeof code === 'string' && /^[A-Z][A-Z0-9_]{0,63}$/.test(code) ? code : undefined;
}

/** Returns the bearer token from an `Authorization` header (RFC 6750), or undefined if there isn't one. */
export function parseBearerToken(header: string): string | undefined {
  return /^Bearer +([A-Za-z0-9._~+/-]+=*)$/i.exec(header)?.[1];
}
