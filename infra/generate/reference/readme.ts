/** Generates the numbers in the README and at the top of the benchmarks page from stored benchmark results. */
import { markdownTable } from '../../site/markdown.ts';
import { readBill } from './costs.ts';
import { formatCell, readBenchTable } from './table.ts';

export const README_TABLES = {
  'function-speed': functionTable,
  throughput: throughputTable,
  'start-latency': describeStartLatency,
  'function-hosts': hostTable,
};

function functionTable(): string {
  const labels = {
    'ten-slots': 'jobs of 20 ms, Postgres 5 ms away',
    'ten-slots-far': 'jobs of 20 ms, Postgres 50 ms away',
    'one-key': 'empty jobs with one ordering key, 5 ms away',
  };
  const systems = ['Leasehold', 'with jobsPerInvocation: 20', 'minimal queue'];
  const table = markdownTable(
    ['jobs per second', 'Leasehold', 'with `jobsPerInvocation: 20`', 'minimal queue'],
    Object.entries(labels).map(([load, label]) => [
      label,
      ...systems.map((system) => readMedian('functions', load, system)),
    ]),
  );
  const bill = (host: string) => readBill(host, '1-per-second').perMillion;
  return `${table}\n\nAt one job a second, a million jobs [cost](docs/run/costs.md) ${bill('Cloudflare')} on Cloudflare, ${bill('AWS Lambda')} on Lambda and ${bill('Vercel with Queues')} with Vercel Queues, plus your plan, compute time and database. Infrequent jobs cost more each.\n`;
}

function throughputTable(): string {
  const labels: Readonly<Record<string, string>> = {
    'io-20ms': 'jobs of 20 ms per second',
    empty: 'empty jobs per second',
    'ten-steps': 'a workflow of ten steps, in ms',
  };
  const { columns, rows } = readBenchTable('distance', 'at 5 ms');
  const peers = columns.slice(1).filter((name) => !name.startsWith('Leasehold'));
  const shown = ['Leasehold', ...peers];
  return markdownTable(
    ['', ...shown],
    Object.entries(labels).map(([name, label]) => [
      label,
      ...shown.map((system) => {
        const cell = rows.find(([first]) => first === name)?.[columns.indexOf(system)];
        if (cell === undefined) throw new Error(`distance.json lacks ${name} for ${system}.`);
        return formatCell(cell);
      }),
    ]),
  );
}

function describeStartLatency(): string {
  const latency = (system: string) => readMedian('package', system, 'other-process');
  return `With Postgres on the same machine, and another process adding 10 jobs a second, the median time from enqueue to start is ${latency('Leasehold')} ms, or ${latency('Leasehold with wakeUrl')} ms with an HTTP wake-up (graphile-worker: ${latency('graphile-worker')} ms). Without the wake-up, an idle worker takes up to 2 s.\n`;
}

function hostTable(): string {
  // Maps each host's name in the `bill` benchmark to its name in the `burst` benchmark.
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

/** Reads the median from a table cell, dropping the range in parentheses that may follow it. */
function readMedian(bench: string, row: string, column: string): string {
  const { columns, rows } = readBenchTable(bench, column);
  const cell = rows.find(([name]) => name === row)?.[columns.indexOf(column)];
  if (cell === undefined) throw new Error(`${bench}.json has no row ${row}.`);
  return String(cell).replace(/ \(.*/, '');
}
