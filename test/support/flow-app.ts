import { beforeEach } from 'vitest';
import type { Overrides } from './app.ts';
import { PermanentError, defineJob, unchecked } from '../../functions/package/index.ts';
import type { EnqueueOptions, JobContext } from '../../functions/package/index.ts';
import { webTimer } from '../../shared/lib/web-ports.ts';
import { MIN_IDLE_MS } from '../../shared/steps/late-code.ts';
import { useApp } from './app.ts';
import { advanceAllClocksTo } from './clock.ts';
import { withJobs } from './with-jobs.ts';
import { ManualClock } from './manual-clock.ts';

export type Script = (ctx: JobContext) => unknown;

/** For handlers that await nothing outside of steps. It skips the second for which an attempt waits for their next call. */
export const NO_IDLE: Overrides = {
  timer: {
    ...webTimer,
    sleep: (ms, signal) => webTimer.sleep(ms === MIN_IDLE_MS ? 0 : ms, signal),
  },
};

/** Doubles a number, and dies of a negative one. */
export const double = defineJob({
  type: 'double',
  schema: unchecked<number>(),
  run: ({ payload }) => {
    if (payload < 0) throw new PermanentError('Too small.', { code: 'negative' });
    return payload * 2;
  },
});

/** `useApp` with one job whose handler the test writes. The test starts each attempt. */
export async function useFlowApp() {
  let script: Script;
  const flow = defineJob({ type: 'flow', maxAttempts: 50, run: (_job, ctx) => script(ctx) });
  /** What `onError` got. */
  const errors: unknown[] = [];
  const base = withJobs(await useApp({ jobs: [flow, double] }), (error) => void errors.push(error));
  const { pool, sql } = base.app.database;
  beforeEach(() => void errors.splice(0));
  // With a clock that stands still, jobs are short on any machine.
  const run = async (overrides?: Overrides) =>
    (await base.work('flow', { clock: new ManualClock(Date.now()), ...overrides })).body;
  /** Lets the backoff, sleep or timeout of the job pass, and runs it. */
  const runLater = async (overrides?: Overrides) => {
    await advanceAllClocksTo(
      pool,
      `select run_at from leasehold.job_state where queue = 'flow' and lane between 1 and 4 union all select now()`,
    );
    return await run(overrides);
  };
  return {
    ...base,
    pool,
    sql,
    errors,
    /** Runs the job if it is due. */
    run,
    add: async (handler: Script, options?: EnqueueOptions) => {
      script = handler;
      return (await base.jobs.enqueue(flow, undefined, options)).id;
    },
    runLater,
    /** Runs the job whenever it is due, until it has ended. Returns the outcomes of its attempts. */
    runToEnd: async (most = 20, overrides?: Overrides) => {
      const outcomes: unknown[] = [];
      do outcomes.push((await runLater(overrides))['outcome']);
      while (outcomes.length < most && /retrying|suspended|snoozed/.test(String(outcomes.at(-1))));
      return outcomes;
    },
    resultOf: async (id: string) => (await base.jobs.get(id))?.result,
  };
}
