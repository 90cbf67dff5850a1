/** The README's figures, from the stored results of the benchmarks. */
import { markdownTable } from '../../site/markdown.ts';
import { readBill } from './costs.ts';
import { readBenchTable } from './table.ts';

export const README_TABLES = { throughput: throughputTable, 'function-hosts': hostTable };

/** The load `mixed` is left out, because it would flatter us: a batch of pg-boss waits for its slowest job. */
function throughputTable(): string {
  const systems = ['Leasehold', 'pg-boss, batched', 'graphile-worker, batched', 'DBOS'];
  const loads = {
    empty: 'empty jobs',
    '100-types': 'empty, of 100 types',
    'io-20ms': '20 ms of I/O',
    'io-1s': '1 s of I/O',
    'five-steps': 'five steps',
  };
  const table = markdownTable(
    ['jobs per second', ...systems],
    Object.entries(loads).map(([load, label]) => [
      label,
      ...systems.map((system) => readMedian('package', system, load)),
    ]),
  );
  const latency = (system: string) => readMedian('package', system, 'other-process');
  return `${table}\n\nMedian latency from enqueue to start, across processes, at 10 jobs a second: ${latency('Leasehold')} ms, or ${latency('Leasehold with wakeUrl')} ms with an HTTP wake-up (graphile-worker: ${latency('graphile-worker')} ms). Without the wake-up, an idle worker takes up to 2 s.\n`;
}

function hostTable(): string {
  // The two benchmarks name the hosts differently.
  const hosts = {
    Cloudflare: 'Cloudflare, paid plan',
    'Vercel with Queues': 'Vercel with Queues',
    'AWS Lambda': 'Lambda',
  };
  const table = markdownTable(
    [
      'host',
      'burst throughput ÷ ideal',
      'ramp-up to 90 % concurrency',
      'a million jobs, 1 a second',
      'a million that each wake an idle app',
    ],
    Object.entries(hosts).map(([host, inBurst]) => [
      host,
      `${Math.round(100 * Number(readMedian('burst', inBurst, '÷ ideal')))} %`,
      `${readMedian('burst', inBurst, 's until 90 % run')} s`,
      readBill(host, '1-per-second').perMillion,
      readBill(host, 'alone').perMillion,
    ]),
  );
  const start = (row: string) => readMedian('cold-start', row, 'ms');
  return `${table}\n\nA cold start in Node takes ${start('leasehold/node and pg')} ms of CPU time with \`pg\` (pg-boss: ${start('pg-boss')} ms), and ${start('leasehold/node, and adding a first job')} ms including the first enqueue.\n`;
}

/** A cell, without the range that may follow its median. */
function readMedian(bench: string, row: string, column: string): string {
  const { columns, rows } = readBenchTable(bench, column);
  const cell = rows.find(([name]) => name === row)?.[columns.indexOf(column)];
  if (cell === undefined) throw new Error(`${bench}.json has no row ${row}.`);
  return String(cell).replace(/ \(.*/, '');
}
