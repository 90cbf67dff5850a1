/** Jobs in a server process, with the pool of its app. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { once } from 'node:events';
import { createServer } from 'node:net';
import type { AddressInfo } from 'node:net';
import { hostname } from 'node:os';
import { inspect } from 'node:util';
import pg from 'pg';
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { z } from 'zod';

import { leasehold } from '../../../functions/package/node.ts';
import type { NodeJobs, Running, StartOptions } from '../../../functions/package/node.ts';
import { ROOT } from '../../../infra/dev/state-folder.ts';
import { defineJob } from '../../../shared/handlers/define-job.ts';
import { PermanentError } from '../../../shared/jobs/errors.ts';
import { webClock, webTimer } from '../../../shared/lib/web-ports.ts';
import { useRealDate } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { startProgram } from '../../support/program.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const OFTEN = '50 ms';

useRealDate();
const db = await useDatabase({ clock: 'running' });

/** What the next jobs do, by their payload. */
let work: Map<string, () => unknown>;
/** Payloads of the jobs that have started. */
let started: string[];
let running: Running[];
beforeEach(() => {
  work = new Map();
  started = [];
  running = [];
});
afterEach(async () => {
  vi.useRealTimers();
  vi.unstubAllEnvs();
  await Promise.all(running.map((one) => one.stop()));
});

const run = ({ payload }: { readonly payload: string }): unknown => {
  started.push(payload);
  return work.get(payload)?.();
};
const sendMail = defineJob({ type: 'mail.send', schema: z.string(), run });
const makeReport = defineJob({ type: 'report.make', schema: z.string(), run });

/** One process of the app. */
function newProcess(): NodeJobs {
  return leasehold({ jobs: [sendMail, makeReport], database: db.pool, logger: new RecordingLog() });
}

async function startProcess(options: StartOptions = {}): Promise<NodeJobs> {
  const jobs = newProcess();
  running.push(await jobs.start(options));
  return jobs;
}

/** Makes the jobs with this payload wait until `end` is called. */
function holdBack(payload: string): { readonly end: () => void } {
  const { promise, resolve } = Promise.withResolvers<void>();
  work.set(payload, () => promise);
  return { end: resolve };
}

const WITHIN = { timeout: 10_000 };

async function untilStarted(...payloads: string[]): Promise<void> {
  await expect.poll(() => started.toSorted(), WITHIN).toEqual(payloads.toSorted());
}

/** Waits until a job is not waiting or running any more, and returns its state. */
async function endOf(jobs: NodeJobs, id: string): Promise<string | undefined> {
  const state = async (): Promise<string | undefined> => (await jobs.get(id))?.state;
  await expect.poll(state, WITHIN).not.toMatch(/scheduled|queued|waiting|retrying|running/);
  return await state();
}

test('the first calls share one pool and one set of settings, also when they come together', async () => {
  const environment = vi.fn<() => string>(() => 'production'); // read once for each set
  const options = { jobs: [sendMail], database: db.pool };
  const jobs = leasehold(Object.defineProperty(options, 'environment', { get: environment }));
  await Promise.all(['a', 'b', 'c'].map((payload) => jobs.enqueue(sendMail, payload)));
  expect(environment).toHaveBeenCalledTimes(1);
});

