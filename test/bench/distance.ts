import { migrate } from '../../infra/migrate.ts';
import type { CrowdResult, CrowdSize } from './distance/crowd.ts';
import { installHosts } from './distance/hosts.ts';
import { measureRow, type Measured, type Sizes, type Stage } from './distance/measure.ts';
import { ROWS, SYSTEMS, type Row, type SystemName } from './distance/rows.ts';
import type { Bench, BenchResult, NamedChart, Table, Target } from './support/bench.ts';
import { median } from './support/stats.ts';

const ALL = { rows: [...ROWS.map(({ name }) => name), 'crowd'], systems: Object.keys(SYSTEMS) };
const CROWD_MS = 25;
/** At this distance the network takes nearly all the time, so time ÷ distance counts round trips. */
const FAR_MS = 50;

/** The least share of a peer's rate. */
const RATE_TARGETS = [
  ['io-20ms', 'graphile', 5, 0.95],
  ['io-20ms', 'graphile', FAR_MS, 0.75],
  ['30-types', 'graphile', FAR_MS, 0.5],
  ['ordering-key', 'bullmq', FAR_MS, 0.95],
  ['limit-of-5', 'bullmq', FAR_MS, 1.15],
  ['two-tenants', 'pg-boss', FAR_MS, 2],
] as const;
const ROUND_TRIP_TARGETS = [
  ['result', 'leasehold', 3],
  ['call', 'leasehold', 9],
  ['call', 'workerd', 9],
  ['ordering-key', 'leasehold', 1.3],
  ['ordering-key', 'cron-host', 2.2],
  ['limit-of-5', 'cron-host', 3],
  ['two-tenants', 'cron-host', 3],
] as const;

export const distance: Bench<
  Sizes & {
    rows: readonly string[];
    systems: readonly string[];
    crowdJobs: number;
    crowdSeconds: number;
  }
> = {
  name: 'distance',
  summary: 'the packed package beside five peers, with the database 0, 5 and 50 ms away',
  // The jobs of the crowd outlast a lease of 30 s.
  full: {
    ...ALL,
    roundTrips: [0, 5, FAR_MS],
    seconds: 2.5,
    samples: 5,
    crowdJobs: 1000,
    crowdSeconds: 40,
  },
  short: {
    ...ALL,
    rows: ['ordering-key', 'call', 'crowd'],
    roundTrips: [5],
    seconds: 0.2,
    samples: 1,
    crowdJobs: 20,
    crowdSeconds: 1,
  },
  run: async ({ server, progress }, { rows, systems, crowdJobs, crowdSeconds, ...sizes }) => {
    progress.show('building and installing the package');
    const stage = {
      server,
      hosts: await installHosts(),
      migrated: await server.database('distance_migrated'),
    };
    try {
      await migrate({ connectionString: stage.migrated.url });
      const results: Measured[] = [];
      for (const row of ROWS.filter(({ name }) => rows.includes(name))) {
        for (const system of row.systems.filter((name) => systems.includes(name))) {
          const measured = await measureRow(stage, system, row, sizes);
          progress.print(
            `  ${row.name}, ${SYSTEMS[system]}: ${measured.map((one) => figure(one).toFixed(1)).join(', ')} ${unit(row)}`,
          );
          results.push(...measured);
        }
      }
      const crowd =
        rows.includes('crowd') && systems.includes('leasehold')
          ? await measureCrowd(stage, { length: crowdJobs, seconds: crowdSeconds })
          : { tables: [], targets: [] };
      return {
        tables: [...tables(results, sizes.roundTrips), ...crowd.tables],
        targets: [...targets(results), ...crowd.targets],
        charts: [
          chart(results, 'io-20ms', 'Jobs of 20 ms in ten slots'),
          chart(results, 'ten-steps', 'One job of ten steps, from enqueue to its last step'),
        ].filter(({ series }) => series.length > 0),
      };
    } finally {
      await stage.migrated.drop();
      stage.hosts.remove();
    }
  },
};

