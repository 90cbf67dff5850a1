/** What producers launch themselves, and which wake-ups a worker leaves behind. */
import { describe, expect, test } from 'vitest';
import { z } from 'zod';

import { afterCommit } from '../../../shared/dispatch/wake-ups.ts';
import { runTask } from '../../../shared/dispatch/tasks.ts';
import { defineJob } from '../../../shared/handlers/define-job.ts';
import { createRegistry } from '../../../shared/handlers/registry.ts';
import { MAX_POKED_WORKERS, MAX_POKES_PER_COMMIT } from '../../../shared/lib/limits.ts';
import type { Overrides } from '../../support/app.ts';
import { useApp } from '../../support/app.ts';
import {
  BATCH_SIZE,
  DISPATCHING_APP,
  MAX_CONCURRENCY,
  withRecordingHost,
} from './support/recording-host.ts';

const host = withRecordingHost(await useApp(DISPATCHING_APP));
const { app, pool, clock, add, poll } = host;

const POKE = { task: 'work', queue: 'a' } as const;
const isDispatchAsked = () => app.wakes.splice(0).some((time) => time <= clock.now());

async function post(queue: string, count: number, overrides?: Overrides): Promise<void> {
  const jobs = Array.from({ length: count }, () => ({ queue, type: 't', payload: 1 }));
  const request = await app.request('POST', '/v1/jobs/batch', { body: { jobs } });
  expect((await app.callApp({ deps: host.deps(overrides) }, request)).status).toBe(201);
  await app.backgroundDone();
}

describe('C.4 a producer', () => {
  test.each([
    ['a', 1, 1, false],
    ['a', MAX_POKES_PER_COMMIT, MAX_POKES_PER_COMMIT, false],
    ['a', MAX_POKES_PER_COMMIT + 1, MAX_POKES_PER_COMMIT, true],
    ['batches', BATCH_SIZE + 1, 2, false],
    ['elsewhere', 1, 0, false],
  ])('of %s with %i jobs pokes %i workers; dispatcher: %s', async (queue, jobs, pokes, asks) => {
    await post(queue, jobs);
    expect(app.launched).toEqual(Array(pokes).fill({ task: 'work', queue }));
    expect(isDispatchAsked()).toBe(asks);
  });

  test('leaves all jobs to the dispatcher if pokes are off', async () => {
    await post('a', 1, { config: { ...host.deps().config, insertPokes: false } });
    expect([app.launched, isDispatchAsked()]).toEqual([[], true]);
  });

  test('asks for the dispatcher if its poke fails', async () => {
    await post('a', 1, { platform: { launch: () => Promise.reject(new Error('throttled')) } });
    expect([app.log.events.includes('worker_start_failed'), isDispatchAsked()]).toEqual([
      true,
      true,
    ]);
  });
});

describe('jobs that are added one by one', () => {
  /** Pokes a worker for a job that runs until `end`. Resolves when it runs, or when the worker has left. */
  async function startJob(end: Promise<void>, overrides?: Overrides) {
    const started = Promise.withResolvers<boolean>();
    const run = () => (started.resolve(true), end);
    const handlers = createRegistry([
      defineJob({ queue: 'a', type: 't', schema: z.unknown(), run }),
    ]);
    await add('a');
    const done = runTask(host.deps({ handlers, ...overrides }), POKE);
    return { done, runs: await Promise.race([started.promise, done.then(() => false)]) };
  }

  test.each([
    [4, 4, true],
    [undefined, 40, false],
  ])('with maxConcurrency %s, %i of 40 run; dispatcher: %s', async (maxConcurrency, most, asks) => {
    const end = Promise.withResolvers<void>();
    const config = { ...host.deps().config, maxConcurrency };
    const jobs = [];
    while (jobs.length < 40) jobs.push(await startJob(end.promise, { config }));
    end.resolve();
    await Promise.all(jobs.map(({ done }) => done));
    expect([jobs.filter(({ runs }) => runs).length, isDispatchAsked()]).toEqual([most, asks]);
  });

  test('leave the last slot to a queue that waits', async () => {
    await add('a', MAX_CONCURRENCY - 1);
    await poll();
    await host.arrive(MAX_CONCURRENCY - 1);
    await add('b', 1, { payload: 'b' });
    await post('a', 1);
    await host.work();
    expect([host.ran, isDispatchAsked()]).toEqual([[], true]);
    await poll();
    await host.work();
    expect(host.ran).toEqual(['b']);
  });

  test('need no dispatcher at 20 a second, also if their workers run in other processes', () => {
    const deps = host.deps();
    for (let job = 0; job < 200; job += 1) {
      afterCommit(deps, { queues: ['a'] });
      clock.jump(50);
    }
    expect([app.launched.length, isDispatchAsked()]).toEqual([200, false]);
  });

  test('count against the pokes of their process for as long as they run in it', async () => {
    const sent = { ...host.deps().sent, pokes: [] };
    const deps = host.deps({ sent });
    const countPokes = (commits: number): number => {
      for (let commit = 0; commit < commits; commit += 1) afterCommit(deps, { queues: ['a'] });
      return app.launched.splice(0).length;
    };
    const end = Promise.withResolvers<void>();
    countPokes(1);
    const { done } = await startJob(end.promise, { sent });
    clock.jump(2000);
    const meanwhile = countPokes(99);
    end.resolve();
    await done;
    expect([meanwhile, countPokes(99)]).toEqual([MAX_POKED_WORKERS - 1, 1]);
  });
});

