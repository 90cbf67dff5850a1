/** How many workers the dispatcher launches, for which queues, and when it polls again. */
import { describe, expect, onTestFinished, test } from 'vitest';

import { callValue } from '../../../shared/database/call-sql.ts';
import { dispatch, tick, wake } from '../../../shared/dispatch/dispatcher.ts';
import { MANY_WORKERS } from '../../../shared/dispatch/launches.ts';
import type { JobPage } from '../../../shared/jobs/schemas.ts';
import { DEFAULT_MAX_CONCURRENCY, MAX_RETRY_MS, MIN_POLL_MS } from '../../../shared/lib/limits.ts';
import type { Metrics } from '../../../shared/metrics/metrics.ts';
import { useApp } from '../../support/app.ts';
import { claimJob } from '../../support/sql/lease-core.ts';
import { advanceClock, advanceClockTo } from '../../support/clock.ts';
import { waitForStableLog } from '../../support/stable-log.ts';
import {
  BATCH_SIZE,
  DISPATCHING_APP,
  MAX_CONCURRENCY,
  withRecordingHost,
} from './support/recording-host.ts';

const host = withRecordingHost(await useApp(DISPATCHING_APP));
const { app, pool, add, configure, poll } = host;

const HOUR_MS = 3_600_000;
const launched = async () => (await poll()).launches;
/** The database's clock creeps while the test runs. */
const almost = (ms: number): unknown =>
  expect.toSatisfy((value: number) => value > ms - 1000 && value <= ms + 1);
const expireLeases = () =>
  advanceClockTo(pool, 'select run_at from leasehold.job_state where lane = 0');
const count = async (condition: string) =>
  (await pool.query(`select from leasehold.job_state where ${condition}`)).rowCount;

describe('the dispatcher launches the difference', () => {
  test('one worker per due job, and none for a job whose worker is on its way', async () => {
    await add('a', 2);
    expect(await poll()).toEqual({ launches: { a: 2 }, inMs: MIN_POLL_MS });
    expect(await launched()).toEqual({});
    await add('a');
    expect(await launched()).toEqual({ a: 1 });
  });

  test('up to maxConcurrency, counting workers that run and workers on their way, in all queues', async () => {
    await add('b', 2);
    await poll();
    await host.arrive(2);
    await add('a', 20);
    expect(await launched()).toEqual({ a: MAX_CONCURRENCY - 2 });
    await host.arrive(3);
    expect(await launched()).toEqual({});
    await host.finish(3);
    expect(await launched()).toEqual({ a: 3 });
  });

  test.for([
    [MANY_WORKERS, MANY_WORKERS, true],
    [MANY_WORKERS + 1, MANY_WORKERS, undefined],
    [MANY_WORKERS - 1, MANY_WORKERS, undefined],
  ] as const)('with %i slots and %i jobs, is_crowded is %s', async ([maxConcurrency, jobs, is]) => {
    await add('a', jobs);
    const deps = host.deps();
    await dispatch({ ...deps, config: { ...deps.config, maxConcurrency } });
    const flags = app.launched.map((task) => task.task === 'work' && task.is_crowded);
    expect(new Set(flags)).toEqual(new Set([is]));
  });

  test('runBatch needs one launch per batch, and a batch takes one slot', async () => {
    await add('batches', 2 * BATCH_SIZE + 1);
    expect(await launched()).toEqual({ batches: 3 });
    await host.work();
    expect(host.ran).toEqual([BATCH_SIZE, BATCH_SIZE, 1]);
    await add('batches', 100);
    await pool.query(
      `select from leasehold.claim_as_app('batches', 'w', gen_random_uuid(), p_limit => 10, p_worker_id => gen_random_uuid())`,
    );
    expect(await launched()).toEqual({ batches: MAX_CONCURRENCY - 1 });
  });

  test(
    'S1.16 it runs every job when all other wake-ups are lost, also with two dispatchers at once',
    { tags: 'slow' },
    async () => {
      for (const queue of ['a', 'b', 'c']) await add(queue, 5);
      for (let round = 0; round < 3; round += 1) {
        await Promise.all([poll(), poll()]);
        await host.work();
      }
      expect([host.ran.length, await count('true')]).toEqual([15, 0]);
    },
  );
});

