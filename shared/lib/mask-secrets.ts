/** A shorter value is only masked as a whole word, or "1" would be masked in every number. */
const MIN_EMBEDDED_CHARS = 8;
/** How much of a secret must be left at the end of a text for us to recognize it. */
const MIN_CUT_CHARS = 4;
const MASK = '***';
/** A sign as JSON, URLs and HTML escape it: `\u002B`, `%2B`, `&#x2B;`, `&#43;` or `\/`. */
const ESCAPED = /(?:\\u00|%|&#x(?=..;))([2-7][\da-f])(?:(?<=&#x..);)?|&#(\d{2,3});|\\(["/\\])/gi;

/**
 * Replaces known secrets in someone else's text with `***`. It also finds the start of a secret at
 * the end of a text that was cut off. If a secret was escaped, the text is returned unescaped.
 *
 * @example maskSecrets('{"token":"ab\\/cdefgh"}', ['ab/cdefgh']) // '{"token":"***"}'
 */
export function maskSecrets(text: string, secrets: readonly string[]): string {
  // The longest goes first, because it may contain a shorter one.
  const known = secrets
    .map((secret) => secret.trim())
    .filter(Boolean)
    .toSorted((one, other) => other.length - one.length);
  const masked = known.reduce(maskSecret, text);
  const plain = masked.replace(
    ESCAPED,
    (_, hex?: string, decimal?: string, sign?: string) =>
      sign ?? String.fromCharCode(Number(decimal ?? `0x${hex}`)),
  );
  const maskedPlain = known.reduce(maskSecret, plain);
  return maskedPlain === plain ? masked : maskedPlain;
}

function maskSecret(text: string, secret: string): string {
  if (secret.length < MIN_EMBEDDED_CHARS) {
    const word = new RegExp(`(?<!\\w)${secret.replace(/\W/g, '\\$&')}(?!\\w)`, 'g');
    return text.replace(word, MASK);
  }
  const masked = text.replaceAll(secret, MASK);
  for (let length = Math.min(secret.length, text.length); length >= MIN_CUT_CHARS; length -= 1)
    if (masked.endsWith(secret.slice(0, length))) return masked.slice(0, -length) + MASK;
  return masked;
}
