/** Reads and writes the JSON that people edit. */
import { isExactJsonNumber, type JsonValue } from '../../../../shared/lib/json.ts';

export type ReadJson =
  | { readonly value: JsonValue; readonly problem?: undefined }
  | { readonly value?: undefined; readonly problem: string };

const STRING_OR_NUMBER = /"(?:[^"\\]|\\.)*"|(-?\d[\d.eE+-]*)/g;

/** Refuses a number that JavaScript would round, as the API does. */
export function readJson(text: string): ReadJson {
  const line = (at: number): string => `Line ${text.slice(0, at).split('\n').length}: `;
  let value: JsonValue;
  try {
    value = JSON.parse(text) as JsonValue;
  } catch (error) {
    const at = /position (\d+)/.exec(String(error))?.[1];
    return {
      problem: `${at ? line(Number(at)) : ''}This is not valid JSON. Check for a missing quote or comma.`,
    };
  }
  for (const { 1: number, index } of text.matchAll(STRING_OR_NUMBER)) {
    if (number !== undefined && !isExactJsonNumber(number))
      return { problem: `${line(index)}${number} would be rounded. Put it in quotes.` };
  }
  return { value };
}

export function jsonText(value: unknown): string {
  return JSON.stringify(value ?? null, null, 2);
}
