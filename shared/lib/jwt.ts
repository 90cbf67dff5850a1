/** JSON Web Tokens (RFC 7519), signed with a shared secret. HS256 is the only algorithm, so a token cannot choose a weaker one. */
import { fromBase64, toBase64 } from './base64.ts';
import { isJsonObject } from './json.ts';
import type { JsonObject, JsonValue } from './json.ts';

/** The `aud` claim of our bearer tokens. It distinguishes them from tokens that another system signs with the same secret. */
export const AUDIENCE = 'leasehold';

/** @example await signJwt({ sub: 'billing', scope: 'read', exp: 1900000000 }, secret) */
export async function signJwt(claims: object, secret: string): Promise<string> {
  const header = encodePart({ alg: 'HS256', typ: 'JWT' });
  const signed = `${header}.${encodePart({ aud: AUDIENCE, ...claims })}`;
  return `${signed}.${toBase64Url(await hmac(signed, secret))}`;
}

/**
 * Returns the token's claims if it was signed with this secret. The caller must validate them, including `aud`, `exp` and `nbf`.
 */
export async function verifyJwt(token: string, secret: string): Promise<JsonObject | undefined> {
  // A 32-byte signature is 43 characters in base64url.
  const [, signed = '', signature] = /^([\w-]+\.[\w-]+)\.([\w-]{43})$/.exec(token) ?? [];
  if (signature === undefined) return undefined;
  const bytes = fromBase64Url(signature);
  // Require the canonical encoding, because four different final characters decode to the same bytes.
  if (toBase64Url(bytes) !== signature) return undefined;
  const valid = await crypto.subtle.verify('HMAC', await importKey(secret), bytes, utf8(signed));
  const header = valid ? decodePart(token, 0) : undefined;
  // Reject tokens with `crit`, which lists mandatory extensions (RFC 7515, 4.1.11), because we don't support any.
  return header?.['alg'] === 'HS256' && !('crit' in header) ? decodeJwt(token) : undefined;
}

/** Decodes the claims without verifying the signature. Returns undefined if the string isn't a JWT. */
export function decodeJwt(token: string): JsonObject | undefined {
  return token.split('.').length === 3 ? decodePart(token, 1) : undefined;
}

export function encodePart(part: object): string {
  return toBase64Url(utf8(JSON.stringify(part)));
}

export function decodePart(token: string, index: number): JsonObject | undefined {
  try {
    const bytes = fromBase64Url(token.split('.')[index] ?? '');
    const value = JSON.parse(new TextDecoder().decode(bytes)) as JsonValue;
    return isJsonObject(value) ? value : undefined;
  } catch {
    return undefined;
  }
}

export async function hmac(text: string, secret: string): Promise<Uint8Array> {
  return new Uint8Array(await crypto.subtle.sign('HMAC', await importKey(secret), utf8(text)));
}

function importKey(secret: string): ReturnType<typeof crypto.subtle.importKey> {
  const algorithm = { name: 'HMAC', hash: 'SHA-256' };
  return crypto.subtle.importKey('raw', utf8(secret), algorithm, false, ['sign', 'verify']);
}

/** Compares in constant time, so that the timing does not reveal how much of a guess is right. */
export function isSameSecret(sent: string, wanted: string): boolean {
  let differences = Number(sent.length !== wanted.length);
  for (let at = 0; at < wanted.length; at += 1) differences += Number(sent[at] !== wanted[at]);
  return differences === 0;
}

function utf8(text: string): Uint8Array<ArrayBuffer> {
  return new Uint8Array(new TextEncoder().encode(text));
}

function toBase64Url(bytes: Uint8Array): string {
  return toBase64(bytes).replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '');
}

function fromBase64Url(text: string): Uint8Array<ArrayBuffer> {
  return fromBase64(text.replaceAll('-', '+').replaceAll('_', '/'));
}
