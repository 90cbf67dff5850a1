/** Producer and worker are two processes here, and each worker is a new one. */
import { expect, test } from 'vitest';

import { createJobs } from '../../../functions/app/jobs.ts';
import { createDispatchState } from '../../../shared/dispatch/platform.ts';
import { runTask } from '../../../shared/dispatch/tasks.ts';
import { defineJob } from '../../../shared/handlers/define-job.ts';
import { createRegistry } from '../../../shared/handlers/registry.ts';
import type { Sql } from '../../../shared/lib/ports.ts';
import type { Overrides } from '../../support/app.ts';
import { useApp } from '../../support/app.ts';
import { DISPATCHING_APP, withRecordingHost } from './support/recording-host.ts';

const host = withRecordingHost(await useApp(DISPATCHING_APP));
const { app, clock, pool } = host;
/** The times of the database are cut to whole milliseconds. */
const about = (ms: number): unknown => expect.toBeOneOf([ms - 1, ms, ms + 1]);
const job = defineJob({ queue: 'a', type: 't', run: () => undefined });
const producer = (overrides?: Overrides) =>
  createJobs({ deps: async () => host.deps({ timer: clock.timer, ...overrides }) });

async function work(overrides?: Overrides): Promise<void> {
  await app.backgroundDone();
  for (const task of app.launched.splice(0))
    await runTask(
      host.deps({ ...createDispatchState(), invocationMs: 60_000, ...overrides }),
      task,
    );
  await app.backgroundDone();
}

test('at one job a second, 22 jobs share an alarm', { tags: 'slow' }, async () => {
  const start = clock.now();
  for (let second = 0; second < 44; second += 1) {
    await producer().enqueue(job);
    await work();
    await host.pass(1000);
  }
  expect([host.ran.length, app.wakes]).toEqual([44, [start + 32_000, start + 54_000]]);
});

test('a lone job starts after two round trips: the enqueue beside the alarm, and the claim', async () => {
  await host.poll();
  const calls: unknown[] = [];
  const confirmed = Promise.withResolvers<void>();
  const query: Sql['query'] = (text, ...rest) => {
    if (host.ran.length === 0) calls.push(/leasehold\.(\w+)\(/.exec(text)?.[1]);
    return host.deps().sql.query(text, ...rest);
  };
  const wakeAt = (): Promise<void> => {
    calls.push('alarm');
    return confirmed.promise;
  };
  const overrides = { sql: { query }, platform: { wakeAt } };
  await producer(overrides).enqueue(job);
  expect([calls.splice(0), app.launched]).toEqual([['alarm', 'enqueue_batch'], []]);
  confirmed.resolve();
  await work(overrides);
  expect([calls, host.ran.length]).toEqual([['claim_as_app'], 1]);
});

test('a job without an alarm of its own runs again when its lease ends', async () => {
  await producer().enqueue(job);
  await work();
  await host.pass(20_000);
  await producer().enqueue(job);
  await app.backgroundDone();
  await pool.query(`select from leasehold.claim('a', 'dies', gen_random_uuid(), 30)`);
  expect(app.wakes).toEqual([clock.now() + 12_000]);
  await host.pass(12_000);
  expect(await host.poll()).toEqual({ launches: {}, inMs: about(18_000) });
  await host.pass(18_001);
  expect((await host.poll()).launches).toEqual({ a: 1 });
});

test('a job shares no alarm that fires after its own lease', async () => {
  const short = defineJob({ queue: 'a', type: 't', lease: '15 s', run: () => undefined });
  await producer().enqueue(job);
  await work();
  await host.pass(2000);
  const handlers = createRegistry([short]);
  await producer({ handlers }).enqueue(short);
  await work({ handlers });
  expect(app.wakes).toEqual([clock.now() + 30_000, clock.now() + 17_000]);
});

test('nobody relies on an alarm that the timer has not confirmed', async () => {
  await producer({ platform: { wakeAt: () => Promise.reject(new Error('no')) } }).enqueue(job);
  await work();
  expect(app.wakes).toEqual([clock.now() + 32_000]);
});

test('a claim that outlasts its shared alarm sets another', async () => {
  await producer().enqueue(job);
  await app.backgroundDone();
  clock.jump(21_000);
  const query: Sql['query'] = (text, ...rest) => {
    if (text.includes('leasehold.claim_as_app(')) clock.jump(11_000);
    return host.deps().sql.query(text, ...rest);
  };
  await work({ sql: { query } });
  expect(app.wakes).toEqual([clock.now(), about(clock.now() + 30_000)]);
});

test('a job for later sets no watchdog', async () => {
  await producer().enqueue(job, undefined, { delay: '1 h' });
  await work();
  expect(app.wakes).toHaveLength(1);
});

test.each([
  ['a poked job pokes its next worker', 0, undefined, 1],
  ['an old job leaves its slot to the dispatcher', 11_000, undefined, 0],
  ['a launched job leaves its slot to the dispatcher', 0, crypto.randomUUID(), 0],
])('without steps left, %s', async (_, age, launch_id, pokes) => {
  const steps = defineJob({
    queue: 'a',
    type: 't',
    run: async (_job, ctx) => {
      for (const name of ['one', 'two']) await ctx.step(name, () => 1);
    },
  });
  await host.add('a', 1, { payload: null });
  await host.pass(age);
  const deps = host.deps({ handlers: createRegistry([steps]), platform: { maxSteps: 1 } });
  await runTask(deps, { task: 'work', queue: 'a', launch_id });
  expect(app.launched).toHaveLength(pokes);
  expect(app.log.events).toContain('job_suspended');
});