describe('a process that runs jobs', () => {
  test('starts its own jobs at once, and delayed ones at their time', async () => {
    const jobs = await startProcess({ pollInterval: false });
    const now = await jobs.enqueue(sendMail, 'now');
    const later = await jobs.enqueue(sendMail, 'later', { delay: '1 s' });
    expect(await endOf(jobs, now.id)).toBe('succeeded');
    expect(started).toEqual(['now']);
    expect(await endOf(jobs, later.id)).toBe('succeeded');
    expect(started).toEqual(['now', 'later']);
  });

  test('finds the jobs of processes that only add them', async () => {
    await startProcess({ pollInterval: OFTEN });
    const other = newProcess();
    const { id } = await other.enqueue(sendMail, 'from another process');
    expect(await endOf(other, id)).toBe('succeeded');
  });

  test('continues to poll while the jobs that it found take long', async () => {
    await startProcess({ pollInterval: OFTEN });
    const other = newProcess();
    const payloads = ['a', 'b', 'c', 'd'];
    const held = payloads.map(holdBack);
    for (const [at, payload] of payloads.entries()) {
      await other.enqueue(sendMail, payload);
      await untilStarted(...payloads.slice(0, at + 1));
    }
    expect(started).toEqual(payloads);
    for (const { end } of held) end();
  });

  test('runs at most `concurrency` jobs at a time, and then the others', async () => {
    const jobs = await startProcess({ concurrency: 2, pollInterval: false });
    const held = ['a', 'b'].map(holdBack);
    await jobs.enqueue([sendMail.job('a')]);
    await jobs.enqueue([makeReport.job('b')]);
    await untilStarted('a', 'b');
    const { id } = await jobs.enqueue(sendMail, 'c');
    await jobs.wake();
    expect(await jobs.get(id)).toMatchObject({ state: 'queued' });
    for (const { end } of held) end();
    expect(await endOf(jobs, id)).toBe('succeeded');
  });

  test('gives a job all the time of its `timeout`, also more than the usual 15 minutes', async () => {
    const syncStock = defineJob({
      type: 'stock.sync',
      timeout: '2 hours',
      run: (_job, { timeLeftMs }) => timeLeftMs(),
    });
    const log = new RecordingLog();
    const jobs = leasehold({ jobs: [syncStock], database: db.pool, logger: log });
    running.push(await jobs.start());
    const { id } = await jobs.enqueue(syncStock);
    await endOf(jobs, id);
    expect((await jobs.get(id))?.result).toBeGreaterThan(7_000_000);
  });

  test('tells what has become of a job', async () => {
    const jobs = await startProcess({ pollInterval: false });
    work.set('ada', () => ({ sent: true }));
    work.set('eve', () => {
      throw new PermanentError('Eve has moved.', { code: 'no_such_address' });
    });
    const sent = await jobs.enqueue(sendMail, 'ada');
    const failed = await jobs.enqueue(sendMail, 'eve');
    expect(await endOf(jobs, sent.id)).toBe('succeeded');
    const known = {
      type: 'mail.send',
      queue: 'mail.send',
      attempts: 1,
      tags: [],
      headers: {},
      stepResults: {},
      omittedSteps: [],
      undos: [],
    };
    const createdAt = expect.any(Date) as Date;
    expect(await jobs.get(sent.id)).toEqual({
      ...known,
      id: sent.id,
      payload: 'ada',
      createdAt,
      runAt: sent.runAt,
      state: 'succeeded',
      result: { sent: true },
      error: undefined,
      finishedAt: expect.any(Date) as Date,
    });
    await expect
      .poll(async () => await jobs.get(failed.id))
      .toEqual({
        ...known,
        id: failed.id,
        payload: 'eve',
        settled: false,
        createdAt,
        runAt: failed.runAt,
        state: 'dead',
        result: undefined,
        error: { code: 'no_such_address', message: 'Eve has moved.' },
        finishedAt: undefined,
      });
    expect(await jobs.get('01980000-0000-7000-8000-000000000000')).toBeUndefined();
  });

  test('has one worker, however often it is started', async () => {
    const jobs = newProcess();
    running.push(...(await Promise.all([jobs.start(), jobs.start()])), await jobs.start());
    expect(new Set(running).size).toBe(1);
  });

  test('can be stopped after a stop with a wrong timeout', async () => {
    const worker = await newProcess().start();
    await expect(worker.stop({ timeout: 5000 as never })).rejects.toThrow(/5000/);
    await expect(worker.stop()).resolves.toBeUndefined();
  });

  test('starts within five seconds if its database never responds', async () => {
    const silent = createServer(() => vi.advanceTimersByTime(5000)).listen(0, '127.0.0.1');
    await once(silent, 'listening');
    const database = new pg.Pool({
      host: '127.0.0.1',
      port: (silent.address() as AddressInfo).port,
    });
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
    const starting = leasehold({ jobs: [sendMail], database, logger: new RecordingLog() }).start();
    await expect(starting).resolves.toHaveProperty('stop');
    silent.close();
  });

  test.each([0, Number.NaN, 1.5])('rejects %d as a number of slots', async (count) => {
    await expect(newProcess().start({ concurrency: count })).rejects.toThrow(
      /concurrency.*integer/,
    );
    expect(() => leasehold({ jobs: [sendMail], database: db.pool, maxConcurrency: count })).toThrow(
      /maxConcurrency.*integer/,
    );
  });

  test('gives no second slot to POST /v1/work, nor that of a handler that ignores its signal', async () => {
    const deaf = defineJob({
      type: 'deaf',
      schema: z.string(),
      timeout: '1 s',
      maxAttempts: 1,
      run,
    });
    const access = () => ({ name: 'ada', scopes: 'everything' }) as const;
    const log = new RecordingLog();
    const jobs = leasehold({ jobs: [deaf, sendMail], database: db.pool, logger: log, access });
    running.push(await jobs.start({ concurrency: 1 }));
    const held = holdBack('deaf');
    const first = await jobs.enqueue(deaf, 'deaf');
    await untilStarted('deaf');
    const second = await jobs.enqueue(sendMail, 'next');
    expect(await endOf(jobs, first.id)).toBe('dead');
    const response = await jobs.fetch(
      new Request('http://localhost/leasehold/v1/work', {
        method: 'POST',
        headers: { 'content-type': 'application/json', 'sec-fetch-site': 'same-origin' },
        body: JSON.stringify({ queue: sendMail.queue }),
      }),
    );
    expect(await response.json()).toMatchObject({ outcome: 'woken' });
    expect(await jobs.get(second.id)).toMatchObject({ state: 'queued' });
    held.end();
    expect(await endOf(jobs, second.id)).toBe('succeeded');
  });

  test('passes nothing on to handlers from the request that started it', async () => {
    const tenants = new AsyncLocalStorage<string>();
    work.set('now', () => tenants.getStore() ?? 'nobody');
    const jobs = await tenants.run('ada', () => startProcess());
    const { id } = await tenants.run('bob', () => jobs.enqueue(sendMail, 'now'));
    await endOf(jobs, id);
    expect((await jobs.get(id))?.result).toBe('nobody');
  });

  test('polls fast after work, and slows down to pollInterval', async () => {
    const timers = vi.spyOn(webTimer, 'after');
    const now = vi.spyOn(webClock, 'now');
    /** The pause that the process asks for after its next poll. */
    const nextPause = async (): Promise<number> => {
      const isPause = ([ms]: [number, unknown]): boolean => ms > 50 && ms <= 700;
      timers.mockClear();
      await expect.poll(() => timers.mock.calls.filter(isPause).length, WITHIN).toBeGreaterThan(1);
      return timers.mock.calls.findLast(isPause)?.[0] ?? 0;
    };
    // The clock of this process stands still, unless the test moves it.
    const startedAt = Date.now();
    now.mockReturnValue(startedAt);
    await startProcess({ pollInterval: '700 ms' });
    expect(await nextPause()).toBe(100);
    now.mockReturnValue(startedAt + 3000);
    await expect.poll(nextPause, WITHIN).toBe(300);
    now.mockReturnValue(startedAt + 30_000);
    await expect.poll(nextPause, WITHIN).toBe(700);
    await newProcess().enqueue(sendMail, 'work');
    await expect.poll(nextPause, WITHIN).toBe(100);
  });

  test.each([
    [{ version: 'v2\n' }, 'v2'],
    [{}, '3f9c2ab'],
  ])('is named after its host, its process and its version: %o', async (options, version) => {
    vi.stubEnv('RENDER_GIT_COMMIT', '3f9c2ab'.padEnd(40, '0'));
    const whoAmI = defineJob({ type: 'who', run: (_, { lease }) => lease.owner });
    const jobs = leasehold({ jobs: [whoAmI], database: db.pool, ...options });
    running.push(await jobs.start());
    const { id } = await jobs.enqueue(whoAmI);
    await endOf(jobs, id);
    expect((await jobs.get(id))?.result).toBe(`${hostname()}/${process.pid}@${version}`);
  });

  test('says what to do when the database has no tables, and can start after that', async () => {
    await db.pool.query('alter schema leasehold rename to away');
    const jobs = newProcess();
    await expect(jobs.start()).rejects.toThrow('npx leasehold migrate');
    await db.pool.query('alter schema away rename to leasehold');
    running.push(await jobs.start());
  });
});

