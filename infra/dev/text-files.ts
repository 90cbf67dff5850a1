/** Turns the user's files into text. `TextDecoder` drops the byte order mark that Windows adds. */
import { readFileSync } from 'node:fs';

/**
 * Reads a file in which we only look for something, such as a port. Returns an empty string if it
 * can't be read. Invalid bytes are replaced, so a comment in an old encoding does no harm.
 */
export function readText(file: string): string {
  try {
    return new TextDecoder().decode(readFileSync(file));
  } catch {
    return '';
  }
}
