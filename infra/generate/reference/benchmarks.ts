/**
 * Generates the results and the missed targets on the benchmarks page. No sentence here judges a result, so the page stays
 * true whatever the next run measures.
 */
import { markdownTable } from '../../site/markdown.ts';
import { sourceFiles } from '../source-files.ts';
import type { StoredResult, Table, Target } from './results.ts';
import { formatCell, readBench, readBenchTable, sections } from './table.ts';

/** Matches the requirement id at the start of a target's name. We strip it because it means nothing to users. */
const LEADING_ID = /^(?:S\d|C)\.\d+ /;
/** If a benchmark has a longer table, "What was found" shows its targets instead of its tables. */
const MAX_ROWS = 20;
/** "What was found" only links to these results, because they have a place of their own. */
const SHOWN_AT: Readonly<Record<string, string>> = {
  bill: '../run/costs.md#per-job',
  distance: '#a-database-that-is-a-network-hop-away',
  'feature-cost': '../run/capacity-planning.md',
  functions: '#one-job-per-invocation',
  neighbour: '#a-healthy-job-beside-a-failing-queue',
  options: '#jobs-that-use-their-options',
};

export const BENCHMARK_TABLES = {
  'functions-bench': () => allTables('functions'),
  distance: () => allTables('distance'),
  'options-bench': () => allTables('options'),
  neighbour: () => allTables('neighbour'),
  'idle-costs': () => formatTable(readBenchTable('bill', 'counted')),
  findings: describeFindings,
  'missed-targets': missedTargetTable,
};

function allTables(bench: string): string {
  const { machine, tables } = readBench(bench);
  return [
    `This run had ${machine.processors} cores, with a load average of ${machine.loadAtStart} at its start. A load above the number of cores means that other programs slowed it down.`,
    ...tables.map(formatTable),
  ].join('\n\n');
}

function describeFindings(): string {
  const results = readResults();
  const summary = markdownTable(
    ['benchmark', 'targets reached', 'run on', 'cores', 'load at the start'],
    results.map(({ bench, targets, startedAt, machine }) => [
      `[\`${bench}\`](${SHOWN_AT[bench] ?? `#${bench}`})`,
      targets.length === 0
        ? '–'
        : `${targets.filter(({ reached }) => reached).length} of ${targets.length}`,
      startedAt.slice(0, 10),
      `${machine.processors} × ${machine.model}`,
      String(machine.loadAtStart),
    ]),
  );
  const others = results.filter(({ bench }) => !(bench in SHOWN_AT));
  return `${summary}\n\n${sections(others.map((result) => [`\`${result.bench}\``, describeResult(result)]))}\n`;
}

function describeResult({ tables, targets, notes }: StoredResult): string {
  const figures = tables.some(({ rows }) => rows.length > MAX_ROWS)
    ? [markdownTable(['what', 'target', 'measured'], targets.map(targetCells))]
    : tables.map(formatTable);
  return [...figures, notes.join(' ')].join('\n\n');
}

function missedTargetTable(): string {
  const rows = readResults().flatMap(({ bench, targets }) =>
    targets
      .filter(({ reached }) => !reached)
      .map((target) => [`\`${bench}\``, ...targetCells(target)]),
  );
  return markdownTable(['benchmark', 'what', 'target', 'measured'], rows);
}

function readResults(): StoredResult[] {
  return sourceFiles('docs/benchmarks', ['.json']).map(
    ({ text }) => JSON.parse(text) as StoredResult,
  );
}

function targetCells({ name, measured, kind, bound, unit = '' }: Target): string[] {
  const withUnit = (value: number) => `${value} ${unit.trim()}`.trim();
  return [
    name.replace(LEADING_ID, ''),
    `${kind === 'least' ? '≥' : '≤'} ${withUnit(bound)}`,
    withUnit(measured),
  ];
}

function formatTable({ title, columns, rows }: Table): string {
  const cells = rows.map((row) => row.map(formatCell));
  return `${title}:\n\n${markdownTable(columns, cells)}\n`;
}
