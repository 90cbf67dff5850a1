/**
 * Generates the results on the benchmarks page. No sentence here judges a result, so the page stays
 * true whatever the next run measures.
 */
import { markdownTable } from '../../site/markdown.ts';
import type { Table } from './results.ts';
import { describeSetup, formatCell, readBench, readBenchTable } from './table.ts';

const SERIAL_ROWS = ['ordering-key', 'limit-of-5', 'two-tenants'];

export const BENCHMARK_TABLES = {
  'functions-bench': () => describeRun('functions', readBench('functions').tables),
  'distance-bench': describeDistance,
  'package-bench': () => describeColumns('package', 'empty', 'other-process'),
  'options-bench': () => describeColumns('options', 'rate ÷ plain', 'pg-boss'),
  'wide-bench': describeWide,
  'load-per-job': describeLoadPerJob,
  'idle-costs': () => describeColumns('bill', 'counted'),
  'claim-cost-bench': () => describeTitles('claim-cost', /p50|^Pages/),
};

/** Shows the first table that has each of the columns. */
function describeColumns(bench: string, ...columns: string[]): string {
  return describeRun(
    bench,
    columns.map((column) => readBenchTable(bench, column)),
  );
}

function describeTitles(bench: string, pattern: RegExp): string {
  return describeRun(
    bench,
    readBench(bench).tables.filter(({ title }) => pattern.test(title)),
  );
}

/** Round trips only say something about jobs that run one after another. */
function describeDistance(): string {
  const read = (column: string): Table => readBenchTable('distance', column);
  const trips = read('round trips');
  const rows = trips.rows.filter(([name]) => SERIAL_ROWS.includes(String(name)));
  const keep = (_: unknown, at: number): boolean => rows.some((row) => row[at] !== null);
  return describeRun('distance', [
    read('at 5 ms'),
    read('at 50 ms'),
    { ...trips, columns: trips.columns.filter(keep), rows: rows.map((row) => row.filter(keep)) },
    read('leases lost'),
  ]);
}

/** The stored table has more than a hundred rows, worst first. */
function describeWide(): string {
  const table = readBenchTable('wide');
  return describeRun('wide', [{ ...table, rows: table.rows.slice(0, 10) }]);
}

/** For capacity planning, in docs/run/costs.md. */
function describeLoadPerJob(): string {
  const { columns, rows } = readBenchTable('wide', 'WAL, kB');
  const cells = rows.map((row) => row.map(formatCell));
  return `${markdownTable(columns, cells)}\n\nMeasured by [\`npm run bench -- wide\`](../benchmarks/README.md#every-feature-through-every-interface), with ${describeSetup('wide')}.\n`;
}

function describeRun(bench: string, tables: readonly Table[]): string {
  const { processors, loadAtStart } = readBench(bench).machine;
  const busy = loadAtStart > processors ? ', so other programs were competing for the cores' : '';
  return [
    ...tables.map(formatTable),
    `Measured with ${describeSetup(bench)}. The load average was ${loadAtStart} at the start${busy}. [All results](${bench}.json).\n`,
  ].join('\n');
}

function formatTable({ title, columns, rows }: Table): string {
  const cells = rows.map((row) => row.map(formatCell));
  return `${title}:\n\n${markdownTable(columns, cells)}\n`;
}
