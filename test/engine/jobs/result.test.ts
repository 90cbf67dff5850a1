/** Waiting for the result of a job, in the app and through the client. */
import { afterAll, describe, expect, test, vi } from 'vitest';
import { z } from 'zod';

import {
  Escalate,
  defineJob,
  JobFailedError,
  PermanentError,
  ResultTimeoutError,
} from '../../../functions/package/index.ts';
import type { Enqueued, ResultOptions } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { runOnce } from '../../../functions/package/testing.ts';
import { createFullClient } from '../../../functions/package/pull.ts';
import { waitForResult } from '../../../shared/jobs/result.ts';
import type { ReadJob } from '../../../shared/jobs/result.ts';
import { LeaseholdError } from '../../../shared/lib/errors.ts';
import { advanceClock } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const db = await useDatabase({ clock: 'running', resetPer: 'file' });
let gate = Promise.withResolvers<void>();

const double = defineJob({
  type: 'double',
  schema: z.number(),
  run: ({ payload }) => ({ twice: payload * 2 }),
});
const flaky = defineJob({
  type: 'flaky',
  run: ({ attempt }) => {
    if (attempt === 1) throw new Error('The line is busy.');
    return attempt;
  },
});
const held = defineJob({
  type: 'held',
  lease: '10 min',
  run: async (_job, { progress }) => {
    progress('page 7');
    await gate.promise;
    return 'released';
  },
});
const troubled = defineJob({
  type: 'troubled',
  schema: z.enum(['dead', 'escalated', 'result_not_stored']),
  run: ({ payload }) => {
    if (payload === 'dead')
      throw new PermanentError('The bank said no.', { code: 'card_declined' });
    if (payload === 'escalated') throw new Escalate('Is this Ada?');
    return 'x'.repeat(5_000_000);
  },
});
const book = defineJob({ type: 'book' }).implement((_job, { finish }) =>
  finish(db.pool, async () => ({ receipt: 17 })),
);
const sum = defineJob({
  type: 'sum',
  run: async (_job, ctx) => {
    await ctx.spawn('parts', [double.job(1), double.job(2)]);
    const parts = await ctx.join<typeof double>('parts');
    return parts.reduce((total, { result }) => total + (result?.twice ?? 0), 0);
  },
});

const log = new RecordingLog();
const jobs = leasehold({
  jobs: [double, flaky, held, troubled, book, sum],
  queues: { flaky: { backoff: { initial: '200 ms', max: '200 ms' } } },
  database: db.pool,
  logger: log,
  access: () => ({ name: 'billing', scopes: 'everything' }),
});
const client = createFullClient<typeof jobs>({
  url: 'https://shop.test/leasehold',
  token: 'any',
  fetch: (request) => jobs.fetch(request),
});
const running = await jobs.start();
afterAll(async () => {
  await running.stop();
});

const LATER = { delay: '1 hour' } as const;
const thrownBy = (call: Promise<unknown>): Promise<unknown> =>
  call.catch((error: unknown) => error);

interface Caller {
  result(job: Enqueued | string, options?: ResultOptions): Promise<unknown>;
}

const CALLERS: [string, Caller][] = [
  ['the app', jobs],
  ['the client', client],
];
for (const [name, caller] of CALLERS) {
  describe.each([name])('%s', name === 'the client' ? { tags: 'slow' } : {}, () => {
    test.each([
      ['dead', { code: 'card_declined', message: 'The job "troubled" failed: The bank said no.' }],
      ['escalated', { message: 'The job "troubled" needs a person: Is this Ada?' }],
      ['result_not_stored', { job: { state: 'succeeded' } }],
    ] as const)('throws why a job has no result: %s', async (reason, details) => {
      const error = await thrownBy(caller.result(await jobs.enqueue(troubled, reason)));
      expect(error).toBeInstanceOf(JobFailedError);
      expect(error).toMatchObject({ reason, ...details });
    });

    test('throws when the job is cancelled', async () => {
      const job = await jobs.enqueue(double, 1, LATER);
      const waiting = thrownBy(caller.result(job));
      await jobs.cancel(job.id, { reason: 'The user has left.' });
      expect(await waiting).toMatchObject({
        reason: 'cancelled',
        message: 'The job "double" was cancelled: The user has left.',
      });
    });

    test('a time-out and a signal end the wait, and leave the job alone', async () => {
      gate = Promise.withResolvers();
      const job = await jobs.enqueue(held);
      const stop = new AbortController();
      const stopped = thrownBy(caller.result(job, { timeout: '1 hour', signal: stop.signal }));
      const late = await thrownBy(caller.result(job, { timeout: '200 ms' }));
      expect(late).toBeInstanceOf(ResultTimeoutError);
      expect(late).toMatchObject({ job: { id: job.id } });
      stop.abort('the user has left');
      expect(await stopped).toBe('the user has left');
      gate.resolve();
      expect(await caller.result(job.id)).toBe('released');
    });

    test.each(['01980000-0000-7000-8000-000000000000', 'no-id'])(
      'does not wait for a job that does not exist: %s',
      async (id) => {
        await expect(caller.result(id)).rejects.toMatchObject({ code: 'not_found' });
      },
    );
  });
}

