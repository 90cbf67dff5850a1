import type { FieldProblem } from './errors.ts';
import { MAX_FIELD_PROBLEMS, MAX_JSON_DEPTH, MAX_JSON_KEYS, MAX_JSON_VALUES } from './limits.ts';

/** Any value that JSON can represent, so no `undefined`, dates or big integers. */
export type JsonValue =
  null | boolean | number | string | readonly JsonValue[] | { readonly [key: string]: JsonValue };

export type JsonObject = { readonly [key: string]: JsonValue };

/** @example isJsonObject([1]) // false */
export function isJsonObject(value: JsonValue): value is JsonObject {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

/** Size of a value as compact JSON text in UTF-8. All size limits use it. */
export function jsonTextBytes(value: unknown): number {
  return utf8Bytes(JSON.stringify(value));
}

/** Size of a text in UTF-8. */
export function utf8Bytes(text: string): number {
  return new TextEncoder().encode(text).length;
}

/** A position inside a JSON document: object keys and array positions, from the outside to the inside. */
export type JsonPath = readonly (string | number)[];

const PLAIN_KEY = /^[A-Za-z_$][A-Za-z0-9_$-]*$/;
const MAX_KEY_CHARS = 100;

/**
 * Formats a path for people. It quotes and escapes unusual keys and cuts long ones, so the text is always safe to show.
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
 * Whether JavaScript reads a JSON number without changing it. It reads 9007199254740993 as …992, without an error. It is
 * better to reject a job than to change its order number.
 *
 * A number passes if JavaScript prints the same number that the text contains. So 1.0, 1e2 and 0.1 are fine. Too many digits,
 * 1e400 and 1e-400 are not.
 *
 * @param text a number as JSON allows it
 * @example isExactJsonNumber('0.1') // true
 * @example isExactJsonNumber('9007199254740993') // false
 */
export function isExactJsonNumber(text: string): boolean {
  const value = Number(text);
  if (!Number.isFinite(value)) return false;
  return text === String(value) || canonicalDecimal(text) === canonicalDecimal(String(value));
}

/** Writes a magnitude as `digits e exponent`, without zeros at either end of the digits. So equal ones give equal texts. */
function canonicalDecimal(text: string): string {
  const [mantissa = '', exponent = 0] = text.toLowerCase().split('e');
  const [whole = '', fraction = ''] = mantissa.split('.');
  const digits = (whole + fraction).replace(/^-?0*/, '');
  if (digits === '') return '0';
  // Not /0+$/, which takes quadratic time on a long run of zeros inside the digits.
  let end = digits.length;
  while (digits[end - 1] === '0') end -= 1;
  return `${digits.slice(0, end)}e${Number(exponent) - fraction.length + (digits.length - end)}`;
}

/** Says whether to ignore the problems at a path, because the caller cleans the value there. */
type IsCleaned = (path: JsonPath) => boolean;

export type JsonTextOutcome =
  | { readonly ok: true; readonly value: JsonValue }
  | { readonly ok: false; readonly problems: readonly FieldProblem[] };

/**
 * Parses the bytes of a request body as JSON, and accepts only what can be stored exactly as it was sent. It never throws.
 *
 * It rejects:
 * - an empty body, a byte order mark, and any encoding but UTF-8;
 * - invalid JSON, and JSON with too many levels, keys or values;
 * - duplicate keys, U+0000, lone surrogates, and numbers that JavaScript would round.
 *
 * Each problem has the path of its value; `$` is the whole document. A key named `__proto__` is ordinary data.
 *
 * @param bytes the body; the caller has checked its size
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

/** Like `parseJsonBytes`, for text that is already decoded. The caller has checked its length. */
export function parseJsonString(text: string, isCleaned?: IsCleaned): JsonTextOutcome {
  const exceeded = exceededJsonBound(text);
  if (exceeded !== undefined) return reject(`The document ${exceeded}.`);
  const parsed = parseNatively(text);
  if (!parsed.ok) return parsed;
  const problems = findJsonFaults(text, isCleaned);
  return problems.length === 0 ? parsed : { ok: false, problems };
}

/** JSON starts with ASCII characters. So a zero in the first two bytes means UTF-16 or UTF-32. */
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
    // The engine's message quotes the document, so only the position is taken from it.
    const position = /position (\d+)/.exec(String(error))?.[1];
    return reject(`The body is not valid JSON${position ? ` (at character ${position})` : ''}.`);
  }
}

function reject(message: string): JsonTextOutcome {
  return { ok: false, problems: [{ path: '$', message }] };
}

/**
 * Checks the limits for nesting, keys and values in a JSON text. Returns the problem, or undefined.
 *
 * It neither parses nor recurses, because even a small text can take seconds to parse or overflow the stack. The result means
 * nothing if the text is not valid JSON, so parse the text afterwards.
 *
 * @example exceededJsonBound('['.repeat(100)) // 'is nested deeper than 64 levels'
 */
export function exceededJsonBound(text: string, maxDepth = MAX_JSON_DEPTH): string | undefined {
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
    } else if (char === ':') {
      keys += 1;
      if (keys > MAX_JSON_KEYS) return `has more than ${MAX_JSON_KEYS} keys`;
    } else if (char === ',') {
      commas += 1;
      if (commas >= MAX_JSON_VALUES) return `has more than ${MAX_JSON_VALUES} values`;
    }
  }
  return undefined;
}

/**
 * Finds parts of a valid JSON text that cannot be stored exactly:
 * - duplicate keys, because only one of them would remain;
 * - U+0000 and lone surrogates, which Postgres cannot store;
 * - numbers that JavaScript would round.
 *
 * Parse the text first: this function does not check the syntax.
 *
 * @returns at most `MAX_FIELD_PROBLEMS` problems, in document order; empty if every value can be stored exactly
 * @example findJsonFaults('{"a":1,"a":2}') // [{ path: 'a', message: 'is given twice in the same object' }]
 */
function findJsonFaults(text: string, isCleaned?: IsCleaned): FieldProblem[] {
  const problems: FieldProblem[] = [];
  /** The current key or position in each open object or array. */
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

/** Not a regular expression, because millions of escapes could overflow its stack. */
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
 * Cleans a text so that Postgres can store it: removes U+0000, replaces lone surrogates, and cuts long texts. Use it for all
 * texts that programs report, such as error messages, reasons and progress. We clean such reports and never reject them.
 *
 * @param value a text or a number; any other value gives an empty text
 * @param maxChars maximum length, in characters as Postgres counts them; a cut text ends with an ellipsis
 * @example safeText('a\u0000b', 10) // 'ab'
 */
export function safeText(value: unknown, maxChars: number): string {
  if (typeof value !== 'string') return typeof value === 'number' ? String(value) : '';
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
