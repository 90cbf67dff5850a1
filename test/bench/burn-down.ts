import {
  closeAll,
  GRAPHILE,
  GRAPHILE_BATCHED,
  openAll,
  OURS,
  OURS_BATCHED,
  OURS_ONE_CALL,
  PG_BOSS,
} from './support/all-systems.ts';
import type { Bench, BenchResult, NamedChart } from './support/bench.ts';
import { backlogFor, measureWork, topUp } from './support/measure-work.ts';
import { interleave } from './support/rounds.ts';
import { perJob, readCosts, resetCosts, type StatementCosts } from './support/statement-costs.ts';
import { median, ratio, spreadText } from './support/stats.ts';
import { BATCH_SIZE } from './support/systems/leasehold-calls.ts';

const TARGET_CLIENTS = 8;
const RAMP_SECONDS = 0.3;
/** Requirement H.4: the least ratio of our rate to that of a peer. */
const TARGETS = [
  { ours: OURS, peer: GRAPHILE, bound: 0.8 },
  { ours: OURS, peer: PG_BOSS, bound: 1.6 },
  { ours: OURS_ONE_CALL, peer: GRAPHILE, bound: 1.1 },
  { ours: OURS_ONE_CALL, peer: PG_BOSS, bound: 2.3 },
  { ours: OURS_BATCHED, peer: GRAPHILE_BATCHED, bound: 0.5 },
];
const BATCHED = [OURS_BATCHED, GRAPHILE_BATCHED];

/** Jobs per second, by system and number of clients. */
type Rates = ReadonlyMap<string, ReadonlyMap<number, readonly number[]>>;
/** Costs by system, at the largest number of clients. */
type Costs = ReadonlyMap<string, StatementCosts>;

export const burnDown: Bench<{
  clients: readonly number[];
  seconds: number;
  repeats: number;
  backlog: number;
}> = {
  name: 'burn-down',
  summary:
    'claim and complete, one by one and in batches: jobs per second by number of clients, all systems',
  full: { clients: [1, 2, 4, 8, 16], seconds: 10, repeats: 3, backlog: 20_000 },
  short: { clients: [8], seconds: 1, repeats: 3, backlog: 2_000 },
  run: async ({ server, progress }, { clients, seconds, repeats, backlog }) => {
    const systems = await openAll(server);
    const rates = new Map(systems.map(({ name }) => [name, new Map<number, readonly number[]>()]));
    const costs = new Map<string, StatementCosts>();
    const last = new Map<string, number>();
    try {
      for (const count of clients) {
        const window = { clients: count, rampSeconds: RAMP_SECONDS, seconds };
        const rounds = await interleave(
          systems.map((system) => ({
            name: system.name,
            measure: async () => {
              await topUp(system, backlogFor(window, last.get(system.name), backlog));
              if (server.countsStatements) await resetCosts(system.database);
              const { rate, allJobs } = await measureWork(system, window);
              last.set(system.name, rate);
              if (server.countsStatements) {
                costs.set(system.name, perJob(await readCosts(system.database), allJobs));
              }
              return rate;
            },
          })),
          { repeats, warmUps: 1, progress, what: `${count} clients` },
        );
        for (const [name, measured] of rounds) rates.get(name)?.set(count, measured);
      }
      return report(clients, rates, costs);
    } finally {
      await closeAll(systems);
    }
  },
};

function report(clients: readonly number[], rates: Rates, costs: Costs): BenchResult {
  const targetClients = clients.includes(TARGET_CLIENTS) ? TARGET_CLIENTS : (clients.at(-1) ?? 1);
  const rate = (name: string, count = targetClients): number =>
    median(rates.get(name)?.get(count) ?? []);
  const names = [...rates.keys()];
  const chart = (how: string, shown: readonly string[]): NamedChart => ({
    kind: 'bar',
    title: `Jobs per second, claimed and completed ${how}`,
    description: `With ${targetClients} clients: ${shown.map((name) => `${name} ${Math.round(rate(name))}`).join(', ')} jobs per second.`,
    x: { label: 'clients' },
    y: { label: 'jobs per second' },
    series: shown.map((name) => ({
      name,
      points: clients.map((count) => ({ x: String(count), y: rate(name, count) })),
    })),
  });
  return {
    tables: [
      {
        title: 'Jobs per second, median (min–max), by number of clients',
        columns: ['system', ...clients.map(String)],
        rows: names.map((name) => [
          name,
          ...clients.map((count) => spreadText(rates.get(name)?.get(count) ?? [])),
        ]),
      },
      {
        title: 'Ratio of the jobs per second, by number of clients',
        columns: ['systems', ...clients.map(String)],
        rows: TARGETS.map(({ ours, peer }) => [
          `${ours} ÷ ${peer}`,
          ...clients.map((count) => ratio(rate(ours, count), rate(peer, count))),
        ]),
      },
      {
        title: `Cost per job with ${clients.at(-1)} clients, from pg_stat_statements. Only the time depends on the machine`,
        columns: ['system', 'statements', 'WAL bytes', 'buffers', 'ms in the database'],
        rows: [...costs].map(([name, cost]) => [
          name,
          cost.statements,
          cost.walBytes,
          cost.buffers,
          cost.milliseconds,
        ]),
      },
    ],
    targets: TARGETS.map(({ ours, peer, bound }) => ({
      name: `H.4 jobs per second with ${targetClients} clients: ${ours} ÷ ${peer}`,
      measured: ratio(rate(ours), rate(peer)),
      bound,
      kind: 'least',
    })),
    charts: [
      chart(
        'one at a time',
        names.filter((name) => !BATCHED.includes(name)),
      ),
      { ...chart('in batches', BATCHED), suffix: 'batches' },
    ],
    notes: [
      `In batches, each client of Leasehold takes ${BATCH_SIZE} jobs per call. graphile-worker takes 500 for all its workers, as in its own benchmark. It keeps no history.`,
      'graphile-worker claims its next job before the last completion has committed. Its pool has two more connections than clients, as its documentation asks.',
    ],
  };
}