describe('S1.15 no queue starves', () => {
  test('slots are shared by weight, and a share that is not needed goes to the others', async () => {
    await configure('b', { weight: 4 });
    for (const queue of ['a', 'b']) await add(queue, 20);
    await add('c');
    expect(await launched()).toEqual({ a: 1, b: 4, c: 1 });
  });

  test('beside a backlog that has all slots, another queue gets the next free one', async () => {
    await configure('a', { weight: 100 });
    await add('a', 100);
    await poll();
    await host.arrive(MAX_CONCURRENCY);
    await add('b');
    await host.finish(1);
    expect(await launched()).toEqual({ b: 1 });
  });

  test.each([1, 10, DEFAULT_MAX_CONCURRENCY])(
    'while the workers of producers exceed the default of maxConcurrency by %i, a queue without a worker gets one',
    async (excess) => {
      await add('a', DEFAULT_MAX_CONCURRENCY + excess + 1);
      for (let poke = 0; poke < DEFAULT_MAX_CONCURRENCY + excess; poke += 1)
        await pool.query(`select from leasehold.claim('a', 'poked', gen_random_uuid())`);
      await add('b', 3);
      // Claims would reject a worker beyond a limit that the app has set.
      expect(await launched()).toEqual({});
      const config = { ...host.deps().config, maxConcurrency: undefined };
      expect((await poll({ config })).launches).toEqual({ b: 1 });
      expect((await poll({ config })).launches).toEqual({});
    },
  );

  test('with fewer slots than queues, a weighted lot decides', { tags: 'slow' }, async () => {
    await configure('b', { weight: 3 });
    for (const queue of ['a', 'b']) await add(queue);
    const config = { ...host.deps().config, maxConcurrency: 1 };
    let seed = 1;
    const random = { next: () => (seed = (seed * 48_271) % 2_147_483_647) / 2_147_483_647 };
    let wins = 0;
    for (let round = 0; round < 60; round += 1) {
      wins += (await poll({ config, random })).launches['b'] ?? 0;
      await pool.query('delete from leasehold.launches');
    }
    expect(wins).toBeGreaterThan(38);
    expect(wins).toBeLessThan(53);
  });
});

describe('the limits of a queue', () => {
  test('no launch beyond its concurrency, and no poll until a lease ends', async () => {
    await configure('a', { concurrency: 2 });
    await add('a', 5);
    expect(await launched()).toEqual({ a: 2 });
    await host.arrive(1);
    expect(await launched()).toEqual({});
    await host.arrive(1);
    await poll();
    host.clock.jump(HOUR_MS);
    expect(await poll()).toEqual({ launches: {}, inMs: almost(600_000) });
    expect((await poll({ platform: { maxWakingWorkers: 1 } })).inMs).toBeLessThanOrEqual(1000);
    await host.finish(1);
    expect(await launched()).toEqual({ a: 1 });
  });

  test('no launch and no poll while it is paused', async () => {
    await add('a');
    await callValue(host.sql, 'set_queue_paused', { queue: 'a', paused: true, actor: 'test' });
    expect(await poll()).toEqual({ launches: {}, inMs: Infinity });
  });
});

describe('while nothing is due, a poll is one statement and sets the timer', () => {
  test('not at all in an idle database, or for jobs of other deployments', async () => {
    await add('elsewhere');
    expect(await poll()).toEqual({ launches: {}, inMs: Infinity });
    expect(await host.countStatements(poll)).toBe(1);
  });

  test('to the time of the next job', async () => {
    await add('a', 1, { delay_ms: 500_000 });
    await add('b', 1, { delay_ms: 300_000 });
    expect(await poll()).toEqual({ launches: {}, inMs: almost(300_000) });
  });

  test('to the end of the lease of a worker that it has launched', async () => {
    await add('a');
    await poll();
    await host.arrive(1);
    expect(await poll()).toEqual({ launches: {}, inMs: almost(600_000) });
    await expireLeases();
    expect(await launched()).toEqual({ a: 1 });
  });
});

