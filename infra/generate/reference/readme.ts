/** Generates the numbers in the README, from the migrations and from stored benchmark results. */
import { readRelease } from '../../../functions/platforms/node/migrations/release.ts';
import { markdownTable } from '../../site/markdown.ts';
import { readBill } from './costs.ts';
import { formatCell, readBench, readBenchTable } from './table.ts';

export const README_TABLES = {
  'schema-size': describeSchema,
  speed: () => `${describeFunctions()}\n\n${describeNode()}\n\n${describeCost()}\n`,
};

/** Counts what `migrate` installs. The counts are rounded down, so that a new routine rarely changes the page. */
function describeSchema(): string {
  const { migrations, routines } = readRelease();
  const sql = migrations.map(({ text }) => text).join('\n');
  const count = (pattern: RegExp): number => sql.match(pattern)?.length ?? 0;
  const tables = count(/^create (?:unlogged )?table /gm) - count(/^drop table /gm);
  const below = (value: number, step: number): number => Math.floor((value - 1) / step) * step;
  return `\`migrate\` installs one schema, and no roles. Empty, it takes about 6 MB, with more than ${below(tables, 10)} tables and ${below(routines.size, 100)} SQL functions.\n`;
}

function describeFunctions(): string {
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
  return `[Measured](docs/benchmarks/README.md) on two cores after a warm-up, with a concurrency of 10. **In functions** (${readBench('functions').versions.leasehold}, on Cloudflare's workerd), each job gets an invocation, unless you set [\`jobsPerInvocation\`](docs/run/deploy-cloudflare.md#many-short-jobs). The minimal queue only claims, runs and deletes.\n\n${table}`;
}

function describeNode(): string {
  const { columns, rows } = readBenchTable('distance', 'at 5 ms');
  const read = (name: string, system: string): string => {
    const cell = rows.find(([first]) => first === name)?.[columns.indexOf(system)];
    if (!cell) throw new Error(`distance.json lacks ${name} for ${system}.`);
    return formatCell(cell);
  };
  const compare = (name: string, unit: string, ...peers: string[]): string =>
    `${read(name, 'Leasehold')} ${unit} (${peers.map((peer) => `${peer}: ${read(name, peer)}`).join(', ')})`;
  const queues = ['graphile-worker', 'pg-boss'];
  return `**In one Node process** (${readBench('distance').versions.leasehold}, with Postgres 5 ms away), it runs ${compare('io-20ms', 'jobs of 20 ms per second', ...queues)}, or ${compare('empty', 'empty ones', ...queues)}. Both peers use batches. A workflow of ten steps takes ${compare('ten-steps', 'ms', 'OpenWorkflow', 'DBOS')}.`;
}

function describeCost(): string {
  const bill = (host: string) =>
    `${readBill(host, '1-per-second').perMillion} to ${readBill(host, 'alone').perMillion}`;
  return `A million plain jobs [cost](docs/run/costs.md) ${bill('Cloudflare')} on Cloudflare, ${bill('AWS Lambda')} on Lambda and ${bill('Vercel with Queues')} with Vercel Queues, plus your plan, compute time and database. The lower price is for one job a second, and the higher for jobs that come alone. Delays and steps can cost more.`;
}

/** Reads the median from a table cell, dropping the range in parentheses that may follow it. */
function readMedian(bench: string, row: string, column: string): string {
  const { columns, rows } = readBenchTable(bench, column);
  const cell = rows.find(([name]) => name === row)?.[columns.indexOf(column)];
  if (cell === undefined) throw new Error(`${bench}.json has no row ${row}.`);
  return String(cell).replace(/ \(.*/, '');
}
