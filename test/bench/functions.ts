/** How close one job per invocation comes to its limit: on workerd beside a minimal queue, and in virtual time. */
import { price } from '../../infra/generate/reference/costs.ts';
import { createApp } from '../hosts/package/support/app.ts';
import {
  SEVERAL,
  SYSTEMS,
  VIRTUAL_HOSTS,
  VIRTUAL_LOADS,
  WORKERD_LOADS,
} from './functions/loads.ts';
import type { Billed, Load, SystemName, VirtualHost } from './functions/loads.ts';
import type { Simulated } from './functions/virtual-app.ts';
import { simulate, type Simulation } from './functions/virtual.ts';
import { raceOnWorkerd, type Measured, type Race } from './functions/workerd.ts';
import type { Bench, Table, Target } from './support/bench.ts';
import { median, spreadText } from './support/stats.ts';

const ALL = {
  parts: ['workerd', 'virtual'],
  loads: [...new Set([...WORKERD_LOADS, ...VIRTUAL_LOADS].map(({ name }) => name))],
  systems: Object.keys(SYSTEMS) as SystemName[],
  hosts: Object.keys(VIRTUAL_HOSTS) as VirtualHost[],
};
/** The least share of job + claim + report, in virtual time. */
const VIRTUAL_SHARE = 0.9;
/** The most that a million jobs with one ordering key may cost on Cloudflare. */
const KEY_DOLLARS = 0.6;

export const functionsBench: Bench<
  typeof ALL & {
    repeats: number;
    /** Multiplies the number of jobs of each load. */
    scale: number;
  }
> = {
  name: 'functions',
  summary: 'one job per invocation, on workerd beside a minimal queue, and in virtual time',
  full: { ...ALL, repeats: 3, scale: 1 },
  short: { ...ALL, repeats: 1, scale: 0.1 },
  run: async (context, { parts, loads, ...plan }) => {
    const choose = <One extends Load>(all: readonly One[]): One[] =>
      all
        .filter(({ name }) => loads.includes(name))
        .map((load) => ({ ...load, jobs: Math.ceil(load.jobs * plan.scale) }));
    context.progress.show('building and installing the package');
    const app = await createApp({}, ['pg']);
    try {
      const races = parts.includes('workerd')
        ? await raceOnWorkerd(context, app, { ...plan, loads: choose(WORKERD_LOADS) })
        : [];
      const simulations = parts.includes('virtual')
        ? await simulate(context, app, { ...plan, loads: choose(VIRTUAL_LOADS) })
        : [];
      return {
        tables: [...raceTables(races, plan.systems), virtualTable(simulations)].filter(
          ({ rows }) => rows.length > 0,
        ),
        // A figure is `NaN` if one of its systems has not run.
        targets: [...races.flatMap(raceTargets), ...simulations.flatMap(virtualTargets)].filter(
          ({ measured }) => !Number.isNaN(measured),
        ),
      };
    } finally {
      app.remove();
    }
  },
};

function raceTables(races: readonly Race[], systems: readonly SystemName[]): Table[] {
  const backlogs = races.filter(({ load }) => load.gapMs === undefined);
  const lone = races.filter((race) => !backlogs.includes(race));
  const bySystem = (title: string, rows: readonly Race[], figure: keyof Measured): Table => ({
    title,
    columns: ['load', ...systems.map((system) => SYSTEMS[system])],
    rows: rows.map((race) => [
      race.load.name,
      ...systems.map((system) => spreadText(samples(race, system, figure))),
    ]),
  });
  return [
    bySystem('Jobs per second on workerd, median (min–max)', backlogs, 'jobsPerSecond'),
    bySystem('From adding a job to its start on workerd, ms, median (min–max)', lone, 'startMs'),
    bySystem(
      "Postgres's time per job on workerd, µs, median (min–max)",
      backlogs,
      'postgresMicros',
    ),
    {
      title: 'On workerd, medians',
      columns: [
        'load',
        'system',
        'rate ÷ minimal',
        'most at once',
        'statements per job',
        'claims per job',
        '$ per million',
      ],
      rows: backlogs.flatMap((race) =>
        systems.map((system) => [
          race.load.name,
          SYSTEMS[system],
          shareOfMinimal(race, system),
          median(samples(race, system, 'peak')),
          median(samples(race, system, 'statements')),
          median(samples(race, system, 'claims')),
          dollarsPerMillion(race.rounds.get(system) ?? []),
        ]),
      ),
    },
  ];
}

function virtualTable(simulations: readonly Simulation[]): Table {
  return {
    title: 'In virtual time, medians',
    columns: [
      'host',
      'load',
      'share of job + claim + report',
      'statements per job',
      'invocations per job',
      '$ per million',
    ],
    rows: simulations.map(({ host, load, rounds }) => [
      VIRTUAL_HOSTS[host],
      load.name,
      ...(['share', 'statements', 'invocations'] as const).map((figure) =>
        median(rounds.map((round) => round[figure])),
      ),
      host === 'lambda' ? null : dollarsPerMillion(rounds),
    ]),
  };
}

function raceTargets(race: Race): Target[] {
  const { name, bound, hasKey } = race.load;
  if (bound === undefined) return [];
  return [
    {
      name: `${name} on workerd, jobs per second: Leasehold ÷ the minimal queue`,
      measured: shareOfMinimal(race, 'leasehold'),
      bound,
      kind: 'least',
    },
    ...(hasKey ? [costTarget(`${name} on workerd`, race.rounds.get('leasehold') ?? [])] : []),
  ];
}

function virtualTargets(
  { host, load, rounds }: Simulation,
  _: number,
  all: readonly Simulation[],
): Target[] {
  const what = `${load.name} on ${VIRTUAL_HOSTS[host]}, in virtual time`;
  const getShare = (of: readonly Simulated[] = []): number => median(of.map(({ share }) => share));
  if (host in SEVERAL) {
    const usual = all.find((one) => one.host === 'cloudflare' && one.load === load);
    const measured = getShare(rounds) / getShare(usual?.rounds);
    return [{ name: `${what}: rate ÷ the default`, measured, bound: 1, kind: 'least' }];
  }
  return [
    {
      name: `${what}: share of job + claim + report`,
      measured: getShare(rounds),
      bound: VIRTUAL_SHARE,
      kind: 'least',
    },
    ...(load.hasKey && host === 'cloudflare' ? [costTarget(what, rounds)] : []),
  ];
}

function costTarget(what: string, rounds: readonly Billed[]): Target {
  const measured = dollarsPerMillion(rounds);
  return { name: `${what}: $ per million jobs`, measured, bound: KEY_DOLLARS, kind: 'most' };
}

function shareOfMinimal(race: Race, system: SystemName): number {
  const rate = (of: SystemName): number => median(samples(race, of, 'jobsPerSecond'));
  return rate(system) / rate('minimal');
}

function dollarsPerMillion(rounds: readonly Billed[]): number {
  return median(
    rounds.map(
      ({ objectRequests, storageWrites }) =>
        objectRequests * price('objectRequest') + storageWrites * price('storageWrite'),
    ),
  );
}

function samples({ rounds }: Race, system: SystemName, figure: keyof Measured): number[] {
  return (rounds.get(system) ?? []).map((round) => round[figure]);
}
