/** HTTP helpers for both client and server code: statuses, URLs, media types and response bodies. */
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