describe('a poked worker', () => {
  test('claims only after the timer has the end of its lease', async () => {
    await add('a');
    const order: string[] = [];
    const { sql } = host.deps();
    const query: typeof sql.query = (text, values, options) => {
      if (text.includes('leasehold.claim_as_app(')) order.push('claim_as_app');
      return sql.query(text, values, options);
    };
    const wakeAt = async (time: number): Promise<void> => {
      await pool.query('select');
      order.push(`timer in ${time - clock.now()} ms`);
    };
    const overrides = { sql: { query }, timer: clock.timer, invocationMs: 60_000 };
    await runTask(host.deps({ ...overrides, platform: { wakeAt } }), POKE);
    expect(order).toEqual(['timer in 32000 ms', 'claim_as_app']);
  });

  test('sets the timer again if the queue gives it a shorter lease', async () => {
    await host.configure('a', { lease_seconds: 10 });
    await add('a');
    await runTask(host.deps(), POKE);
    expect(app.wakes.at(-1)).toBeLessThanOrEqual(clock.now() + 10_000);
  });

  test('runs its job also if the timer fails', async () => {
    await add('a');
    await runTask(host.deps({ platform: { wakeAt: () => Promise.reject(new Error('no')) } }), POKE);
    expect(host.ran).toHaveLength(1);
  });

  test('costs a plain job three statements, and one poll when its lease would have ended', async () => {
    await poll();
    const statements = await host.countStatements(async () => {
      await post('a', 1);
      await host.work();
      expect(isDispatchAsked()).toBe(false);
      expect(await poll()).toEqual({ launches: {}, inMs: Infinity });
    });
    expect([host.ran.length, statements]).toEqual([1, 4]);
  });

  test('begins a job whose timeout is capped, also after a slow start', async () => {
    const handlers = createRegistry([
      defineJob({
        queue: 'a',
        type: 't',
        schema: z.unknown(),
        timeout: '30 min',
        run: () => host.ran.push(1),
      }),
    ]);
    handlers.capTimeouts({ name: 'its function', maxTimeoutSeconds: 295 }, app.log);
    await add('a');
    await runTask(host.deps({ handlers, invocationMs: 280_000 }), POKE);
    expect(host.ran).toHaveLength(1);
  });

  test('under a limit, wakes the dispatcher at its end only if another job can start, without a further statement', async () => {
    await add('a', 2);
    await runTask(host.deps(), POKE);
    expect(isDispatchAsked()).toBe(true);
    expect(await host.countStatements(() => runTask(host.deps(), POKE))).toBe(2);
    expect(isDispatchAsked()).toBe(false);
  });

  test('S1.16 asks for the dispatcher if it gets no job, and a launched worker does not', async () => {
    await runTask(host.deps(), POKE);
    expect(isDispatchAsked()).toBe(true);
    await runTask(host.deps(), { ...POKE, launch_id: crypto.randomUUID() });
    expect(app.wakes).toEqual([]);
  });

  test('S1.16 asks for the dispatcher if it gets an old job, because its own may be left', async () => {
    await add('a');
    await runTask(host.deps(), POKE);
    expect(isDispatchAsked()).toBe(false);
    await add('a');
    await host.pass(60_000);
    await runTask(host.deps(), POKE);
    expect(isDispatchAsked()).toBe(true);
  });

  test('S1.16 asks for the dispatcher after a batch, because a limit may have held back some of its jobs', async () => {
    await host.configure('batches', { concurrency: 2 });
    await post('batches', 3);
    await host.work();
    expect([host.ran, isDispatchAsked()]).toEqual([[2], true]);
  });

  test('S1.16 sets the timer to a second from now if its claim fails', async () => {
    host.breakRoutine('claim_as_app');
    await runTask(host.deps(), POKE);
    expect(app.log.events).toEqual(['background_task_failed']);
    expect(app.wakes.at(-1)).toBe(clock.now() + 1000);
  });
});

describe('S1.16 the end of a job starts', () => {
  test('the next job of its ordering key', async () => {
    for (const payload of [1, 2]) await add('a', 1, { ordering_key: 'k', payload });
    expect((await poll()).launches).toEqual({ a: 1 });
    await host.work();
    expect(isDispatchAsked()).toBe(true);
    await poll();
    await host.work();
    expect(host.ran).toEqual([1, 2]);
  });

  test.each(['returns', 'fails'])(
    'the job that has replaced it while it ran: it %s',
    async (end) => {
      const replace = (payload: number) =>
        add('a', 1, { dedup_key: 'd', on_duplicate: 'replace', max_attempts: 1, payload });
      await replace(1);
      const run = async (): Promise<void> => {
        await replace(2);
        if (end === 'fails') throw new Error('boom');
      };
      const job = defineJob({ queue: 'a', type: 't', schema: z.number(), run });
      await runTask(host.deps({ handlers: createRegistry([job]) }), POKE);
      await host.app.backgroundDone();
      expect(isDispatchAsked()).toBe(true);
      await poll();
      await host.work();
      expect(host.ran).toEqual([2]);
    },
  );
});
