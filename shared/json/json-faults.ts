import type { FieldProblem } from '../errors.ts';
import { isExactJsonNumber } from './json-number.ts';
import { formatJsonPath } from './json-path.ts';
import type { JsonPath } from './json-path.ts';
import { MAX_FIELD_PROBLEMS } from '../limits.ts';

/**
 * Finds parts of a valid JSON text that cannot be stored exactly:
 * - duplicate keys, because only one of them would remain;
 * - U+0000 and lone surrogates, which Postgres cannot store;
 * - numbers that JavaScript would round.
 *
 * Parse the text first: this function does not check the syntax.
 *
 * @param text valid JSON
 * @param isCleaned says whether to ignore problems at a path, because the caller cleans the value there
 * @returns at most `MAX_FIELD_PROBLEMS` problems, in document order; empty if every value can be stored exactly
 * @example findJsonFaults('{"a":1,"a":2}') // [{ path: 'a', message: 'is given twice in the same object' }]
 */
export function findJsonFaults(
  text: string,
  isCleaned: (path: JsonPath) => boolean = () => false,
): FieldProblem[] {
  const problems: FieldProblem[] = [];
  /** The current key or position in each open object or array. */
  const path: (string | number)[] = [];
  const openObjects: Set<string>[] = [];
  const add = (message: string, owner: JsonPath = path): void => {
    if (problems.length >= MAX_FIELD_PROBLEMS || isCleaned(owner)) return;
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
    const fault = token.startsWith('"') ? textFault(textOf(token)) : numberFault(token);
    if (fault !== undefined) add(fault);
  };

  let previous = '';
  for (const token of tokensOf(text)) {
    const place = path.at(-1);
    if (token === '{') openObjects.push(new Set());
    if (token === '}') openObjects.pop();
    if (token === '{' || token === '[') path.push(token === '{' ? '' : 0);
    else if (token === '}' || token === ']') path.pop();
    else if (token === ',') {
      if (typeof place === 'number') path[path.length - 1] = place + 1;
    } else if (typeof place === 'string' && (previous === '{' || previous === ','))
      checkKey(textOf(token));
    else checkValue(token);
    previous = token;
  }
  return problems;
}

/** Yields the brackets, commas, numbers and quoted strings of a valid JSON text. */
function* tokensOf(text: string): Generator<string> {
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

function textOf(quoted: string): string {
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
