/**
 * Random handlers of steps and waits, on the real worker and the real SQL, with crashes, lost responses, hand-overs, and a person
 * who retries the job when it is dead.
 *
 * - Every attempt sees the same step results, so no branch changes. A Retry forgets only errors that no call has followed.
 * - If a handler has undone work for an error outside of steps, and has failed of it, no later attempt takes the other branch.
 * - No finished step runs again, a transaction commits once, and a step that ends beside an error is recorded.
 * - A step that keeps failing or hanging runs as often as its attempts say, and the handler gets its last error.
 * - The losers of `ctx.race` are withdrawn, and take no signal.
 * - No job stalls: it rests only for waits and backoffs that are not over. The exception is a crash in code outside of steps.
 * - With odd seeds, each process is a new build of the same code. No job ever waits for code.
 * - The job succeeds, or dies of what its handler has thrown, or of crashes.
 * - Nothing that the handler streams outside of steps is lost, and it appears once. If parallel
 *   branches also read outside of steps, it may repeat (docs/internals/steps.md), which we count.
 *
 * `steps/program.ts` draws the handlers, `steps/handler.ts` runs them, and `steps/trial.ts` is all around them. A seed fixes these,
 * apart from the jitter of a backoff and the races for a lock.
 */
import type { Experiment } from '../experiment.ts';
import { inDatabases, runSeeds, showFaults } from '../runner.ts';
import { FAULTS, findFault } from './faults.ts';
import { Trial } from './trial.ts';

const PROGRAMS = 5000;
const SHORT_PROGRAMS = 500;
const DATABASES = 4;

export const steps: Experiment = {
  name: 'steps',
  summary: `${PROGRAMS} random handlers with errors, crashes and Retry: same branches, no step twice, no stall; --seeds N --from M; --faults: each rule, taken out, is missed; --short: ${SHORT_PROGRAMS}`,
  run: (lab) => {
    const schedule = inDatabases(lab.server, DATABASES);
    if ('faults' in lab.options) return showFaults(lab, FAULTS, schedule, findFault);
    return runSeeds(lab, {
      command: 'steps',
      count: lab.short ? SHORT_PROGRAMS : PROGRAMS,
      schedule,
      run: async (seed, pool) => {
        const trial = new Trial(pool, seed);
        await trial.run();
        const { faults, counts, lines } = trial.witness;
        return { faults, counts, story: lines.join('\n') };
      },
    });
  },
};
