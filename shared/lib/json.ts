import type { FieldProblem } from './errors.ts';
import { MAX_FIELD_PROBLEMS, MAX_JSON_DEPTH, MAX_JSON_KEYS, MAX_JSON_VALUES } from './limits.ts';

/** Any value that JSON can represent. This excludes `undefined`, dates and bigints. */
export type JsonValue =
  null | boolean | number | string | readonly JsonValue[] | { readonly [key: string]: JsonValue };

export type JsonObject = { readonly [key: string]: JsonValue };

/** @example isJsonObject([1]) // false */
export function isJsonObject(value: JsonValue): value is JsonObject {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

/** Returns a value's size in bytes as compact, UTF-8 encoded JSON. All size limits are measured this way. */
export function jsonTextBytes(value: unknown): number {
  return utf8Bytes(JSON.stringify(value));
}

/** Returns a string's size in UTF-8 bytes. */
export function utf8Bytes(text: string): number {
  return new TextEncoder().encode(text).length;
}

/** A location in a JSON document, as a list of object keys and array indexes starting from the root. */
export type JsonPath = readonly (string | number)[];

const PLAIN_KEY = /^[A-Za-z_$][A-Za-z0-9_$-]*$/;
const MAX_KEY_CHARS = 100;

/**
 * Formats a path for display. Unusual keys are quoted and escaped, and long keys are truncated, so the result is always safe to
 * show.
 *
 * @param path empty for the whole document
 * @example formatJsonPath(['jobs', 2, 'payload', 'a b']) // 'jobs[2].payload["a b"]'
 * @example formatJsonPath([]) // '$'
 */
export function formatJsonPath(path: JsonPath): string {
  let text = '';
  for (const part of path) {
    if (typeof part === 'number') text += `${text === '' ? '$' : ''}[${part}]`;
    else if (PLAIN_KEY.test(part) && part.length <= MAX_KEY_CHARS)
      text += text === '' ? part : `.${part}`;
    else text += `${text === '' ? '$' : ''}[${quoteKey(part)}]`;
  }
  return text === '' ? '$' : text;
}

/** `JSON.stringify` escapes U+0000 and lone surrogates, so the quoted key can always be stored. */
function quoteKey(key: string): string {
  return JSON.stringify(key.length > MAX_KEY_CHARS ? `${key.slice(0, MAX_KEY_CHARS)}…` : key);
}

/** @example valueAt({ a: [7] }, ['a', 0]) // 7 */
export function valueAt(whole: unknown, path: JsonPath): unknown {
  return path.reduce((part, key) => (part as Record<string, unknown> | undefined)?.[key], whole);
}

/**
 * Whether JavaScript can parse a JSON number without losing precision. For example, it silently rounds 9007199254740993 to …992.
 * We would rather reject a job than corrupt a value such as an order number.
 *
 * A number passes if parsing and printing it gives the same value. So 1.0, 1e2 and 0.1 pass, while 1e400, 1e-400 and numbers with
 * too many digits don't.
 *
 * @param text a valid JSON number
 * @example isExactJsonNumber('0.1') // true
 * @example isExactJsonNumber('9007199254740993') // false
 */
export function isExactJsonNumber(text: string): boolean {
  const value = Number(text);
  if (!Number.isFinite(value)) return false;
  return text === String(value) || canonicalDecimal(text) === canonicalDecimal(String(value));
}

/**
 * Formats a number's magnitude as `digits e exponent` with no leading or trailing zeros, so that equal values produce equal
 * strings.
 */
function canonicalDecimal(text: string): string {
  const [mantissa = '', exponent = 0] = text.toLowerCase().split('e');
  const [whole = '', fraction = ''] = mantissa.split('.');
  const digits = (whole + fraction).replace(/^-?0*/, '');
  if (digits === '') return '0';
  // Use a loop instead of /0+$/, which takes quadratic time if there is a long run of zeros in the middle.
  let end = digits.length;
  while (digits[end - 1] === '0') end -= 1;
  return `${digits.slice(0, end)}e${Number(exponent) - fraction.length + (digits.length - end)}`;
}

/** Returns true if problems at this path can be ignored, because the caller will sanitize the value. */
type IsCleaned = (path: JsonPath) => boolean;

export type JsonTextOutcome =
  | { readonly ok: true; readonly value: JsonValue }
  | { readonly ok: false; readonly problems: readonly FieldProblem[] };

/**
 * Parses a request body as JSON, accepting only documents that can be stored exactly as sent. Never throws.
 *
 * It rejects:
 * - an empty body, a byte order mark, and any encoding but UTF-8;
 * - invalid JSON, and JSON with too many levels, keys or values;
 * - duplicate keys, U+0000, lone surrogates, and numbers that JavaScript would round.
 *
 * Each problem includes the path of the offending value, or `$` for the whole document. A key named `__proto__` is treated as
 * ordinary data.
 *
 * @param bytes the body. The caller must check its size first
 * @example parseJsonBytes(new TextEncoder().encode('{"a":1}')) // { ok: true, value: { a: 1 } }
 */
export function parseJsonBytes(bytes: Uint8Array, isCleaned?: IsCleaned): JsonTextOutcome {
  if (bytes.length === 0) return reject('The body is empty; it must be a JSON document.');
  if (looksLikeUtf16(bytes)) return reject('The body is UTF-16 or UTF-32; it must be UTF-8.');
  if (bytes[0] === 0xef && bytes[1] === 0xbb && bytes[2] === 0xbf) {
    return reject('The body starts with a byte order mark; it must be plain UTF-8.');
  }
  const text = decodeUtf8(bytes);
  if (text === undefined) return reject('The body is not valid UTF-8.');
  return parseJsonString(text, isCleaned);
}

/** Like `parseJsonBytes`, but for a string that is already decoded. The caller must check its length first. */
export function parseJsonString(text: string, isCleaned?: IsCleaned): JsonTextOutcome {
  const exceeded = exceededJsonBound(text);
  if (exceeded !== undefined) return reject(`The document ${exceeded}.`);
  const parsed = parseNatively(text);
  if (!parsed.ok) return parsed;
  const problems = findJsonFaults(text, isCleaned);
  return problems.length === 0 ? parsed : { ok: false, problems };
}

/** Detects UTF-16 or UTF-32 by a byte order mark, or by a zero in the first two bytes, since JSON always starts with ASCII. */
function looksLikeUtf16(bytes: Uint8Array): boolean {
  const [first, second] = bytes;
  if (first === 0xff && second === 0xfe) return true;
  if (first === 0xfe && second === 0xff) return true;
  return first === 0 || second === 0;
}

function decodeUtf8(bytes: Uint8Array): string | undefined {
  try {
    return new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return undefined;
  }
}

function parseNatively(text: string): JsonTextOutcome {
  try {
    return { ok: true, value: JSON.parse(text) as JsonValue };
  } catch (error) {
    // Use only the position from the parser's error, because the rest of its message quotes the document.
    const position = /position (\d+)/.exec(String(error))?.[1];
    return reject(`The body is not valid JSON${position ? ` (at character ${position})` : ''}.`);
  }
}

function reject(message: string): JsonTextOutcome {
  return { ok: false, problems: [{ path: '$', message }] };
}

/**
 * Checks a JSON string against the limits on nesting depth, keys and values. Returns a description of the exceeded limit, or
 * undefined.
 *
 * This scans the string without parsing or recursing, because even a small document can take seconds to parse or overflow the
 * stack. It doesn't validate the syntax, so you still need to parse the string afterwards.
 *
 * @param isCounted false to check only the depth, for JSON that the app itself has made
 * @example exceededJsonBound('['.repeat(100)) // 'is nested deeper than 64 levels'
 */
export function exceededJsonBound(
  text: string,
  maxDepth = MAX_JSON_DEPTH,
  isCounted = true,
): string | undefined {
  let depth = 0;
  let keys = 0;
  let commas = 0;
  let inString = false;
  for (let at = 0; at < text.length; at += 1) {
    const char = text[at];
    if (inString) {
      if (char === '\\') at += 1;
      else if (char === '"') inString = false;
    } else if (char === '"') {
      inString = true;
    } else if (char === '[' || char === '{') {
      depth += 1;
      if (depth > maxDepth) return `is nested deeper than ${maxDepth} levels`;
    } else if (char === ']' || char === '}') {
      depth -= 1;
    } else if (isCounted && char === ':') {
      keys += 1;
      if (keys > MAX_JSON_KEYS) return `has more than ${MAX_JSON_KEYS} keys`;
    } else if (isCounted && char === ',') {
      commas += 1;
      if (commas >= MAX_JSON_VALUES) return `has more than ${MAX_JSON_VALUES} values`;
    }
  }
  return undefined;
}

/**
 * Finds parts of a valid JSON text that cannot be stored exactly:
 * - duplicate keys, because only one of the values would be kept;
 * - U+0000 and lone surrogates, which Postgres cannot store;
 * - numbers that JavaScript would round.
 *
 * This function doesn't check the syntax, so parse the text first.
 *
 * @returns at most `MAX_FIELD_PROBLEMS` problems, in document order; empty if every value can be stored exactly
 * @example findJsonFaults('{"a":1,"a":2}') // [{ path: 'a', message: 'is given twice in the same object' }]
 */
function findJsonFaults(text: string, isCleaned?: IsCleaned): FieldProblem[] {
  const problems: FieldProblem[] = [];
  /** The current key or index in each enclosing object or array. */
  const path: (string | number)[] = [];
  const openObjects: Set<string>[] = [];
  const add = (message: string, owner: JsonPath = path): void => {
    if (problems.length >= MAX_FIELD_PROBLEMS || isCleaned?.(owner)) return;
    problems.push({ path: formatJsonPath(path), message });
  };
  const checkKey = (key: string): void => {
    path[path.length - 1] = key;
    const seen = openObjects.at(-1);
    if (seen?.has(key) === true) add('is given twice in the same object', path.slice(0, -1));
    seen?.add(key);
    const fault = textFault(key);
    if (fault !== undefined) add(`has a key that ${fault}`, path.slice(0, -1));
  };
  const checkValue = (token: string): void => {
    const fault = token.startsWith('"') ? textFault(unquote(token)) : numberFault(token);
    if (fault !== undefined) add(fault);
  };

  let previous = '';
  for (const token of tokenize(text)) {
    const position = path.at(-1);
    if (token === '{') openObjects.push(new Set());
    if (token === '}') openObjects.pop();
    if (token === '{' || token === '[') path.push(token === '{' ? '' : 0);
    else if (token === '}' || token === ']') path.pop();
    else if (token === ',') {
      if (typeof position === 'number') path[path.length - 1] = position + 1;
    } else if (typeof position === 'string' && (previous === '{' || previous === ','))
      checkKey(unquote(token));
    else checkValue(token);
    previous = token;
  }
  return problems;
}

/** Yields the brackets, commas, numbers and quoted strings of a valid JSON text. */
function* tokenize(text: string): Generator<string> {
  const start = /[{}[\],"]|[-\d][-+.\deE]*/g;
  for (let found = start.exec(text); found !== null; found = start.exec(text)) {
    if (found[0] === '"') start.lastIndex = endOfString(text, found.index);
    yield text.slice(found.index, start.lastIndex);
  }
}

/** Finds the end of a string with a loop, because millions of escapes could overflow the regex engine's stack. */
function endOfString(text: string, start: number): number {
  let at = start + 1;
  while (at < text.length && text[at] !== '"') at += text[at] === '\\' ? 2 : 1;
  return at + 1;
}

function unquote(quoted: string): string {
  return quoted.includes('\\') ? (JSON.parse(quoted) as string) : quoted.slice(1, -1);
}

function numberFault(text: string): string | undefined {
  if (isExactJsonNumber(text)) return undefined;
  return 'is a number that JavaScript cannot read exactly; send it as a string';
}

function textFault(text: string): string | undefined {
  if (text.includes('\u0000')) return 'contains the character U+0000, which cannot be stored';
  if (!text.isWellFormed()) return 'contains half of a surrogate pair, which cannot be stored';
  return undefined;
}

/**
 * Sanitizes a string for storage in Postgres by removing U+0000, replacing lone surrogates and truncating it. Use this for all
 * text that programs report, such as error messages, reasons and progress, because bad text should never cause a report to be
 * rejected.
 *
 * @param value a string or number. Any other value produces an empty string
 * @param maxChars the maximum length in code points, which is how Postgres counts. A truncated string ends with an ellipsis
 * @example safeText('a\u0000b', 10) // 'ab'
 */
export function safeText(value: unknown, maxChars: number): string {
  if (typeof value !== 'string') return typeof value === 'number' ? String(value) : '';
  // Most texts fit, and walking through each character of a stack trace slows down every failure.
  if (value.length <= maxChars) return value.replaceAll('\u0000', '').toWellFormed();
  const characters: string[] = [];
  for (const character of value) {
    if (character === '\u0000') continue;
    if (characters.length === maxChars) {
      characters[maxChars - 1] = '…';
      break;
    }
    characters.push(character);
  }
  return characters.join('').toWellFormed();
}
