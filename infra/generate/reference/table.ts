import { readFileSync } from 'node:fs';
import type { StoredResult, Table } from './results.ts';

export function readBench(bench: string): StoredResult {
  const file = new URL(`../../../docs/benchmarks/${bench}.json`, import.meta.url);
  return JSON.parse(readFileSync(file, 'utf8')) as StoredResult;
}

/** Returns the first table in a benchmark's stored result, or the first table that has `column` if one is given. */
export function readBenchTable(bench: string, column?: string): Table {
  const { tables } = readBench(bench);
  const table = tables.find(({ columns }) => column === undefined || columns.includes(column));
  if (table === undefined) throw new Error(`${bench}.json has no column ${column}.`);
  return table;
}

/** Says on which code and machine a benchmark's stored result was measured. */
export function describeSetup(bench: string): string {
  const { versions, startedAt, machine } = readBench(bench);
  return `Leasehold ${versions.leasehold} on ${startedAt.slice(0, 10)}, on ${machine.processors} cores of ${machine.model}`;
}

export function formatCell(cell: string | number | null): string {
  return typeof cell === 'number' ? cell.toLocaleString('en-GB') : (cell ?? '–');
}

/** Formats each title and text as a Markdown section. */
export function sections(list: readonly (readonly [title: string, text: string])[]): string {
  return list.map(([title, text]) => `### ${title}\n\n${text}`).join('\n\n');
}

/** Turns a comment fragment into a sentence by capitalizing it and adding a period if needed. */
export function sentence(text: string): string {
  const whole = text.charAt(0).toUpperCase() + text.slice(1);
  return /[.!?]$/.test(whole) ? whole : `${whole}.`;
}
