/** Small pieces of HTTP for both sides: statuses, URLs, media types, `Retry-After`, and the bodies of responses. */
import { waitAtMost } from './async.ts';
import { RESPONSE_BODY_MS } from './limits.ts';
import type { Timer } from './ports.ts';

/** Whether a retry may succeed: 408, 425, 429 and every 5xx. */
export function isTransientStatus(status: number): boolean {
  return status >= 500 || [408, 425, 429].includes(status);
}

/** In the fetch standard, a redirect that is not followed has status 0. Node and Workers show the real status. */
export function isRedirectStatus(status: number): boolean {
  return status === 0 || (status >= 300 && status < 400);
}

export function isSuccessStatus(status: number): boolean {
  return status >= 200 && status < 300;
}

/** The error code under which an unsuccessful response is stored and counted. */
export function statusCode(status: number): string {
  return isRedirectStatus(status) ? 'http_redirect' : `http_${status}`;
}

/** Whether a host name, as the URL parser writes it, means this machine. */
export function isLoopback(hostname: string): boolean {
  return ['localhost', '127.0.0.1', '[::1]'].includes(hostname);
}

/** Parses a URL without user, password and fragment. Gives undefined for any other text. */
export function plainUrl(text: string): URL | undefined {
  const url = URL.parse(text);
  if (url === null || `${url.username}${url.password}${url.hash}` !== '') return undefined;
  return url;
}

/** Whether it is safe to send a secret to this URL: over https, or over http to this machine. */
export function isSecureUrl({ protocol, hostname }: URL): boolean {
  return protocol === 'https:' || (protocol === 'http:' && isLoopback(hostname));
}

/** Decodes percent-encoded text. Gives undefined if the encoding is invalid. */
export function percentDecode(text: string): string | undefined {
  try {
    return decodeURIComponent(text);
  } catch {
    return undefined;
  }
}

/**
 * Whether a `Content-Type` means JSON in UTF-8: `application/json` or a `+json` type, without a charset or with
 * `charset=utf-8`. Other parameters are ignored.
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
 * Reads a `Retry-After` header: a number of seconds, or an HTTP date in any of its three formats. An invalid value gives
 * undefined instead of 0, so that it does not mean "retry at once". Two headers joined by a comma are invalid too.
 *
 * @param header the value as `Headers.get` returns it; null if there is none
 * @param nowMs milliseconds since the Unix epoch
 * @returns seconds from now, without an upper limit; 0 for a time in the past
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

/** The three formats of an HTTP date (RFC 9110, 5.6.7): the current one, and two old ones that must still be accepted. */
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
  // 60 is a leap second.
  if (month < 0 || hour > 23 || minute > 59 || second > 60) return undefined;
  const midnight = new Date(Date.UTC(year, month, day));
  if (midnight.getUTCMonth() !== month || midnight.getUTCDate() !== day) return undefined;
  return midnight.getTime() + ((hour * 60 + minute) * 60 + second) * 1000;
}

/** By the RFC, a year of two digits is never more than 50 years ahead. */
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
 * It never rejects, because the status of the response matters more than its body. If the body stalls, breaks off or never
 * ends, you get the text that has arrived. Bytes that are not UTF-8 become replacement characters.
 *
 * @param maxBytes limit after decompression
 * @param wait.leftMs time until the caller must be done; reading takes at most half of it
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
  // Don't await this: a stalled body may never confirm that it was cancelled.
  if (!whole) void reader.cancel().catch(() => undefined);
  // If the text is cut in the middle of a character, leave that character out.
  return new TextDecoder().decode(bytes.subarray(0, size), { stream: !whole });
}

/**
 * Why a request got no response, as the end of a sentence: `: ECONNREFUSED`, or nothing if the runtime gives no code. The
 * message of a network error is left out, because it may contain the URL, and a URL may contain a secret.
 *
 * @example `The target could not be reached${networkReason(error)}.`
 */
export function networkReason(error: unknown): string {
  // `fetch` puts the code into the cause, a DNS look-up into the error itself.
  const code =
    readErrorCode(error) ?? (error instanceof Error ? readErrorCode(error.cause) : undefined);
  if (code === undefined) return '';
  return code === 'ENOTFOUND' ? ': the host name is unknown (ENOTFOUND)' : `: ${code}`;
}

function readErrorCode(error: unknown): string | undefined {
  const code = typeof error === 'object' && error !== null && 'code' in error ? error.code : '';
  return typeof code === 'string' && /^[A-Z][A-Z0-9_]{0,63}$/.test(code) ? code : undefined;
}

/** Returns the token of an `Authorization` header (RFC 6750), or undefined if it has none. */
export function parseBearerToken(header: string): string | undefined {
  return /^Bearer +([A-Za-z0-9._~+/-]+=*)$/i.exec(header)?.[1];
}