test('without a database, the first call says how to get one', async () => {
  vi.stubEnv('DATABASE_URL', '');
  await expect(leasehold({ jobs: [sendMail] }).enqueue(sendMail, 'ada')).rejects.toThrow(
    'DATABASE_URL is not set. Set it, or pass `database` to leasehold(). `npx leasehold dev -- <your command>` sets it on this machine, but a SAM function gets only the variables that its template lists.',
  );
});

test.each(['file:./dev.db', 'postgres://localhost/app'])(
  'an app that passes its database can use DATABASE_URL for another one, such as %s',
  async (url) => {
    vi.stubEnv('DATABASE_URL', url);
    expect(await newProcess().enqueue(sendMail, 'ada')).toMatchObject({ outcome: 'created' });
  },
);

test.each(['mysql://app:hunter2@localhost/app', 'postgres://app:hunter2@bad host/app'])(
  'the error about DATABASE_URL does not show it: %s',
  async (url) => {
    vi.stubEnv('DATABASE_URL', url);
    const adding = leasehold({ jobs: [sendMail] }).enqueue(sendMail, 'ada');
    const error: unknown = await adding.catch((thrown: unknown) => thrown);
    expect(error).toMatchObject({ code: 'config_invalid' });
    expect(inspect(error, { depth: 10, showHidden: true })).not.toContain('hunter2');
  },
);

