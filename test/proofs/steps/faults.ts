/**
 * Each rule of steps, taken out of the real code, to show that the fuzzer notices: `npm run prove -- steps --faults`.
 * A fault replaces a piece of text in a routine or a module. `test/repo/mutations.test.ts` checks that each piece still exists.
 */
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { Worker } from 'node:worker_threads';
import type pg from 'pg';

import { readRoutines } from '../../../functions/platforms/node/migrations/routines.ts';
import { listSeeds, type Finding } from '../runner.ts';

export type Fault = ({ readonly routine: string } | { readonly file: string }) & {
  readonly name: string;
  readonly from: string;
  readonly to: string;
  /** How the fuzzer's complaint begins. */
  readonly shows: string;
  /** A seed that has shown it. The search begins there. */
  readonly seed: number;
};

/** What `hunt.ts` gets. It answers with a `Finding` if a program shows the fault. */
export interface Hunt {
  readonly fault: Fault;
  readonly connectionString: string;
  readonly seeds: readonly number[];
}

const SEEDS_PER_FAULT = 500;

export const FAULTS: readonly Fault[] = [
  {
    name: 'the last error of a step ends the job, and is not thrown',
    routine: 'report_failure',
    from: `and isfinite(t.until) and p_class <> 'permanent'`,
    to: `and isfinite(t.until) and t.count < r.max_attempts - 1`,
    shows: 'unplanned death',
    seed: 37,
  },
  {
    name: 'no error of a step is its last',
    routine: 'count_step_error',
    from: 'if t.stop_reason is null then',
    to: `if v_class <> 'permanent' then`,
    shows: 'too many runs',
    seed: 4,
  },
  {
    name: 'Retry forgets errors that the handler has built on',
    routine: 'steps_to_run_again',
    from: 'not t.is_built_on',
    to: 'true',
    shows: 'ran again',
    seed: 5,
  },
  {
    name: 'Retry keeps errors that nothing has followed',
    file: 'shared/steps/trail.ts',
    from: 'this.#newErrors.push(name)',
    to: 'this.handledErrors.push(name)',
    shows: 'Retry refused',
    seed: 4,
  },
  {
    name: 'a replay may leave its branch',
    file: 'shared/steps/branch-guard.ts',
    from: 'return this.#guarded.size > 0;',
    to: 'return false;',
    shows: 'another branch',
    seed: 8,
  },
  {
    name: 'a job that leaves its branch after an error outside of steps waits for other code',
    routine: 'load_steps',
    from: 'when s.keeps_branch then',
    to: 'when false then',
    shows: 'stopped',
    seed: 8,
  },
  {
    name: 'nobody watches the handler after a suspension',
    file: 'shared/steps/late-code.ts',
    from: 'store.lateCode?.keepAlive(watching);',
    to: '',
    shows: 'stall',
    seed: 24,
  },
  {
    name: 'the losers of a race go on',
    file: 'shared/steps/scheduler.ts',
    from: 'for (const branch of losers) branch.hasLost = true;',
    to: 'losers = [];',
    shows: 'not withdrawn',
    seed: 8,
  },
  {
    name: 'the questions and children of losers are not cancelled',
    routine: 'end_race',
    from: 'if r.is_linked then',
    to: 'if false then',
    shows: 'not withdrawn',
    seed: 8,
  },
  {
    name: 'a wait takes a signal while the worker lacks a step result',
    routine: 'wait',
    from: 'leasehold.next_position(p_job_id) > p_known + 1',
    to: 'false',
    shows: 'lost signal',
    seed: 158,
  },
  {
    name: 'the time limit is no error of the step',
    file: 'shared/steps/step-function.ts',
    from: `return reason.why === 'run_deadline_exceeded';`,
    to: 'return false;',
    shows: 'unplanned death',
    seed: 37,
  },
  {
    name: 'a step that returns after its signal counts as finished',
    file: 'shared/steps/step-function.ts',
    from: 'mayBeCutShort ?',
    to: 'false ?',
    shows: 'half done',
    seed: 5,
  },
  {
    name: 'steps that run beside an error are not recorded',
    file: 'shared/steps/next-action.ts',
    from: `if (phase === 'draining') return running > 0 ? 'await_change' : 'end';`,
    to: `if (phase === 'draining') return 'end';`,
    shows: 'not recorded',
    seed: 87,
  },
];

/** The text that a fault changes. */
function readSource(fault: Fault): string {
  if ('routine' in fault) return new Map(readRoutines()).get(fault.routine) ?? '';
  return readFileSync(new URL(`../../../${fault.file}`, import.meta.url), 'utf8');
}

/** Runs programs with the fault until one shows it. The database is as before afterwards. */
export async function findFault(fault: Fault, pool: pg.Pool): Promise<Finding | undefined> {
  const source = readSource(fault);
  const hunt: Hunt = {
    fault,
    connectionString: String(pool.options.connectionString),
    seeds: listSeeds(fault.seed, SEEDS_PER_FAULT),
  };
  if ('routine' in fault) await pool.query(source.replace(fault.from, () => fault.to));
  const worker = new Worker(new URL('hunt.ts', import.meta.url), { workerData: hunt });
  try {
    return ((await once(worker, 'message')) as [Finding | undefined])[0];
  } finally {
    await worker.terminate();
    if ('routine' in fault) await pool.query(source);
  }
}