test('waits through a failed attempt', { tags: 'slow' }, async () => {
  expect(await jobs.result(await jobs.enqueue(flaky))).toBe(2);
});

test('a definition or a type with an id finds only jobs of that type', async () => {
  const job = await client.enqueue('double', 21);
  expect((await client.result(job)).twice).toBe(42);
  expect(await client.result('double', job.id, { timeout: '1 min' })).toEqual({ twice: 42 });
  expect(await jobs.result(double, job.id)).toEqual({ twice: 42 });
  expect((await jobs.get(double, job.id))?.result?.twice).toBe(42);

  expect(await jobs.get(flaky, job.id)).toBeUndefined();
  expect(await client.get('flaky', job.id)).toBeUndefined();
  await expect(jobs.result(flaky, job.id)).rejects.toThrow('No job of the type "flaky"');
});

test('the result of finish is that of the job, also in a test', async () => {
  expect((await jobs.result(await jobs.enqueue(book))).receipt).toBe(17);
  expect((await runOnce(book)).result.receipt).toBe(17);
});

test('a parent reads the results of its children', async () => {
  expect(await jobs.result(await jobs.enqueue(sum))).toBe(6);
});

test('get has the progress of a job, also after its end', { tags: 'slow' }, async () => {
  gate = Promise.withResolvers();
  const job = await jobs.enqueue(held);
  const progress = { fraction: null, text: 'page 7' };
  await expect.poll(() => jobs.get(job)).toMatchObject({ state: 'running', progress });
  expect((await client.get(job))?.progress).toEqual(progress);
  gate.resolve();
  await jobs.result(job);
  expect((await jobs.get(job))?.progress).toEqual(progress);
});

test.each([
  ['20 s', 17],
  ['1 day', 40],
] as const)('a wait of %s reads the job at most %i times', async (timeout, most) => {
  const job = await jobs.enqueue(double, 1, LATER);
  const document = await client.api.getJob({ id: job.id });
  let now = 0;
  const fetch = vi.fn<() => Promise<Response>>(async () => Response.json(document));
  const timer = { sleep: async (ms: number) => void (now += ms), after: () => () => undefined };
  const ports = { clock: { now: () => now }, timer };
  const impatient = createFullClient({ url: 'https://shop.test', fetch, ports });
  await expect(impatient.result(job, { timeout })).rejects.toThrow(ResultTimeoutError);
  expect(fetch.mock.calls.length).toBeLessThanOrEqual(most);
  expect(fetch.mock.calls.length).toBeGreaterThan(most / 2);
});

test('an outage ends a wait only before the job was found', async () => {
  const { id } = await jobs.enqueue(double, 1);
  await jobs.result(id);
  const done = await client.api.getJob({ id });
  const busy = done && { ...done, state: 'running' as const };
  const down = new LeaseholdError('database_unavailable', 'The database is down.');
  const denied = new LeaseholdError('database_error', 'The password is wrong.');
  let now = 0;
  const timer = { sleep: async (ms: number) => void (now += ms), after: () => () => undefined };
  const waitThrough = (...responses: (Error | Awaited<ReturnType<ReadJob>>)[]) => {
    const read: ReadJob = async () => {
      const response = responses.shift() ?? down;
      if (response instanceof Error) throw response;
      return response;
    };
    return waitForResult({ clock: { now: () => now }, timer }, read, [id]);
  };

  expect(await waitThrough(busy, down, down, done)).toEqual({ twice: 2 });
  await expect(waitThrough(busy, down)).rejects.toThrow(ResultTimeoutError);
  await expect(waitThrough(down, done)).rejects.toBe(down);
  await expect(waitThrough(busy, denied, done)).rejects.toBe(denied);
});

test('an expired job is told from one that was cancelled for the reason "expired"', async () => {
  gate = Promise.withResolvers();
  const first = await jobs.enqueue(held, undefined, { orderingKey: 'ada' });
  const late = await jobs.enqueue(held, undefined, { orderingKey: 'ada', expiresIn: '1 min' });
  await advanceClock(db.pool, '1 min');
  gate.resolve();
  await jobs.result(first);
  await expect(jobs.result(late)).rejects.toMatchObject({ reason: 'expired' });

  const other = await jobs.enqueue(double, 1, LATER);
  await jobs.cancel(other.id, { reason: 'expired' });
  await expect(jobs.result(other)).rejects.toMatchObject({ reason: 'cancelled' });
});