test('a script that only adds jobs ends when it has added them', async () => {
  const script = `
    import { leasehold } from './functions/package/node.ts';
    import { defineJob } from './functions/package/index.ts';
    const cleanUp = defineJob({ type: 'clean.up' });
    await leasehold({ jobs: [cleanUp] }).enqueue(cleanUp);
    console.log('added');`;
  const env = { ...process.env, DATABASE_URL: db.pgUrl };
  const program = startProgram(process.execPath, ['--input-type=module', '-e', script], {
    cwd: ROOT,
    env,
  });
  await program.until('added');
  const addedAt = performance.now();
  expect(await program.exit).toBe(0);
  // An idle connection would keep the process alive for 10 seconds.
  expect(performance.now() - addedAt).toBeLessThan(5000);
});

describe('a process that stops', () => {
  test('waits for its running job, and takes no other job of the queue', async () => {
    const jobs = newProcess();
    const process = await jobs.start({ pollInterval: false });
    const held = holdBack('running');
    const { id } = await jobs.enqueue(sendMail, 'running');
    await untilStarted('running');
    const stopping = process.stop();
    const left = await jobs.enqueue(sendMail, 'left');
    held.end();
    await stopping;
    expect(await jobs.get(id)).toMatchObject({ state: 'succeeded' });
    expect(await jobs.get(left.id)).toMatchObject({ state: 'queued', attempts: 0 });
  });

  test('waits for a job that it found by polling, and polls no more', async () => {
    const process = await newProcess().start({ pollInterval: OFTEN });
    const other = newProcess();
    const held = holdBack('running');
    const { id } = await other.enqueue(sendMail, 'running');
    await untilStarted('running');
    const stopping = process.stop();
    const left = await other.enqueue(makeReport, 'left');
    held.end();
    await stopping;
    expect(await other.get(id)).toMatchObject({ state: 'succeeded' });
    expect(await other.get(left.id)).toMatchObject({ state: 'queued', attempts: 0 });
  });

  test('does not wait longer than the caller allows', async () => {
    const jobs = newProcess();
    const process = await jobs.start();
    const held = holdBack('endless');
    const { id } = await jobs.enqueue(sendMail, 'endless');
    await untilStarted('endless');
    await process.stop({ timeout: '1 ms' });
    expect(await jobs.get(id)).toMatchObject({ state: 'running' });
    held.end();
  });

  test('can start again', async () => {
    const jobs = newProcess();
    await (await jobs.start()).stop();
    running.push(await jobs.start({ pollInterval: false }));
    const { id } = await jobs.enqueue(sendMail, 'again');
    expect(await endOf(jobs, id)).toBe('succeeded');
  });
});

test.each(['returns', 'throws', 'ends a step'])(
  'a handler that %s after stop gives up on the closed pool, and logs no outage',
  async (how) => {
    const { end } = holdBack('late');
    const late = defineJob({
      type: 'late',
      run: async (_, ctx) => {
        const wait = async () => {
          await run({ payload: 'late' });
        };
        await (how === 'ends a step' ? ctx.step('wait', wait) : wait());
        if (how === 'throws') throw new Error('too late');
        return 'done';
      },
    });
    const database = new pg.Pool({ connectionString: db.pgUrl });
    const logger = new RecordingLog();
    const jobs = leasehold({ jobs: [late], database, logger });
    await jobs.enqueue(late);
    const worker = await jobs.start();
    await untilStarted('late');
    await worker.stop({ timeout: '10 ms' });
    await database.end();
    const connect = vi.spyOn(database, 'connect');
    end();
    const findFailure = () => logger.lines.find(({ event }) => event === 'report_failed');
    await expect.poll(findFailure, WITHIN).toMatchObject({ fields: { again: false } });
    expect(connect).not.toHaveBeenCalled();
    expect(logger.events.filter((event) => /pool|database/.test(event))).toEqual(['pool_closed']);
  },
);
