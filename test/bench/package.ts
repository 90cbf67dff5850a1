import { GAP_MS, LOADS, SYSTEMS, SYSTEMS_BY_KIND } from './package/loads.ts';
import type { Load, SystemName } from './package/loads.ts';
import { createTemplate, installApp, measure } from './package/measure.ts';
import type { Measured, Trial } from './package/measure.ts';
import type { BenchDatabase } from './support/bench-database.ts';
import type { Bench, BenchResult, Table, Target } from './support/bench.ts';
import type { Progress } from './support/progress.ts';
import { interleave } from './support/rounds.ts';
import { median, ratio, spreadText } from './support/stats.ts';

const ALL = { loads: LOADS.map(({ name }) => name), systems: Object.keys(SYSTEMS) };
const MEMORY = { load: 'io-20ms', peer: 'graphile-batched', bound: 1.3 } as const;
const WAKE_URL_TARGET_MS = 25;

/** The rounds of one load, by system. */
interface LoadResult {
  readonly load: Load;
  readonly rounds: ReadonlyMap<string, readonly Measured[]>;
}

type Figure = Exclude<keyof Measured, 'latencies'>;

export const packageBench: Bench<{
  loads: readonly string[];
  systems: readonly string[];
  repeats: number;
  /** Multiplies the number of jobs of each load. */
  scale: number;
}> = {
  name: 'package',
  summary:
    'the packed package in Node beside graphile-worker, pg-boss and DBOS, each through its public API',
  full: { ...ALL, repeats: 3, scale: 1 },
  short: { ...ALL, repeats: 1, scale: 0.02 },
  run: async ({ server, progress }, { loads, systems, repeats, scale }) => {
    progress.show('building and installing the package');
    const app = await installApp();
    const results: LoadResult[] = [];
    try {
      for (const load of LOADS.filter(({ name }) => loads.includes(name))) {
        const trials = SYSTEMS_BY_KIND[load.kind]
          .filter((system) => systems.includes(system))
          .map((system) => {
            const jobs = Math.max(3, Math.round(load.jobs * scale));
            return { app, server, system, load, jobs };
          });
        // Each job of a `latency` load is a sample of its own.
        const rounds = await runRounds(trials, load.kind === 'latency' ? 1 : repeats, progress);
        results.push({ load, rounds });
      }
      return report(results);
    } finally {
      app.remove();
    }
  },
};

/** There is no warm-up, because each round starts a new process. */
async function runRounds(
  trials: readonly Trial[],
  repeats: number,
  progress: Progress,
): Promise<LoadResult['rounds']> {
  const templates: BenchDatabase[] = [];
  const what = trials[0]?.load.name ?? '';
  try {
    const variants = [];
    for (const trial of trials) {
      progress.show(`${what}: filling the queue of ${trial.system}`);
      const template = await createTemplate(trial);
      templates.push(template);
      variants.push({ name: trial.system, measure: () => measure(trial, template) });
    }
    return await interleave(variants, { repeats, warmUps: 0, progress, what });
  } finally {
    for (const template of templates) await template.drop();
  }
}

