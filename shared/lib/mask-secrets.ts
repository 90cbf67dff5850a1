import { percentDecode } from './http.ts';

/** A shorter value is only masked as a whole word, or "1" would be masked in every number. */
const MIN_EMBEDDED_CHARS = 8;
/** How much of a secret must be left at the end of a text for us to recognize it. */
const MIN_CUT_CHARS = 4;
const MASK = '***';
/** A sign as JSON, URLs and HTML escape it: `\u002B`, `%2B`, `&#x2B;`, `&#43;`, `&amp;` or `\/`. */
const ESCAPED =
  /(?:\\u00|%|&#x(?=..;))([2-7][\da-f])(?:(?<=&#x..);)?|&#(\d{2,3});|\\(["/\\])|&(?:amp|quot|lt|gt);/gi;
const ENTITIES: Readonly<Record<string, string>> = {
  '&amp;': '&',
  '&quot;': '"',
  '&lt;': '<',
  '&gt;': '>',
};
/** An echo may be escaped several times, such as JSON in a string of JSON, in an HTML page. */
const MAX_ESCAPES = 3;

/**
 * Replaces known secrets in someone else's text with `***`. It also finds the start of a secret at
 * the end of a text that was cut off. If a secret was escaped, the text is returned unescaped.
 *
 * @example maskSecrets('{"token":"ab\\/cdefgh"}', ['ab/cdefgh']) // '{"token":"***"}'
 */
export function maskSecrets(text: string, secrets: readonly string[]): string {
  // The longest goes first, because it may contain a shorter one.
  const known = secrets
    .flatMap((secret) => [secret, percentDecode(secret) ?? ''])
    .map((secret) => secret.trim())
    .filter(Boolean)
    .toSorted((one, other) => other.length - one.length);
  let shown = known.reduce(maskSecret, text);
  for (let depth = 0, plain = shown; depth < MAX_ESCAPES; depth += 1) {
    const unescaped = unescapeSigns(plain);
    plain = known.reduce(maskSecret, unescaped);
    if (plain !== unescaped) shown = plain;
  }
  return shown;
}

function unescapeSigns(text: string): string {
  return text.replace(
    ESCAPED,
    (found, hex?: string, decimal?: string, sign?: string) =>
      sign ?? ENTITIES[found.toLowerCase()] ?? String.fromCharCode(Number(decimal ?? `0x${hex}`)),
  );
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
