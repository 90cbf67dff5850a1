/**
 * Generates the results on the benchmarks page. No sentence here judges a result, so the page stays
 * true whatever the next run measures.
 */
import { markdownTable } from '../../site/markdown.ts';
import type { Table } from './results.ts';
import { describeSetup, formatCell, readBench, readBenchTable } from './table.ts';

export const BENCHMARK_TABLES = {
  'functions-bench': () => describeRun('functions', readBench('functions').tables),
  'distance-bench': () => describeColumns('distance', 'at 5 ms', 'at 50 ms', 'leases lost'),
  'package-bench': () => describeColumns('package', 'empty', 'other-process'),
  'options-bench': () => describeColumns('options', 'rate ÷ plain', 'pg-boss'),
  'wide-bench': describeWide,
  'load-per-job': describeLoadPerJob,
  'neighbour-bench': () => describeFirstTable('neighbour'),
  'burst-bench': () => describeFirstTable('burst'),
  'limits-bench': () => describeRun('limits', readBench('limits').tables),
  'relay-bench': () => describeFirstTable('relay'),
  'idle-costs': () => describeColumns('bill', 'counted'),
  'claim-cost-bench': () => describeTitles('claim-cost', /p50|^Pages/),
  'old-snapshot-bench': () => describeFirstTable('old-snapshot'),
  'job-cost-bench': () => describeFirstTable('job-cost'),
  'tick-bench': () => describeFirstTable('tick'),
  'worker-cost-bench': () => describeFirstTable('worker-cost'),
  'cold-start-bench': () => describeFirstTable('cold-start'),
  'shared-keys-bench': () => describeFirstTable('shared-keys'),
  'tx-bench': () => describeFirstTable('tx'),
  'citus-bench': () => describeRun('citus', readBench('citus').tables),
  'dashboard-bench': describeDashboard,
  'watch-bench': () => describeFirstTable('watch'),
  'chat-bench': () => describeFirstTable('chat'),
};

function describeFirstTable(bench: string): string {
  return describeRun(bench, [readBenchTable(bench)]);
}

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

/** The stored table has a row for each call. The targets hold the slowest call of each page. */
function describeDashboard(): string {
  const rows = readBench('dashboard').targets.map(({ name, measured }) => [
    name.replace(/^(?:S\d|C)\.\d+ /, ''),
    measured,
  ]);
  return describeRun('dashboard', [{ title: 'Response times', columns: ['call', 'ms'], rows }]);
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