describe('queues whose jobs no handler here runs', () => {
  test.each(['elsewhere', 'a'])(
    'a pulled queue gets no launch, but its expired leases are reaped: %s',
    async (queue) => {
      await configure(queue, { delivery: 'pull' });
      await add(queue, 2);
      await claimJob(host.sql, queue);
      await expireLeases();
      expect(await launched()).toEqual({});
      expect(await count('lane = 0')).toBe(0);
      expect((await poll()).inMs).toBe(Infinity);
    },
  );

  test(
    'one poll reaps a bounded number of queues, and the next one continues',
    { tags: 'slow' },
    async () => {
      for (let at = 0; at < 21; at += 1) {
        await add(`crashed-${at}`);
        await claimJob(host.sql, `crashed-${at}`);
      }
      await expireLeases();
      expect((await poll()).inMs).toBe(MIN_POLL_MS);
      expect(await count('lane = 0')).toBe(1);
      await poll();
      expect(await count('lane = 0')).toBe(0);
    },
  );

  test(
    'leasehold.known_queues: the due jobs of a deleted queue are measured, and then made dead',
    { tags: 'slow' },
    async () => {
      await add('deleted', 3);
      await pool.query('delete from leasehold.queues');
      const measure = async () =>
        (await callValue<'metrics', Metrics>(host.sql, 'metrics', {})).queues;
      expect(await measure()).toMatchObject([{ name: 'deleted', due: 3, dead: 0 }]);
      expect(await launched()).toEqual({});
      expect(await measure()).toMatchObject([{ name: 'deleted', due: 0, dead: 3 }]);
      expect(
        (
          await callValue<'list_dead_jobs', JobPage>(host.sql, 'list_dead_jobs', {
            queue: 'deleted',
            limit: 10,
            after: null,
          })
        ).jobs,
      ).toMatchObject(Array(3).fill({ dead: { reason: 'queue_deleted' } }));
    },
  );
});

