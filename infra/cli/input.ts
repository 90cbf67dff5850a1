/** Reads the files and the JSON that a command is given. */
import { readFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { printParseErrorCode, visit } from 'jsonc-parser';

import { exceededJsonBound, parseJsonString } from '../../shared/lib/json.ts';
import type { JsonValue } from '../../shared/lib/json.ts';
import { CliError, errorCode, EXIT, usageError } from './errors.ts';
import type { Terminal } from './terminal.ts';

/**
 * Reads a JSON argument, which can be inline JSON, `@file`, or `-` for standard input. Rejects JSON
 * that parsing would alter, such as duplicate keys or numbers that JavaScript would round.
 *
 * @throws {CliError} if the input is unreadable or invalid. The message says which argument is
 * wrong and why
 */
export async function readJsonInput(
  terminal: Terminal,
  name: string,
  argument: string,
): Promise<JsonValue> {
  let text = argument;
  if (argument === '-') text = decode(await terminal.readStdin(), 'Standard input');
  else if (argument.startsWith('@')) text = readUtf8(terminal.folder, argument.slice(1));
  const parsed = parseJsonString(text);
  if (parsed.ok) return parsed.value;
  const [first] = parsed.problems;
  const bound = exceededJsonBound(text);
  const reason = bound
    ? `it ${bound}`
    : (findSyntaxError(text) ?? `${first?.path === '$' ? 'it' : first?.path} ${first?.message}`);
  const hint = /^(?!@)\p{L}/u.test(argument)
    ? ` A string needs double quotes, such as '"yes"'.`
    : '';
  const message = `${name} cannot be sent as JSON: ${reason}.${hint}`;
  throw new CliError(message, EXIT.usage, 'invalid_json', parsed.problems);
}

/**
 * Reads a file whose every character matters, because we send it or write it back.
 *
 * @throws {CliError} if the file can't be read, or isn't UTF-8
 */
export function readUtf8(folder: string, file: string): string {
  const path = resolve(folder, file);
  let bytes: Uint8Array;
  try {
    bytes = readFileSync(path);
  } catch (error) {
    throw usageError(`${path} cannot be read (${errorCode(error) ?? 'unknown error'}).`);
  }
  return decode(bytes, path);
}

function decode(bytes: Uint8Array, source: string): string {
  try {
    return new TextDecoder('utf-8', { fatal: true }).decode(bytes);
  } catch {
    throw usageError(`${source} is not UTF-8. Save it with that encoding.`);
  }
}

/**
 * Describes the first syntax error in a JSON text, without quoting the text.
 *
 * @example findSyntaxError('{"a" 1}') // 'colon expected at line 1, column 6'
 */
export function findSyntaxError(text: string): string | undefined {
  if (text.trim() === '') return 'it is empty';
  let found: string | undefined;
  visit(
    text,
    {
      onError: (code, offset, _length, line, column) => {
        if (found !== undefined) return;
        const what =
          /[\]}]/.test(text[offset] ?? '') && text.slice(0, offset).trimEnd().endsWith(',')
            ? 'a trailing comma before the bracket'
            : printParseErrorCode(code)
                .replaceAll(/\B(?=[A-Z])/g, ' ')
                .toLowerCase();
        found = `${what} at line ${line + 1}, column ${column + 1}`;
      },
    },
    { disallowComments: true },
  );
  return found;
}
