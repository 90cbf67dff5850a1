/** Steps that end together share a statement. */
import { expect, test, vi } from 'vitest';
import { createWorker } from '../../../shared/dispatch/work.ts';
import { defineJob, unchecked } from '../../../functions/package/index.ts';
import type { JobContext } from '../../../functions/package/index.ts';
import { createRegistry } from '../../../shared/handlers/registry.ts';
import type { Sql, SqlValue } from '../../../shared/lib/ports.ts';
import { addJob } from '../../support/sql/lease-core.ts';
import { useFlowApp } from '../../support/flow-app.ts';

const { app, pool, sql } = await useFlowApp();

/** Runs jobs at once in one worker. Returns the routines that store steps and the outcomes of the jobs, as they come. */
async function start(
  count: number,
  run: (ctx: JobContext, index: number) => unknown,
  maxSteps?: number,
) {
  const job = defineJob({
    type: 'many',
    schema: unchecked<number>(),
    run: ({ payload }, ctx) => run(ctx, payload),
  });
  for (let payload = 0; payload < count; payload += 1)
    await addJob(sql, { queue: 'many', type: 'many', payload });
  const calls: string[] = [];
  const outcomes: string[] = [];
  const counted: Sql = {
    query: (text, ...rest) => {
      calls.push(...(/save_steps?/.exec(text) ?? []));
      return sql.query(text, ...rest);
    },
  };
  const worker = createWorker(
    { ...app.deps({ handlers: createRegistry([job]) }), sql: counted },
    { concurrency: count, maxSteps, onEnd: (_, { outcome }) => outcomes.push(outcome) },
  );
  worker.wake('many');
  return { calls, outcomes, ended: worker.idle() };
}

/** Returns a function for steps, which ends when this many have called it. */
function createBarrier(count: number): () => Promise<void> {
  const { promise, resolve } = Promise.withResolvers<void>();
  let left = count;
  return () => {
    left -= 1;
    if (left === 0) resolve();
    return promise;
  };
}

const inParallel = (ctx: JobContext, count: number, run: () => unknown) =>
  Promise.all(Array.from({ length: count }, (_, at) => ctx.step(`step ${at}`, run)));

test.each([
  [1, 30],
  [10, 1],
  [10, 10],
])('%i jobs with %i steps each that end together need one statement', async (jobs, steps) => {
  const barrier = createBarrier(jobs * steps);
  const { calls, outcomes, ended } = await start(jobs, (ctx) => inParallel(ctx, steps, barrier));
  await ended;
  expect(calls).toEqual(['save_steps']);
  expect(outcomes).toEqual(Array.from({ length: jobs }, () => 'succeeded'));
});

test('an invalid step fails no other job', async () => {
  // The worker checks all that it knows of, so only a changed request can be invalid.
  const query = sql.query.bind(sql);
  const spoil = (value: SqlValue) =>
    typeof value === 'string' ? value.replace('invalid', 'x'.repeat(1000)) : value;
  vi.spyOn(sql, 'query').mockImplementation((text, values, options) =>
    query(text, text.includes('save_step') ? values.map(spoil) : values, options),
  );
  const barrier = createBarrier(3);
  const { outcomes, ended } = await start(3, (ctx, index) =>
    ctx.step(index === 1 ? 'invalid' : 'a', barrier),
  );
  await ended;
  expect(outcomes.toSorted()).toEqual(['dead', 'succeeded', 'succeeded']);
});

test("if subrequests are limited, a locked job's steps wait on one connection, and delay no other", async () => {
  const client = await pool.connect();
  const barrier = createBarrier(40);
  await client.query('begin');
  const { calls, outcomes, ended } = await start(
    2,
    async (ctx, index) => {
      if (index === 0)
        await client.query('select from leasehold.job_state where job_id = $1 for update', [
          ctx.lease.jobId,
        ]);
      await inParallel(ctx, 20, barrier);
    },
    400,
  );
  try {
    await vi.waitUntil(() => outcomes.length > 0, { timeout: 20_000 });
    expect(calls).toEqual(['save_steps', 'save_step']);
  } finally {
    await client.query('commit');
    client.release();
  }
  await ended;
  expect(calls).toEqual(['save_steps', 'save_step', 'save_steps']);
  expect(outcomes).toEqual(['succeeded', 'succeeded']);
});
