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
import { inDatabases, runSeeds, showFaults } from '../runner.ts';
import { FAULTS, findFault } from './faults.ts';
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
    if ('faults' in lab.options)
      return await showFaults(lab, FAULTS, inDatabases(lab.server, DATABASES), findFault);
    if ('functions' in lab.options) return await runSagas(lab, 'functions');
    const faults = await runSagas(lab, 'node');
    if ('seeds' in lab.options) return faults;
    const rare = { ...lab, options: { from: String(FIRST_RARE_SEED), seeds: String(RARE_SAGAS) } };
    return [...faults, ...(await runSagas(rare, 'node')), ...(await runSagas(lab, 'functions'))];
  },
};

function runSagas(lab: Lab, mode: Mode): Promise<string[]> {
  return runSeeds(lab, {
    command: mode === 'node' ? 'sagas' : 'sagas --functions',
    from: mode === 'node' ? 1 : SAGAS.node + 1,
    count: (lab.short ? SHORT_SAGAS : SAGAS)[mode],
    schedule: inDatabases(lab.server, DATABASES),
    run: (seed, pool) => new Trial(pool, seed, mode).run(),
  });
}
