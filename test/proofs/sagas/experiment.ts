/**
 * Random sagas on the real dispatcher, workers and SQL, judged by the ledger of a fake bank.
 *
 * - In the end all is done, or all is undone back to the last pivot: once, and in reverse order.
 * - A person is asked only for a cause that the guide names. After truthful answers, the ledger is whole.
 * - A bug undoes nothing, a rollback keeps its ordering key, nothing hangs, and no sweep is needed.
 *
 * `program.ts` draws a saga, `app.ts` runs it on `host.ts`, `trial.ts` disturbs it, and `judge.ts` reads the ledger. Each saga has
 * its database to itself, because the wake-ups of others would hide a lost one. Statements run one at a time, so this finds wrong
 * orders of transactions, and no races within them.
 */
import type { Experiment, Lab } from '../experiment.ts';
import { shareOut } from '../steps/experiment.ts';
import { FAULTS, findFault, SEEDS_PER_FAULT } from './faults.ts';
import type { Mode } from './host.ts';
import { FIRST_RARE_SEED } from './program.ts';
import { Trial } from './trial.ts';

const SAGAS = { node: 2000, functions: 200 };
const SHORT_SAGAS = { node: 200, functions: 50 };
const RARE_SAGAS = 100;
const DATABASES = 2;

export const sagas: Experiment = {
  name: 'sagas',
  summary: `${SAGAS.node} random sagas in Node and ${SAGAS.functions} as functions: all done, all undone, or a person is asked; --seeds N --from M [--functions]; --faults: each rule, taken out, is missed; --short: ${SHORT_SAGAS.node} and ${SHORT_SAGAS.functions}`,
  run: async (lab) => {
    if ('faults' in lab.options) return await showFaults(lab);
    if ('functions' in lab.options) return await runSagas(lab, 'functions');
    const faults = await runSagas(lab, 'node');
    if ('seeds' in lab.options) return faults;
    const rare = { ...lab, options: { from: String(FIRST_RARE_SEED), seeds: String(RARE_SAGAS) } };
    return [...faults, ...(await runSagas(rare, 'node')), ...(await runSagas(lab, 'functions'))];
  },
};

async function runSagas(
  { pool: admin, options, short, print, progress }: Lab,
  mode: Mode,
): Promise<string[]> {
  const from = Number(options['from'] ?? (mode === 'node' ? 1 : SAGAS.node + 1));
  const count = Number(options['seeds'] ?? (short ? SHORT_SAGAS : SAGAS)[mode]);
  const seeds = Array.from({ length: count }, (_, index) => from + index);
  const startedAt = performance.now();
  const sums: Record<string, number> = {};
  const faults: string[] = [];
  const again = `npm run prove -- sagas${mode === 'node' ? '' : ' --functions'} --seeds 1 --from`;
  await shareOut(
    admin,
    seeds,
    async (seed, pool) => {
      const trial = await new Trial(pool, seed, mode).run();
      for (const [what, sum] of Object.entries(trial.counts)) sums[what] = (sums[what] ?? 0) + sum;
      const [fault] = trial.faults;
      if (fault !== undefined) faults.push(`${fault} (again: ${again} ${seed})`);
      if (fault !== undefined || count === 1)
        print(`  seed ${seed}: ${fault ?? 'holds'}\n${trial.story}\n`);
      const done = seed - from + 1;
      (done % 100 === 0 ? print : progress)(
        `  ${done} of ${count} sagas, ${faults.length} went wrong`,
      );
    },
    DATABASES,
  );
  for (const what of Object.keys(sums).sort())
    print(`  ${String(sums[what]).padStart(8)}  ${what}`);
  print(`  ${mode}: ${count} sagas in ${Math.round((performance.now() - startedAt) / 1000)} s`);
  return faults;
}

async function showFaults({ pool: admin, print }: Lab): Promise<string[]> {
  const missed: string[] = [];
  await shareOut(
    admin,
    FAULTS,
    async (fault, pool) => {
      const found = await findFault(fault, pool);
      if (found === undefined) missed.push(`${fault.name}: not shown by ${SEEDS_PER_FAULT} sagas`);
      else print(`  ${fault.name}: seed ${found.seed}, ${found.text.slice(0, 80)}`);
    },
    DATABASES,
  );
  return missed;
}
