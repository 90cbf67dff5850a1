import { createTemplate, measure, type Measured } from './options/measure.ts';
import { ROWS, SYSTEMS, type Row, type SystemName } from './options/rows.ts';
import { installApp } from './package/measure.ts';
import type { BenchDatabase } from './support/bench-database.ts';
import type { Bench, BenchResult, Target } from './support/bench.ts';
import { interleave } from './support/rounds.ts';
import { median, spreadText } from './support/stats.ts';

const ALL = {
  rows: Object.keys(ROWS) as Row[],
  systems: Object.keys(SYSTEMS) as SystemName[],
  roundTrip: 4,
};

/** The least share of the best peer's rate. */
const PEER_TARGETS = [
  ['fails-once', 0.75],
  ['ordering-keys', 1],
  ['tenants', 1],
  ['enqueue', 1],
] as const;

export const optionsBench: Bench<typeof ALL & { repeats: number; jobs: number }> = {
  name: 'options',
  summary:
    'jobs that use keys, tenants, limits and other options, beside plain jobs and three peers',
  full: { ...ALL, repeats: 3, jobs: 3000 },
  short: {
    ...ALL,
    rows: ['plain', 'ordering-keys', 'log', 'children', 'fails-once', 'finish', 'combined'],
    repeats: 1,
    jobs: 30,
  },
  run: async ({ server, progress }, { rows, systems, repeats, jobs, roundTrip }) => {
    progress.show('building and installing the package');
    const app = await installApp(new URL('options/app.ts', import.meta.url));
    const templates = new Map<SystemName, BenchDatabase>();
    try {
      for (const system of systems)
        templates.set(system, await createTemplate(server, app, system));
      // With the whole list, BullMQ would take a quarter of the run.
      const size = (system: SystemName) => (system === 'bullmq' ? Math.ceil(jobs / 3) : jobs);
      // Rows are compared with each other too, so each round goes through all of them.
      const variants = rows.flatMap((row) =>
        (['leasehold', ...ROWS[row]] as const)
          .filter((system) => systems.includes(system))
          .map((system) => ({
            name: `${row}, ${system}`,
            measure: () =>
              measure({ server, app, templates, roundTrip }, { system, row, jobs: size(system) }),
          })),
      );
      const rounds = await interleave(variants, { repeats, warmUps: 0, progress, what: 'options' });
      return report(rows, systems, (row, system, figure) =>
        (rounds.get(`${row}, ${system}`) ?? []).map((round) => round[figure]),
      );
    } finally {
      for (const template of templates.values()) await template.drop();
      app.remove();
    }
  },
};

/** A ratio is `NaN` unless both of its sides have run. */
function report(
  rows: readonly Row[],
  systems: readonly SystemName[],
  samples: (row: Row, system: SystemName, figure: keyof Measured) => number[],
): BenchResult {
  const ours = (row: Row, figure: keyof Measured) => median(samples(row, 'leasehold', figure));
  const ofPlain = (row: Row, figure: keyof Measured) => ours(row, figure) / ours('plain', figure);
  const ofBestPeer = (row: Row, figure: keyof Measured = 'jobsPerSecond'): number => {
    const rates = ROWS[row]
      .filter((peer) => systems.includes(peer))
      .map((peer) => median(samples(row, peer, figure)));
    return rates.length === 0 ? Number.NaN : ours(row, figure) / Math.max(...rates);
  };
  const bySystem = (title: string, toCell: (row: Row, system: SystemName) => string | number) => ({
    title,
    columns: ['row', ...systems.map((system) => SYSTEMS[system])],
    rows: rows.map((row) => [row, ...systems.map((system) => toCell(row, system))]),
  });
  const targets: Target[] = [
    ...PEER_TARGETS.map(([row, bound]): Target => ({
      name: `${row}, jobs per second: Leasehold ÷ the best peer`,
      measured: ofBestPeer(row),
      bound,
      kind: 'least',
    })),
    {
      name: 'combined, jobs per second ÷ plain jobs',
      measured: ofPlain('combined', 'jobsPerSecond'),
      bound: 0.25,
      kind: 'least',
    },
    ...(['dedup-keys', 'unique-keys'] as const).map((row): Target => ({
      name: `${row}, time to add a list ÷ a plain list`,
      measured: ofPlain(row, 'addMicrosPerJob'),
      bound: 1.7,
      kind: 'most',
    })),
  ];
  return {
    tables: [
      {
        title: 'Leasehold, medians',
        columns: [
          'row',
          'rate ÷ plain',
          'rate ÷ best peer',
          'steady rate ÷ best peer',
          'Postgres, µs per job',
          'statements per job',
          'time to add ÷ plain',
          'peak memory, MB',
        ],
        rows: rows.map((row) => [
          row,
          ofPlain(row, 'jobsPerSecond'),
          ofBestPeer(row),
          ofBestPeer(row, 'steadyPerSecond'),
          ours(row, 'postgresMicrosPerJob'),
          ours(row, 'statementsPerJob'),
          ofPlain(row, 'addMicrosPerJob'),
          ours(row, 'peakMegabytes'),
        ]),
      },
      bySystem('Jobs per second, median (min–max)', (row, system) =>
        spreadText(samples(row, system, 'jobsPerSecond')),
      ),
      bySystem('Start-up, ms, median (min–max)', (row, system) =>
        spreadText(samples(row, system, 'startUpMs')),
      ),
      bySystem('Jobs per second after the start-up, median (min–max)', (row, system) =>
        spreadText(samples(row, system, 'steadyPerSecond')),
      ),
      bySystem('Time to add the list, median µs per job', (row, system) =>
        median(samples(row, system, 'addMicrosPerJob')),
      ),
    ],
    targets: targets.filter(({ measured }) => !Number.isNaN(measured)),
  };
}
