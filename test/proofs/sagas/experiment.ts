/**
 * Random sagas on the real dispatcher, workers and SQL, judged by the ledger of a fake bank.
 *
 * - In the end all is done, or all is undone back to the last pivot: once, and in reverse order.
 * - A person is asked only for a cause that the guide names. After truthful answers, the ledger is whole.
 * - A bug undoes nothing, a rollback keeps its ordering key, nothing hangs, and no sweep is needed.
 * - A rejected form books nothing. A form that the guide only warns of may leave a wrong ledger, which is counted.
 *
 * `program.ts` draws a saga, `app.ts` runs it on `host.ts`, `trial.ts` disturbs it, and `judge.ts` reads the ledger. Each saga has
 * its database to itself, because the wake-ups of others would hide a lost one. Statements run one at a time, so this finds wrong
 * orders of transactions, and no races within them. For those, `live.ts` runs many sagas at once, in real processes and real time.
 */
import type { Experiment, Lab } from '../experiment.ts';
import { inDatabases, listSeeds, runSeeds, showFaults } from '../runner.ts';
import { FAULTS, findFault } from './faults.ts';
import { runLive } from './live.ts';
import { FIRST_SEEDS } from './program.ts';
import { Shop } from './shop.ts';
import { runTwins, Trial } from './trial.ts';

const FLAGS = ['functions', 'limits', 'processes', 'workerd', 'shop'] as const;

interface Round {
  readonly title: string;
  readonly flag?: (typeof FLAGS)[number];
  readonly from: number;
  readonly count: number;
  readonly short: number;
}

const ROUNDS: readonly Round[] = [
  { title: 'In Node', from: FIRST_SEEDS.guide, count: 1300, short: 150 },
  { title: 'In rare shapes', from: FIRST_SEEDS.rare, count: 100, short: 40 },
  { title: 'As functions', flag: 'functions', from: 2001, count: 200, short: 50 },
  { title: 'In real processes', flag: 'processes', from: 3001, count: 300, short: 40 },
  { title: 'On workerd', flag: 'workerd', from: 4001, count: 100, short: 20 },
  { title: 'With and without limits', flag: 'limits', from: 5001, count: 100, short: 20 },
  { title: 'With work that must not happen twice', from: FIRST_SEEDS.once, count: 200, short: 30 },
  {
    title: 'With cut imports, overruns and fan-outs',
    from: FIRST_SEEDS.writes,
    count: 200,
    short: 30,
  },
  { title: 'In a shop, among events and people', flag: 'shop', from: 1, count: 200, short: 30 },
  { title: 'With forms that are rejected', from: FIRST_SEEDS.rejected, count: 120, short: 30 },
  { title: 'With forms that the guide warns of', from: FIRST_SEEDS.warned, count: 40, short: 10 },
];
const DATABASES = 2;

export const sagas: Experiment = {
  name: 'sagas',
  summary: `2,000 random sagas that follow the guide are all done, all undone, or a person is asked; one round: [--${FLAGS.join(' | --')}] --seeds N --from M; --faults: each rule, taken out, is missed; --short: 300`,
  run: async (lab) => {
    if ('faults' in lab.options)
      return await showFaults(lab, FAULTS, inDatabases(lab.server, DATABASES), findFault);
    const flag = FLAGS.find((one) => one in lab.options);
    const chosen = (flag || 'seeds' in lab.options) && ROUNDS.find((one) => one.flag === flag);
    const faults: string[] = [];
    for (const round of chosen ? [chosen] : ROUNDS) faults.push(...(await runRound(lab, round)));
    return faults;
  },
};

function runRound(lab: Lab, { title, flag, ...round }: Round): Promise<string[]> {
  const from = Number(lab.options['from'] ?? round.from);
  const count = Number(lab.options['seeds'] ?? (lab.short ? round.short : round.count));
  lab.print(`\n  ${title}`);
  if (flag === 'processes' || flag === 'workerd') return runLive(lab, flag, listSeeds(from, count));
  return runSeeds(lab, {
    command: flag ? `sagas --${flag}` : 'sagas',
    from,
    count,
    schedule: inDatabases(lab.server, DATABASES),
    run: (seed, pool) => {
      if (flag === 'limits') return runTwins(pool, seed);
      return (flag === 'shop' ? new Shop(pool, seed) : new Trial(pool, seed, flag ?? 'node')).run();
    },
  });
}
