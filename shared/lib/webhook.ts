import { SIGNATURE_TOLERANCE_SECONDS } from './limits.ts';

/**
 * Signs and verifies messages by Standard Webhooks 1.0. The signature covers `id.timestamp.body`. It proves who sent the
 * message, that it was not changed, and that it is not an old one sent again.
 *
 * This uses the runtime's own cryptography. The package `standardwebhooks` brings its own, which would be a large part of a
 * Worker, reads the system clock, and accepts only one key. Tests check our messages with it.
 */
export interface SignedHeaders {
  readonly 'webhook-id': string;
  readonly 'webhook-timestamp': string;
  readonly 'webhook-signature': string;
}

export type VerifyOutcome =
  | { readonly outcome: 'verified'; readonly id: string }
  | { readonly outcome: 'rejected'; readonly reason: SignatureFault };

export type SignatureFault =
  'missing_headers' | 'malformed_headers' | 'too_old' | 'too_new' | 'no_match';

/** The contents of the signature headers, not verified yet. */
type SignatureOutcome =
  | {
      readonly outcome: 'signed';
      readonly id: string;
      readonly timestamp: string;
      readonly signatures: readonly Uint8Array<ArrayBuffer>[];
    }
  | Extract<VerifyOutcome, { outcome: 'rejected' }>;

interface SignedMessage {
  /** Gives the value of a header by its lower-case name. */
  readonly headers: (name: string) => string | undefined;
  /** Since the Unix epoch. */
  readonly nowMs: number;
}

const PREFIX = 'whsec_';
const MIN_KEY_BYTES = 24;
const MAX_KEY_BYTES = 64;
const MAX_ID_CHARS = 128;
/** A sender that is replacing a key sends two. The limit stops senders who want to waste our time. */
const MAX_SIGNATURES = 8;

/**
 * Creates the signature headers of a message.
 *
 * @param key `whsec_…`, checked by `decodeWebhookKey`
 * @param message `id`: the same for every repeat of the message, without dots; `nowMs`: since the Unix epoch
 * @example const headers = await signWebhook('whsec_…', { id: 'msg_1', body: '{}', nowMs: clock.now() });
 */
export async function signWebhook(
  key: string,
  { id, body, nowMs }: { readonly id: string; readonly body: string; readonly nowMs: number },
): Promise<SignedHeaders> {
  const timestamp = String(Math.floor(nowMs / 1000));
  const text = signedText(id, timestamp, body);
  const signature = await crypto.subtle.sign('HMAC', await hmacKey(key), text);
  return {
    'webhook-id': id,
    'webhook-timestamp': timestamp,
    'webhook-signature': `v1,${btoa(String.fromCodePoint(...new Uint8Array(signature)))}`,
  };
}

/**
 * Signs a message with several keys. A receiver that knows any one of them accepts the message, so the sender and the
 * receiver can change their keys one after the other.
 *
 * @param keys one or more, newest first
 */
export async function signWebhookWithAll(
  keys: readonly string[],
  message: { readonly id: string; readonly body: string; readonly nowMs: number },
): Promise<SignedHeaders> {
  const signed = await Promise.all(keys.map((key) => signWebhook(key, message)));
  const [first] = signed;
  if (first === undefined) throw new RangeError('Give at least one signing key.');
  return {
    ...first,
    'webhook-signature': signed.map((one) => one['webhook-signature']).join(' '),
  };
}

/**
 * Verifies the signature of a message.
 *
 * @param keys current keys; a signature by any of them is accepted
 */
export async function verifyWebhook(
  keys: readonly string[],
  message: SignedMessage & { readonly body: string },
): Promise<VerifyOutcome> {
  const read = readSignature(message);
  if (read.outcome === 'rejected') return read;
  const { id, timestamp, signatures } = read;
  const text = signedText(id, timestamp, message.body);
  for (const key of keys) {
    const known = await hmacKey(key);
    for (const signature of signatures) {
      // The runtime compares in constant time.
      if (await crypto.subtle.verify('HMAC', known, signature, text)) {
        return { outcome: 'verified', id };
      }
    }
  }
  return rejected('no_match');
}

function readSignature(message: SignedMessage): SignatureOutcome {
  const id = message.headers('webhook-id');
  const timestamp = message.headers('webhook-timestamp');
  const signature = message.headers('webhook-signature');
  if (!id || !timestamp || !signature) return rejected('missing_headers');
  if (id.length > MAX_ID_CHARS || id.includes('.')) return rejected('malformed_headers');
  if (!/^[0-9]{1,12}$/.test(timestamp)) return rejected('malformed_headers');

  const seconds = Number(timestamp);
  const ageSeconds = Math.floor(message.nowMs / 1000) - seconds;
  if (ageSeconds > SIGNATURE_TOLERANCE_SECONDS) return rejected('too_old');
  if (ageSeconds < -SIGNATURE_TOLERANCE_SECONDS) return rejected('too_new');

  const signatures = signature.split(' ').slice(0, MAX_SIGNATURES).flatMap(decodeSignature);
  return { outcome: 'signed', id, timestamp, signatures };
}

/**
 * Gives the bytes of a `whsec_…` key, or undefined if it is invalid (wrong prefix, not base64, not 24 to 64 bytes).
 */
export function decodeWebhookKey(key: string): Uint8Array<ArrayBuffer> | undefined {
  if (!key.startsWith(PREFIX)) return undefined;
  const encoded = key.slice(PREFIX.length);
  if (!/^[A-Za-z0-9+/]+={0,2}$/.test(encoded) || encoded.length % 4 !== 0) return undefined;
  const bytes = decodeBase64(encoded);
  return bytes.length >= MIN_KEY_BYTES && bytes.length <= MAX_KEY_BYTES ? bytes : undefined;
}

/** Returns nothing for a signature of another version, or one that is not base64. */
function decodeSignature(signature: string): Uint8Array<ArrayBuffer>[] {
  const [, encoded] = /^v1,([A-Za-z0-9+/]{43}=)$/.exec(signature) ?? [];
  return encoded === undefined ? [] : [decodeBase64(encoded)];
}

function decodeBase64(base64: string): Uint8Array<ArrayBuffer> {
  return Uint8Array.from(atob(base64), (char) => char.charCodeAt(0));
}

function signedText(id: string, timestamp: string, body: string): Uint8Array<ArrayBuffer> {
  return new Uint8Array(new TextEncoder().encode(`${id}.${timestamp}.${body}`));
}

function hmacKey(key: string): ReturnType<typeof crypto.subtle.importKey> {
  const bytes = decodeWebhookKey(key);
  if (bytes === undefined) throw new RangeError('This is not a signing key.');
  const algorithm = { name: 'HMAC', hash: 'SHA-256' };
  return crypto.subtle.importKey('raw', bytes, algorithm, false, ['sign', 'verify']);
}

function rejected(reason: SignatureFault): Extract<VerifyOutcome, { outcome: 'rejected' }> {
  return { outcome: 'rejected', reason };
}
