/** Steps against the lease and the time limit, with a fake database and a clock that the test moves. */
import { expect, test, vi } from 'vitest';

import { MemoryJobs } from '../../../functions/testing/memory-jobs.ts';
import { createMemorySteps } from '../../../functions/testing/memory-steps.ts';
import { MemoryUndos } from '../../../functions/testing/memory-undos.ts';
import { World } from '../../../functions/testing/world.ts';
import { TransientError } from '../../../shared/jobs/errors.ts';
import type { StepStore } from '../../../shared/leases/store.ts';
import { scriptedRun } from '../../support/scripted-run.ts';

function store(): StepStore {
  const job = { id: 'job', queue: 'flow', type: 'flow', payload: null };
  const world = new World();
  return createMemorySteps(job, {}, new MemoryJobs(world, []), new MemoryUndos(), (step, save) => ({
    ...save(step),
    lease_remaining_ms: '30000',
  }));
}

/** Runs steps of these lengths in a function that has 100 seconds. */
async function runSteps(seconds: readonly number[]) {
  const run = scriptedRun();
  let begun = 0;
  const ending = run.start(
    async (ctx) => {
      for (const length of seconds) {
        await ctx.step(`step ${begun}`, () => {
          begun += 1;
          return run.time.timer.sleep(length * 1000, ctx.signal);
        });
      }
    },
    { steps: store(), invocationMs: 100_000 },
  );
  await run.time.advance(0);
  await vi.dynamicImportSettled();
  await run.time.advance(100_000);
  return { ...(await ending), begun, heartbeats: run.calls.heartbeat.length };
}

test('steps renew the lease, and none begins after half of the time', async () => {
  expect(await runSteps(Array.from({ length: 20 }, () => 8))).toMatchObject({
    outcome: 'suspended',
    begun: 7,
    heartbeats: 0,
  });
});

test('a step that reaches the time limit has failed, also if others have used some of the time', async () => {
  for (const seconds of [[40, 70], [110]])
    expect(await runSteps(seconds)).toMatchObject({ code: 'run_deadline_exceeded' });
});

test('a worker without a store for steps says so', async () => {
  expect(await scriptedRun().start((ctx) => ctx.step('a', () => 1))).toMatchObject({
    code: 'invalid_step',
  });
});

test('the error of a step is reported, also if a step beside it hangs until the time limit', async () => {
  const run = scriptedRun();
  const ending = run.start(
    (ctx) =>
      Promise.all([
        ctx.step('hangs', () => new Promise(() => undefined)),
        ctx.step('fails', () => Promise.reject(new TransientError('No answer.', { code: 'away' }))),
      ]),
    { steps: store(), invocationMs: 100_000 },
  );
  await run.time.advance(0);
  await vi.dynamicImportSettled();
  await run.time.advance(100_000);
  expect(await ending).toMatchObject({ code: 'away' });
});

test.for(['step', 'job'])(
  'a step that returns early because of the signal of its %s has no result',
  async (whose) => {
    const run = scriptedRun();
    const results: unknown[] = [];
    const ending = run.start(
      async (ctx) => {
        const result = await ctx.step('export', (step) =>
          run.time.timer.sleep(200_000, (whose === 'step' ? step : ctx).signal).catch(() => 'half'),
        );
        results.push(result);
      },
      { steps: store(), invocationMs: 100_000 },
    );
    await run.time.advance(0);
    await vi.dynamicImportSettled();
    await run.time.advance(100_000);
    expect(await ending).toMatchObject({ code: 'run_deadline_exceeded' });
    expect(results).toEqual([]);
  },
);