describe('a failure stops nothing else, and the dispatcher does not spin', () => {
  const launch = () => Promise.reject(new Error('throttled'));

  test.each(['launch', 'add_launches'])('if %s fails, schedules still fire', async (part) => {
    await add('a');
    await host.addDueSchedule('yearly');
    host.breakRoutine(part);
    expect((await poll({ platform: { launch } })).inMs).toBe(MIN_POLL_MS);
    expect(app.log.events).toContain('worker_start_failed');
    expect(await count('true')).toBe(2);
  });

  test('a launch that failed is not repeated with each poll', async () => {
    await add('a');
    await poll({ platform: { launch } });
    expect(await launched()).toEqual({});
  });

  test('launches that get no job become single probes, ever further apart', async () => {
    await add('a', 3);
    await waitForStableLog(host.sql);
    const locker = await pool.connect();
    onTestFinished(() => locker.release(true));
    await locker.query('begin; select from leasehold.job_state for update');
    expect(await launched()).toEqual({ a: 3 });
    await host.work();
    await host.pass(10_000);
    for (const inMs of [20_000, MAX_RETRY_MS, MAX_RETRY_MS]) {
      expect(await launched()).toEqual({ a: 1 });
      await host.work();
      expect(await poll()).toEqual({ launches: {}, inMs });
      await host.pass(inMs);
    }
    expect(app.log.events).toContain('launches_stalled');
  });

  test('a failed tick is repeated after growing pauses, which other wake-ups do not lengthen', async () => {
    host.breakRoutine('due_queues');
    for (const pauseMs of [2000, 4000, 8000, 16_000, 32_000, MAX_RETRY_MS, MAX_RETRY_MS]) {
      for (const run of [tick, wake])
        await expect(run(host.deps())).rejects.toMatchObject({ code: 'database_error' });
      expect(app.wakes.splice(0).map((time) => time - host.clock.now())).toEqual([
        pauseMs,
        pauseMs,
      ]);
      await host.pass(pauseMs);
    }
    app.http.endpoint.faults.clear();
    await wake(host.deps());
    expect(app.wakes).toEqual([]);
  });

  test('on a coarse timer, a tick that hangs sets its retry before the host ends it', async () => {
    const sql = { query: () => new Promise<never>(() => undefined) };
    void tick(
      host.deps({
        sql,
        timer: host.clock.timer,
        platform: {
          wakeTimer: { kind: 'coarse', leaderWaitMs: 10_000 },
          waitUntil: () => undefined,
        },
      }),
    );
    await host.clock.advance(6000);
    expect(app.wakes.map((time) => time - host.clock.now())).toEqual([
      expect.toSatisfy((ms: number) => ms > 10_000 && ms <= MAX_RETRY_MS),
    ]);
  });

  test('if the timer fails, it has launched, and throws so that the host repeats it', async () => {
    await add('a');
    await expect(poll({ platform: { wakeAt: launch } })).rejects.toThrow('throttled');
    expect(app.launched).toHaveLength(1);
  });

  test.each(['queues_to_free', 'wake_parents', 'continue_cancel', 'expire_jobs'])(
    'if %s fails, jobs start',
    async (routine) => {
      await add('a');
      await pool.query(`update leasehold.queues set free_keys_after = ''`);
      host.breakRoutine(routine);
      expect(await launched()).toEqual({ a: 1 });
      expect(app.log.text).toContain(routine);
    },
  );

  test.each(['has_deferred_work', 'log_end', 'due_schedules', 'fire_schedule'])(
    'if %s fails, jobs start, and it is tried again within a minute',
    async (routine) => {
      await add('a');
      if (routine.includes('schedule')) await host.addDueSchedule('yearly');
      host.breakRoutine(routine);
      expect(await launched()).toEqual({ a: 1 });
      expect(app.log.text).toContain('42501');
      await host.work();
      expect(await pauseAfter(HOUR_MS)).toBe(MAX_RETRY_MS);
    },
  );

  test('a broken schedule waits for its next attempt, and the others fire', async () => {
    await host.addDueSchedule('broken');
    await pool.query(`update leasehold.schedules set time_zone = 'Mars/Base'`);
    await host.addDueSchedule('fine');
    await poll();
    expect(await launched()).toEqual({ a: 1 });
    await host.work();
    expect(await poll()).toEqual({ launches: {}, inMs: almost(60_000) });
  });

  test('the job of a schedule starts at once, however long another maintenance task has been failing', async () => {
    await add('elsewhere');
    await claimJob(host.sql, 'elsewhere');
    await expireLeases();
    await host.addDueSchedule('yearly', '1 day');
    host.breakRoutine('reap');
    expect(await pauseAfter(HOUR_MS)).toBe(MAX_RETRY_MS);
    await advanceClock(pool, '1 day');
    expect((await poll()).inMs).toBe(MIN_POLL_MS);
  });

  test('a job that cannot be claimed is named in the log, and the others run', async () => {
    await add('a');
    await pool.query('update leasehold.job_state set attempt = 2147483647');
    await add('a');
    await poll();
    await host.work();
    await tick(host.deps());
    await app.backgroundDone();
    expect(host.ran).toHaveLength(1);
    expect(app.log.lines.find(({ event }) => event === 'job_quarantined')).toMatchObject({
      fields: { queue: 'a', sql_state: '22003', failures: 1 },
    });
  });

  test('it launches nothing when the schema is too new for its code', async () => {
    await add('a');
    await pool.query('update leasehold.migrations set oldest_code = 99');
    const failure = await poll({ schema: { verified: false } }).catch((error: unknown) => error);
    expect([failure, app.launched]).toMatchObject([{ code: 'schema_mismatch' }, []]);
  });
});

/** The pause that the dispatcher asks for when nothing has happened for this long. */
async function pauseAfter(quietMs: number): Promise<number> {
  await waitForStableLog(host.sql);
  await poll();
  host.clock.jump(quietMs);
  return (await poll()).inMs;
}
