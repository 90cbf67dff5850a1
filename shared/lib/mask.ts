/**
 * Masks the secret of signal URLs and watch tokens in what leaves Leasehold. Jobs put them into payloads, results, logs and
 * errors, and whoever may read those must not gain a right by it (docs/internals/security.md).
 *
 * A token begins with its prefix and its signature: `lh_signal_<40 hex digits>.<claims>`. So a text that is cut anywhere still
 * shows where the secret is. The mask keeps 8 digits, and the length. `leasehold.matching_messages` knows this form too.
 */
export const SIGNATURE_DIGITS = 40;
const SECRET = /(lh_(?:signal|watch)_[\da-f]{8})([\da-f]{1,32})/gi;
const MASKED = /lh_(?:signal|watch)_[\da-f]{8}\*{32}/;
/** The longest prefix with its signature. `leasehold.watch_job` looks back as far. */
const LOOK_BACK_CHARS = 50;

/** Works on any text, also on JSON. */
export function maskTokens(text: string): string {
  return text.replace(SECRET, (_, start: string, rest: string) => start + '*'.repeat(rest.length));
}

/** Returns a masked copy of plain JSON. */
export function maskJson<Value extends object>(value: Value): Value {
  return JSON.parse(maskTokens(JSON.stringify(value))) as Value;
}

export function hasMaskedToken(text: string): boolean {
  return MASKED.test(text);
}

/**
 * Returns a function that masks the next piece of a stream, also if a token spans many pieces. It holds nothing back.
 *
 * @param before by stream: the end of its text so far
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