async function measureCrowd(
  { server, hosts, migrated }: Stage,
  size: CrowdSize,
): Promise<BenchResult> {
  const database = await server.database('distance', migrated);
  const app = await hosts.start({ system: 'leasehold', url: database.url, roundTripMs: CROWD_MS });
  try {
    const { lost, served, waits } = (await app.call('crowd', size)) as CrowdResult;
    const longest = Math.max(...waits);
    return {
      tables: [
        {
          title: `Watched jobs that stream for ${size.seconds} s in one process, at ${CROWD_MS} ms`,
          columns: [
            'jobs',
            'leases lost',
            'watchers that saw success',
            'unrelated job: median wait, ms',
            'longest wait, ms',
          ],
          rows: [[size.length, lost, served, median(waits), longest]],
        },
      ],
      targets: [
        { name: 'crowd: leases lost', measured: lost, bound: 0, kind: 'most' },
        {
          name: 'crowd: watchers that saw success',
          measured: served,
          bound: size.length,
          kind: 'least',
        },
        {
          name: 'crowd: longest wait of an unrelated job',
          measured: longest,
          bound: 1000,
          kind: 'most',
          unit: ' ms',
        },
      ],
    };
  } finally {
    await app.stop();
    await database.drop();
  }
}

function tables(results: readonly Measured[], roundTrips: readonly number[]): Table[] {
  const at = (ms: number) => results.filter(({ roundTripMs }) => roundTripMs === ms);
  return [
    ...roundTrips.map((ms) =>
      table('Jobs per second for a backlog, otherwise median ms', `at ${ms} ms`, at(ms), figure),
    ),
    table(
      `Time ÷ distance at ${FAR_MS} ms, per job and slot`,
      'round trips',
      at(FAR_MS),
      ({ ms }) => ms / FAR_MS,
    ),
    ...roundTrips.map((ms) =>
      table(
        'Invocations per job, with requests to durable objects',
        `invocations at ${ms} ms`,
        at(ms).filter(({ invocationsPerJob }) => !Number.isNaN(invocationsPerJob)),
        ({ invocationsPerJob }) => invocationsPerJob,
      ),
    ),
  ].filter(({ rows }) => rows.length > 0);
}

/** One column per system. The pages find a table by its `corner`. */
function table(
  title: string,
  corner: string,
  results: readonly Measured[],
  toCell: (one: Measured) => number,
): Table {
  const systems = [...new Set(results.map(({ system }) => system))];
  return {
    title,
    columns: [corner, ...systems.map((system) => SYSTEMS[system])],
    rows: [...Map.groupBy(results, ({ row }) => row.name)].map(([name, ofRow]) => [
      name,
      ...systems.map(
        (system) => ofRow.filter((one) => one.system === system).map(toCell)[0] ?? null,
      ),
    ]),
  };
}

/** The targets, as far as their systems have run. */
function targets(results: readonly Measured[]): Target[] {
  const msOf = (name: Row['name'], system: SystemName, roundTripMs: number): number =>
    Number(
      results.find(
        (one) => one.row.name === name && one.system === system && one.roundTripMs === roundTripMs,
      )?.ms,
    );
  return [
    ...RATE_TARGETS.map(([row, peer, ms, bound]): Target => ({
      name: `${row} at ${ms} ms, jobs per second: Leasehold ÷ ${SYSTEMS[peer]}`,
      measured: msOf(row, peer, ms) / msOf(row, 'leasehold', ms),
      bound,
      kind: 'least',
    })),
    ...ROUND_TRIP_TARGETS.map(([row, system, bound]): Target => ({
      name: `${row} at ${FAR_MS} ms, round trips: ${SYSTEMS[system]}`,
      measured: msOf(row, system, FAR_MS) / FAR_MS,
      bound,
      kind: 'most',
    })),
  ].filter(({ measured }) => !Number.isNaN(measured));
}

function chart(results: readonly Measured[], name: Row['name'], title: string): NamedChart {
  const ofRow = results.filter(({ row }) => row.name === name);
  const series = [...Map.groupBy(ofRow, ({ system }) => system)].map(([system, own]) => ({
    name: SYSTEMS[system],
    points: own.map((one) => ({ x: `${one.roundTripMs} ms`, y: figure(one) })),
  }));
  return {
    kind: 'bar',
    suffix: name,
    title,
    description: series
      .map(
        (one) =>
          `${one.name}: ${one.points.map(({ x, y }) => `${Math.round(y)} at ${x}`).join(', ')}.`,
      )
      .join(' '),
    x: { label: 'round trip to the database' },
    y: { label: unit(ofRow[0]?.row) },
    series,
  };
}

function figure({ row, ms }: Measured): number {
  return row.backlog === undefined ? ms : (1000 * row.slots) / ms;
}

function unit(row: Row | undefined): string {
  return row?.backlog === undefined ? 'ms' : 'jobs per second';
}
