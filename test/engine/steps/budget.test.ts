/** Steps on a platform where the jobs of one function share their subrequests. */
import { setTimeout } from 'node:timers/promises';
import { expect, test, vi } from 'vitest';
import { TransientError } from '../../../functions/package/index.ts';
import { runDue } from '../../../shared/dispatch/run-due.ts';
import { useFlowApp } from '../../support/flow-app.ts';

const { add, run, app } = await useFlowApp();

/** Adds jobs with parallel steps. Returns the idempotency keys of the steps that have run. */
async function addJobs(jobs: number, steps: number): Promise<string[]> {
  const ran: string[] = [];
  const names = Array.from({ length: steps }, (_, at) => `step ${at}`);
  for (let count = 0; count < jobs; count += 1) {
    await add(
      (ctx) =>
        Promise.all(
          names.map((name) =>
            ctx.step(name, (step) => ran.push(step.idempotencyKey), { check: 'person' }),
          ),
        ),
      { maxAttempts: 1 },
    );
  }
  return ran;
}

/** The number of jobs, their steps, and the steps so far after each function. A job that ends uses up one step too. */
const SIZES = [
  [1, 30, [10, 20, 30]],
  [5, 6, [9, 18, 27, 30]],
  [6, 5, [9, 18, 27, 30]],
] as const;
for (const [jobs, steps, totals] of SIZES) {
  const group = jobs === 5 ? {} : { tags: 'slow' };
  test(
    `${jobs} jobs with ${steps} steps each keep to a function's budget of ten, and spend no attempt`,
    group,
    async () => {
      const ran = await addJobs(jobs, steps);
      const config = { ...app.deps().config, jobsPerInvocation: 10 };
      for (const total of totals) {
        await run({ platform: { maxSteps: 10 }, config });
        expect(ran).toHaveLength(total);
      }
      expect(new Set(ran).size).toBe(30);
      expect((await app.database.pool.query('select from leasehold.job_state')).rowCount).toBe(0);
    },
  );
}

test('a job that was prefetched spends no attempt when the steps are used up', async () => {
  // After the first job, the budget would suffice for the other three. But the second one's steps use it up.
  let calls = 0;
  for (let count = 0; count < 4; count += 1)
    await add(async (ctx) => {
      for (const name of calls++ === 0 ? [] : ['one', 'two']) await ctx.step(name, () => 1);
    });
  const config = { ...app.deps().config, jobsPerInvocation: 10 };
  await run({ platform: { maxSteps: 4 }, config });
  const { rows } = await app.database.pool.query(
    'select attempt, releases from leasehold.job_state',
  );
  expect(rows).toEqual([
    { attempt: 0, releases: 1 },
    { attempt: 0, releases: 1 },
  ]);
});

test('jobs without steps use up the budget too, and none is claimed beyond it', async () => {
  for (let count = 0; count < 6; count += 1) await add(async () => 1);
  const config = { ...app.deps().config, jobsPerInvocation: 10 };
  await run({ platform: { maxSteps: 3 }, config });
  const { rows } = await app.database.pool.query('select releases from leasehold.job_state');
  expect(rows).toEqual(Array(3).fill({ releases: null }));
});

test('runDue keeps to the budget too, and says that more is due', async () => {
  for (let count = 0; count < 6; count += 1) await add(async () => 1);
  const result = await runDue(app.deps({ platform: { maxSteps: 3 } }), {});
  expect(result).toMatchObject({ succeeded: 3, failed: 0, other: 0 });
  expect(Number(result.nextRunAt)).toBeLessThan(Date.now() + 5000);
});

test('a backoff that ends during an attempt leaves the budget to its step', async () => {
  const ask = vi.fn<() => Promise<number>>(async () => 1);
  ask.mockRejectedValueOnce(new TransientError('No answer.', { code: 'away' }));
  await add((ctx) => ctx.step('ask', ask, { backoff: '1 min' }));
  await run();
  const { pool } = app.database;
  await pool.query('update leasehold.job_state set run_at = clock_timestamp()');
  const { sql } = app.deps();
  const query = sql.query.bind(sql);
  using _ = vi.spyOn(sql, 'query').mockImplementation(async (text, values) => {
    if (text.includes('leasehold.wait('))
      await pool.query('update leasehold.steps set until = clock_timestamp()');
    return await query(text, values);
  });
  expect(await run({ platform: { maxSteps: 1 } })).toMatchObject({ outcome: 'succeeded' });
});

test('a hand-over for the loser of a race lets the handler finish', { tags: 'slow' }, async () => {
  await add(async (ctx) => {
    await Promise.race(['winner', 'second', 'third'].map((name) => ctx.step(name, () => name)));
    // Work outside of steps, shorter than the idle timeout of 1 s. The attempt must wait for it before it pauses for a loser.
    await setTimeout(300);
  });
  await run({ platform: { maxSteps: 1 } });
  expect(await run({ platform: { maxSteps: 1 } })).toMatchObject({ outcome: 'succeeded' });
});
