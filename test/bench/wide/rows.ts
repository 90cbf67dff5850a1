/** Turns measurements into a table, worst row first. */
import type { BenchResult } from '../support/bench.ts';
import type { Feature, Interface, Peer } from './feature.ts';
import type { Cost } from './meter.ts';

/** The large round has this many times the items of the usual one. */
export const GROWTH = 10;
const MAX_GROWTH = 12;
/** Plain SQL keeps no history and checks nothing, so it is allowed a wider lead than a peer. */
const MAX_RATIO = { 'pg-boss': 2, DBOS: 2, 'plain SQL': 10 };
/** Less memory than this is mostly garbage that a collection happened to keep. */
const LEAST_BYTES = 4 * 2 ** 20;

export interface Row {
  readonly feature: Feature;
  readonly way: Interface;
  readonly size: number;
  readonly usual: Cost;
  readonly large: Cost;
  readonly peer: { readonly name: Peer['name']; readonly cost: Cost } | undefined;
}

export function toResult(measured: readonly Row[]): BenchResult {
  const rows = measured.map(compare).toSorted((a, b) => b.gap - a.gap);
  return {
    tables: [
      {
        title: 'Cost at ten times the usual size, worst first',
        columns: [
          'feature',
          'interface',
          'size',
          'statements',
          'app, ms',
          'Postgres, ms',
          'peak, MB',
          'CPU growth',
          'memory growth',
          'peer',
          'CPU ÷ peer',
          'gap',
        ],
        rows: rows.map(({ large, ...row }) => [
          row.feature.name,
          row.way,
          row.size,
          large.statements,
          Math.round(large.appMs),
          Math.round(large.postgresMs),
          Math.round(large.peakBytes / 2 ** 20),
          formatGrowth(row.cpuGrowth),
          formatGrowth(row.memoryGrowth),
          row.peer?.name ?? null,
          row.ratio?.toFixed(1) ?? null,
          row.gap.toFixed(1),
        ]),
      },
      {
        title: 'Load on Postgres per job',
        columns: ['job', 'CPU, ms', 'WAL, kB', 'disk, kB'],
        rows: measured
          .filter(({ feature }) => feature.capacity !== undefined)
          .map(({ feature, size, large }) => [
            feature.capacity ?? '',
            (large.postgresMs / size).toFixed(2),
            (large.walBytes / size / 1000).toFixed(1),
            (large.diskBytes / size / 1000).toFixed(1),
          ]),
      },
    ].filter((table) => table.rows.length > 0),
    targets: (['cpuGrowth', 'memoryGrowth'] as const).map((kind) => ({
      name: `highest growth of ${kind === 'cpuGrowth' ? 'processor time' : 'memory'} for ten times the work`,
      measured: Math.max(...rows.map((row) => row[kind])),
      bound: MAX_GROWTH,
      kind: 'most',
    })),
    notes: [
      `Growth compares with the usual size, and "!" marks more than ${MAX_GROWTH}. Less than 4 MB counts as 4 MB.`,
      `The gap is the highest of: growth ÷ ${MAX_GROWTH}, the ratio to a peer ÷ ${MAX_RATIO.DBOS}, and the ratio to plain SQL ÷ ${MAX_RATIO['plain SQL']}.`,
      "The app's time includes its callers: the HTTP client, the command line and the MCP client.",
    ],
  };
}

function compare(row: Row) {
  const { usual, large, peer } = row;
  const cpuGrowth = cpuMs(large) / cpuMs(usual);
  const memoryGrowth =
    Math.max(large.peakBytes, LEAST_BYTES) / Math.max(usual.peakBytes, LEAST_BYTES);
  const ratio = peer && cpuMs(large) / cpuMs(peer.cost);
  const peerGap = peer && ratio ? ratio / MAX_RATIO[peer.name] : 0;
  const gap = Math.max(cpuGrowth / MAX_GROWTH, memoryGrowth / MAX_GROWTH, peerGap);
  return { ...row, cpuGrowth, memoryGrowth, ratio, gap };
}

function cpuMs({ appMs, postgresMs }: Cost): number {
  return appMs + postgresMs;
}

function formatGrowth(growth: number): string {
  return `${growth > MAX_GROWTH ? '! ' : ''}${growth.toFixed(1)}`;
}
