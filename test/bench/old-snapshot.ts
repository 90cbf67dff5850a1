import { uuidv7 } from 'uuidv7';

import { enqueue } from '../../shared/jobs/enqueue.ts';
import type { Bench, BenchContext, BenchResult, Target } from './support/bench.ts';
import { offer } from './support/offered-load.ts';
import { holdSnapshot } from './support/old-snapshot-holder.ts';
import { sampleWork, type WorkSample } from './support/sample-work.ts';
import { median, percentile, ratio } from './support/stats.ts';
import { openGraphile } from './support/systems/graphile-worker.ts';
import { leaseholdCalls, plainSql, QUEUE } from './support/systems/leasehold-calls.ts';
import { openLeasehold } from './support/systems/leasehold.ts';
import { openWithoutWatermarks } from './support/systems/no-watermarks.ts';
import { openPgBoss } from './support/systems/pg-boss.ts';
import type { QueueSystem } from './support/systems/queue-system.ts';

type OldSnapshotParameters = {
  /** How long the snapshot stays open. */
  minutes: number;
  /** Jobs per second that each system gets. */
  rate: number;
  clients: number;
  cleanSeconds: number;
  sampleSeconds: number;
  /** `rate`, `hot-key`, or both. */
  loads: readonly string[];
  /** How many jobs have the hot key. */
  keyJobs: number;
};

/** Samples of one system, before the snapshot was opened and while it was open. */
interface PhaseSamples {
  readonly clean: readonly WorkSample[];
  readonly held: readonly WorkSample[];
}

const OPENERS: readonly ((server: BenchContext['server']) => Promise<QueueSystem>)[] = [
  openLeasehold,
  openWithoutWatermarks,
  openGraphile,
  openPgBoss,
];
const OURS = 0;
const LOADS = ['rate', 'hot-key'];

export const oldSnapshot: Bench<OldSnapshotParameters> = {
  name: 'old-snapshot',
  summary:
    'jobs per second, added at a fixed rate, while one transaction keeps an old snapshot open',
  full: {
    minutes: 10,
    rate: 200,
    clients: 8,
    cleanSeconds: 60,
    sampleSeconds: 5,
    loads: LOADS,
    keyJobs: 3000,
  },
  short: {
    minutes: 0.1,
    rate: 200,
    clients: 4,
    cleanSeconds: 4,
    sampleSeconds: 1,
    loads: LOADS,
    keyJobs: 300,
  },
  run: async (context, parameters) => {
    const { loads, keyJobs } = parameters;
    const hotKey = loads.includes('hot-key') ? [await measureHotKey(context, keyJobs)] : [];
    if (!loads.includes('rate')) return { tables: hotKey, targets: [] };
    const phases = new Map<string, PhaseSamples>();
    for (const open of OPENERS) {
      const system = await open(context.server);
      try {
        phases.set(system.name, await measurePhases(context, system, parameters));
      } finally {
        await system.close();
      }
    }
    const result = report(phases, parameters);
    return { ...result, tables: [...result.tables, ...hotKey] };
  },
};

/** Watermarks don't help the indexes of keys, where each job steps over the dead entries of all earlier ones with its key. */
async function measureHotKey(
  { server }: BenchContext,
  jobs: number,
): Promise<BenchResult['tables'][number]> {
  const tenth = Math.ceil(jobs / 10);
  const rows = [];
  for (const key of ['no key', 'dedup_key', 'ordering_key']) {
    const system = await openLeasehold(server);
    const release = await holdSnapshot(system.database);
    try {
      const client = await system.database.connect();
      const calls = leaseholdCalls(client, 'bench');
      const job = {
        queue: QUEUE,
        type: 'bench',
        payload: {},
        ...(key !== 'no key' && { [key]: 'hot' }),
      };
      const times: number[] = [];
      while (times.length < jobs) {
        const begun = performance.now();
        await enqueue(plainSql(system.database.pool), {
          job: { ...job, id: uuidv7() },
          actor: 'bench',
        });
        const claimed = await calls.claim();
        if (claimed === undefined) throw new Error('The job with the hot key was not claimed.');
        await calls.complete(claimed);
        times.push(performance.now() - begun);
      }
      const [first, last] = [median(times.slice(0, tenth)), median(times.slice(-tenth))];
      rows.push([key, first, last, (1000 * (last - first)) / (jobs - tenth)]);
    } finally {
      await release();
      await system.close();
    }
  }
  return {
    title: `One hot key behind the snapshot: ms to add, claim and complete a job, median, of ${jobs} in a row`,
    columns: ['key', 'first tenth', 'last tenth', 'more per 1,000 earlier jobs'],
    rows,
  };
}

