/**
 * Masks the secret part of signal URLs and watch tokens in outgoing data. A job can put these tokens in its payload, result, logs
 * or errors. Someone who may only read that data must not be able to use the tokens (docs/internals/security.md).
 *
 * A token starts with a prefix followed by its signature: `lh_signal_<40 hex digits>.<claims>`. This lets us find the secret even
 * in truncated text. Masking preserves the first 8 digits and the length. `leasehold.matching_messages` also depends on this
 * format.
 */
export const SIGNATURE_DIGITS = 40;
const SECRET = /(lh_(?:signal|watch)_[\da-f]{8})([\da-f]{1,32})/gi;
const MASKED = /lh_(?:signal|watch)_[\da-f]{8}\*{32}/;
/**
 * A token can be split across stream chunks, so we remember this many characters of earlier text. That is enough for the longest
 * prefix plus a signature. `leasehold.watch_job` uses the same length.
 */
const LOOK_BACK_CHARS = 50;

/** Masks the tokens in any string, including serialized JSON. */
export function maskTokens(text: string): string {
  return text.replace(SECRET, (_, start: string, rest: string) => start + '*'.repeat(rest.length));
}

/** Returns a copy of a JSON value with its tokens masked. */
export function maskJson<Value extends object>(value: Value): Value {
  return JSON.parse(maskTokens(JSON.stringify(value))) as Value;
}

export function hasMaskedToken(text: string): boolean {
  return MASKED.test(text);
}

/**
 * Returns a function that masks a stream one chunk at a time, even if a token spans several chunks. It never delays any output.
 *
 * @param before the tail of each stream's earlier text, keyed by stream name
 */
export function createStreamMask(
  before: Readonly<Record<string, string>> = {},
): (stream: string, piece: string) => string {
  const ends = new Map(Object.entries(before));
  return (stream, piece) => {
    const end = ends.get(stream) ?? '';
    ends.set(stream, (end + piece).slice(-LOOK_BACK_CHARS));
    return maskTokens(end + piece).slice(end.length);
  };
}
