import { readFileSync } from 'node:fs';
import type { Table } from './results.ts';

interface StoredResult {
  readonly machine: { readonly processors: number; readonly loadAtStart: number };
  readonly tables: readonly Table[];
}

export function readBench(bench: string): StoredResult {
  const file = new URL(`../../../docs/benchmarks/${bench}.json`, import.meta.url);
  return JSON.parse(readFileSync(file, 'utf8')) as StoredResult;
}

/** Reads the first table of a benchmark's stored result, or the first that has this column. */
export function readBenchTable(bench: string, column?: string): Table {
  const { tables } = readBench(bench);
  const table = tables.find(({ columns }) => column === undefined || columns.includes(column));
  if (table === undefined) throw new Error(`${bench}.json has no column ${column}.`);
  return table;
}

/** Writes sections with a heading each. */
export function sections(list: readonly (readonly [title: string, text: string])[]): string {
  return list.map(([title, text]) => `### ${title}\n\n${text}`).join('\n\n');
}

/** Turns the start of a comment into a sentence of its own. */
export function sentence(text: string): string {
  const whole = text.charAt(0).toUpperCase() + text.slice(1);
  return /[.!?]$/.test(whole) ? whole : `${whole}.`;
}