/** Adds jobs and runs the workers all the time, and opens the snapshot in between. */
async function measurePhases(
  { progress }: BenchContext,
  system: QueueSystem,
  { minutes, rate, clients, cleanSeconds, sampleSeconds }: OldSnapshotParameters,
): Promise<PhaseSamples> {
  const load = offer(system, rate);
  const work = sampleWork(system, { clients });
  const samples = async (seconds: number, what: string): Promise<WorkSample[]> => {
    const taken: WorkSample[] = [];
    const from = performance.now();
    while (performance.now() - from < seconds * 1000 - 1) {
      await new Promise((resolve) => setTimeout(resolve, sampleSeconds * 1000));
      const sample = await work.sample(load.expected);
      taken.push(sample);
      const { rate: achieved, claimP99, backlog } = sample;
      const at = Math.round((performance.now() - from) / 1000);
      progress.show(
        `${system.name}, ${what} ${at} s: ${Math.round(achieved)} jobs/s, p99 ${claimP99.toFixed(1)} ms, backlog ${backlog}`,
      );
    }
    return taken;
  };
  let release = async (): Promise<void> => {};
  try {
    await samples(Math.min(cleanSeconds / 4, 15), 'warm-up');
    const clean = await samples(cleanSeconds, 'clean');
    release = await holdSnapshot(system.database);
    const held = await samples(minutes * 60, 'snapshot open');
    return { clean, held };
  } finally {
    await load.stop();
    await work.stop();
    await release();
  }
}

/** The samples from the last fifth of the time with the snapshot. */
function lastFifth({ held }: PhaseSamples): readonly WorkSample[] {
  return held.slice(-Math.max(1, Math.round(held.length / 5)));
}

function rateOf(samples: readonly WorkSample[]): number {
  return samples.reduce((sum, { rate }) => sum + rate, 0) / samples.length;
}

function claimsOf(samples: readonly WorkSample[]): readonly number[] {
  return samples.flatMap(({ claimMs }) => claimMs);
}

function report(
  phases: ReadonlyMap<string, PhaseSamples>,
  { minutes, rate }: OldSnapshotParameters,
): BenchResult {
  const rows = [...phases].map(([name, samples]) => {
    const clean = claimsOf(samples.clean);
    const last = claimsOf(lastFifth(samples));
    return {
      name,
      rate: ratio(rateOf(lastFifth(samples)), rateOf(samples.clean)),
      p99: ratio(percentile(last, 99), percentile(clean, 99)),
      cells: [
        rateOf(samples.clean),
        rateOf(lastFifth(samples)),
        percentile(clean, 50),
        percentile(last, 50),
        percentile(clean, 99),
        percentile(last, 99),
        lastFifth(samples).at(-1)?.backlog ?? 0,
        lastFifth(samples).at(-1)?.deadRows ?? 0,
      ],
    };
  });
  const ours = rows[OURS];
  const targets: readonly Target[] = [
    {
      name: `jobs per second: after ${minutes} minutes with an open snapshot ÷ without`,
      measured: ours?.rate ?? Number.NaN,
      bound: 0.9,
      kind: 'least',
    },
    {
      name: 'time of a claim, p99: at the end ÷ without a snapshot',
      measured: ours?.p99 ?? Number.NaN,
      bound: 2,
      kind: 'most',
    },
  ];
  return {
    tables: [
      {
        title: `${rate} jobs/s are added: without a snapshot, and at the end of ${minutes} minutes with an open one`,
        columns: [
          'system',
          'jobs/s without',
          'at the end',
          'claim p50 in ms without',
          'at the end',
          'p99 in ms without',
          'at the end',
          'backlog',
          'dead rows',
        ],
        rows: rows.map(({ name, cells }) => [name, ...cells]),
      },
    ],
    targets,
    charts: [
      {
        kind: 'line',
        title: `Jobs per second while a snapshot stays open, ${rate} added`,
        description: describe(rows, minutes),
        x: { label: 'minutes since the snapshot was taken' },
        y: { label: 'jobs per second' },
        series: series(phases, ({ rate: achieved }) => achieved),
      },
      {
        kind: 'line',
        suffix: 'claim',
        title: `Time of a claim (p50) while a snapshot stays open, ${rate} jobs/s added`,
        description: describe(rows, minutes),
        x: { label: 'minutes since the snapshot was taken' },
        y: { label: 'milliseconds', scale: 'log' },
        series: series(phases, ({ claimP50 }) => claimP50),
      },
    ],
    notes: [
      'Each system had its own database and its own snapshot. The systems ran one after another.',
    ],
  };
}

function describe(
  rows: readonly { readonly name: string; readonly rate: number }[],
  minutes: number,
): string {
  const parts = rows.map(({ name, rate }) => `${name} ${Math.round(rate * 100)} %`);
  return `Jobs per second after ${minutes} minutes, compared with the rate before: ${parts.join(', ')}.`;
}

function series(
  phases: ReadonlyMap<string, PhaseSamples>,
  y: (sample: WorkSample) => number,
): { name: string; points: { x: number; y: number }[] }[] {
  return [...phases].map(([name, { clean, held }]) => {
    const begun = clean.at(-1)?.atSeconds ?? 0;
    return {
      name,
      points: [...clean, ...held].map((sample) => ({
        x: (sample.atSeconds - begun) / 60,
        y: y(sample),
      })),
    };
  });
}