function report(results: readonly LoadResult[]): BenchResult {
  const rated = results.filter(({ load }) => load.kind !== 'latency');
  const backlogs = results.filter(({ load }) => load.kind === 'backlog');
  const memory = results.filter(({ load }) => load.name === MEMORY.load);
  const latency = results.filter(({ load }) => load.kind === 'latency');
  const medianCell = (figure: Figure) => (rounds: readonly Measured[]) =>
    Math.round(median(rounds.map((round) => round[figure])));
  const spreadCell = (figure: Figure) => (rounds: readonly Measured[]) =>
    spreadText(rounds.map((round) => round[figure]));
  const shareOfFastest = (result: LoadResult, system: SystemName): number => {
    const rate = (name: string) => medianOf(result, name, 'jobsPerSecond');
    // Divide first, because 100 * x / x can exceed 100 by a rounding error, which stretches the axis to 150.
    return 100 * ratio(rate(system), Math.max(...[...result.rounds.keys()].map(rate)));
  };
  const charted = SYSTEMS_BY_KIND.backlog.filter((system) => backlogs[0]?.rounds.has(system));
  return {
    tables: [
      table('Jobs per second, median (min–max)', rated, spreadCell('jobsPerSecond')),
      table('Start-up, ms, median (min–max)', rated, spreadCell('startUpMs')),
      table(
        'Jobs per second after the start-up, median (min–max)',
        rated,
        spreadCell('steadyPerSecond'),
      ),
      table(
        'Processor time of the Node process, µs per job',
        rated,
        medianCell('nodeMicrosPerJob'),
      ),
      table('Processor time of Postgres, µs per job', rated, medianCell('postgresMicrosPerJob')),
      table('Peak memory of the Node process, MB', memory, medianCell('peakMegabytes')),
      table(
        'From adding a job to its start in another process, ms, median (min–max)',
        latency,
        (rounds) =>
          spreadText(
            rounds.flatMap(({ latencies }) => latencies),
            1,
          ),
      ),
    ].filter(({ rows }) => rows.length > 0),
    targets: results.flatMap(targets),
    charts: [
      {
        kind: 'bar',
        title: 'Jobs per second through the public API, as a share of the fastest',
        description: `Leasehold reaches ${backlogs.map((result) => `${Math.round(shareOfFastest(result, 'leasehold'))} % under ${result.load.name}`).join(', ')}.`,
        x: { label: 'load' },
        y: { label: '% of the fastest system' },
        series: charted.map((system) => ({
          name: SYSTEMS[system],
          points: backlogs.map((result) => ({
            x: result.load.name,
            y: shareOfFastest(result, system),
          })),
        })),
      },
    ],
    notes: [
      'Leasehold and pg-boss keep the history of a job. graphile-worker deletes it, and with batching prefetches 500 jobs.',
      'pg-boss waits for the slowest job of a batch, so it gets a twentieth of the jobs of mixed. It has no limit across queues, so under 100-types it may run 1,000 jobs at once.',
      `Under other-process, a job comes about every ${GAP_MS} ms. graphile-worker and pg-boss use LISTEN.`,
    ],
  };
}

/** One row per system, one column per load. */
function table(
  title: string,
  results: readonly LoadResult[],
  toCell: (rounds: readonly Measured[]) => string | number,
): Table {
  return {
    title,
    columns: ['system', ...results.map(({ load }) => load.name)],
    rows: Object.entries(SYSTEMS)
      .filter(([system]) => results.some(({ rounds }) => rounds.has(system)))
      .map(([system, label]) => [
        label,
        ...results.map(({ rounds }) => toCell(rounds.get(system) ?? [])),
      ]),
  };
}

/** The targets of a load, as far as their systems have run. */
function targets(result: LoadResult): Target[] {
  const { load, rounds } = result;
  const compare = (
    what: string,
    figure: Figure,
    peer: string,
    bound: number,
    kind: Target['kind'],
  ): Target[] => {
    if (!rounds.has('leasehold') || !rounds.has(peer)) return [];
    const name = `${load.name}, ${what}: Leasehold ÷ ${SYSTEMS[peer as SystemName]}`;
    const measured = ratio(medianOf(result, 'leasehold', figure), medianOf(result, peer, figure));
    return [{ name, measured, bound, kind }];
  };
  return [
    ...Object.entries(load.targets ?? {}).flatMap(([peer, bound]) =>
      compare('jobs per second', 'jobsPerSecond', peer, bound, 'least'),
    ),
    ...(load.name === MEMORY.load
      ? compare('memory', 'peakMegabytes', MEMORY.peer, MEMORY.bound, 'most')
      : []),
    ...(rounds.get('leasehold-wake-url') ?? []).map(({ latencies }): Target => ({
      name: `${load.name}, median wait with wakeUrl`,
      measured: median(latencies),
      bound: WAKE_URL_TARGET_MS,
      kind: 'most',
      unit: ' ms',
    })),
  ];
}

function medianOf({ rounds }: LoadResult, system: string, figure: Figure): number {
  return median((rounds.get(system) ?? []).map((round) => round[figure]));
}
