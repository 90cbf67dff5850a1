/** Under a limit, a `RetryAfter` uses no attempt. Covers leasehold.refusal_delay. */
// @module-tag slow
import { beforeEach, describe, expect, onTestFinished, test } from 'vitest';

import { httpRequest } from '../../../functions/package/http-request.ts';
import { defineJob, defineLimit, RetryAfter } from '../../../functions/package/index.ts';
import type { JobContext } from '../../../functions/package/index.ts';
import { rehearse } from '../../../functions/package/testing.ts';
import { signingKey } from '../../../infra/dev/secrets.ts';
import { setRandom } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { startLoopbackServer } from '../../support/loopback-server.ts';
import { withLimits } from './support/with-limits.ts';

const { db, createApp, countClaims } = withLimits(await useDatabase());
const api = defineLimit({ name: 'api', rate: { units: 1000, per: '1 s' } });

let calls = 0;
beforeEach(() => void (calls = 0));

/** A provider that refuses this many calls first. */
const refuse =
  (times: number, after: string | null = '1') =>
  () => {
    calls += 1;
    if (calls <= times) throw new RetryAfter(after);
    return 'answer';
  };

type Call = () => unknown;
const inStep = (call: Call, options = {}) => ({
  run: (_: unknown, ctx: JobContext) => ctx.step('call', call, options),
});
const PLACES = {
  'a job': (call: Call) => ({ limit: api, run: call }),
  'a step': (call: Call) => inStep(call, { limit: api }),
  'a step with its own attempts and backoff': (call: Call) =>
    inStep(call, { limit: api, maxAttempts: 1, backoff: '1 h' }),
  "a step under its job's limit": (call: Call) => ({ limit: api, ...inStep(call) }),
};

async function start(definition: object) {
  const job = defineJob({ type: 'call', maxAttempts: 1, ...definition });
  const app = createApp([job], [api]);
  const added = await app.jobs.enqueue(job);
  await app.pass('0 s');
  /** Returns the seconds from each refusal to its retry. */
  const readWaits = async () =>
    (await app.jobs.attempts(added))?.flatMap(({ endedAt, retryAt }) =>
      retryAt ? Math.round((Number(retryAt) - Number(endedAt)) / 100) / 10 : [],
    );
  return { ...app, added, readWaits, read: () => app.jobs.get(added) };
}

describe.for(Object.entries(PLACES))('%s', ([, place]) => {
  test('waits for the time and a growing jitter, and uses no attempt', async () => {
    const { jobs, pass, read, readWaits } = await start(place(refuse(3, '5')));
    expect(await read()).toMatchObject({ state: 'retrying', attempts: 0 });
    expect(await jobs.limits.get(api)).toMatchObject({ pausedUntil: expect.any(Date) });
    await pass('8 s', 3);
    expect(await read()).toMatchObject({ state: 'succeeded', result: 'answer' });
    // The test's clock draws half of each jitter.
    expect(await readWaits()).toEqual([5.5, 6, 7]);
  });

  test(
    'dies of a provider that refuses forever, and a retry starts the count again',
    { tags: 'slow' },
    async () => {
      const { jobs, pass, read, added } = await start(place(refuse(23)));
      await pass('1 min', 22);
      expect([calls, await read()]).toMatchObject([21, { state: 'dead' }]);
      await jobs.retry(added);
      await pass('1 min', 3);
      expect(await read()).toMatchObject({ state: 'succeeded' });
    },
  );
});

test('the wait is at least a second', async () => {
  expect(await (await start(PLACES['a job'](refuse(1, '0')))).readWaits()).toEqual([1.5]);
});

test.for([
  ['a limit', { run: refuse(1) }],
  ['a limit for this payload', { limit: () => undefined, run: refuse(1) }],
  ['a time', { limit: api, run: refuse(1, null) }],
  ['a limit on the step', inStep(refuse(1))],
] as const)('without %s, it counts as a failure', async ([, definition]) => {
  expect(await (await start(definition)).read()).toMatchObject({ state: 'dead' });
});

test("a finished step resets the job's count", { tags: 'slow' }, async () => {
  const run = async (_: unknown, ctx: JobContext) => {
    calls += 1;
    if (calls >= 15) await ctx.step('first', () => undefined);
    if (calls < 30) throw new RetryAfter('1 s');
  };
  const { pass, read } = await start({ limit: api, run });
  await pass('1 min', 30);
  expect(await read()).toMatchObject({ state: 'succeeded' });
});

test("a refused step's check runs before its next try, which is still the first attempt", async () => {
  const seen: unknown[] = [];
  const call = refuse(1);
  const { pass, read } = await start({
    run: (_: unknown, ctx: JobContext) =>
      ctx.step('pay', ({ attempt }) => seen.push(attempt) && call(), {
        limit: api,
        check: () => void seen.push('check'),
      }),
  });
  await pass('2 s');
  expect([seen, await read()]).toMatchObject([[1, 'check', 1], { state: 'succeeded' }]);
});

test.for([
  [429, 'retrying'],
  [503, 'dead'],
] as const)('after a %i with Retry-After, httpRequest is %s', async ([status, state]) => {
  const receiver = await startLoopbackServer();
  onTestFinished(() => receiver.close());
  receiver.serve((_, response) => response.writeHead(status, { 'retry-after': '1' }).end());
  const options = { secrets: [signingKey()], allowedHosts: ['127.0.0.1:*'] };
  const send = httpRequest(options, { limit: api, maxAttempts: 1 });
  const { jobs, pass } = createApp([send], [api]);
  const added = await jobs.enqueue(send, { url: receiver.url('/') });
  await pass('0 s');
  expect(await jobs.get(added)).toMatchObject({ state });
});

test(
  '500 jobs with one attempt each outlive a provider that refuses a fifth of its calls',
  { tags: 'slow', timeout: 120_000 },
  async () => {
    const provider = await startLoopbackServer();
    onTestFinished(() => provider.close());
    provider.serve((_, response) => {
      calls += 1;
      response.writeHead(calls % 5 === 0 ? 429 : 200, { 'retry-after': '1' }).end();
    });
    const limit = defineLimit({ name: 'api', rate: { units: 10, per: '1 s' } });
    const sync = defineJob({
      type: 'sync',
      limit,
      maxAttempts: 1,
      run: async () => {
        const response = await fetch(provider.url('/'));
        if (response.status === 429) throw new RetryAfter(response.headers.get('retry-after'));
      },
    });
    await setRandom(db.pool, 'real');
    const { jobs, pass, log } = createApp([sync], [limit]);
    await jobs.enqueue(Array.from({ length: 500 }, () => sync.job()));
    const count = () => jobs.count(sync);
    while ((await count()).succeeded + (await count()).dead < 500) await pass('2 s');
    expect([await count(), calls]).toMatchObject([{ succeeded: 500 }, 624]);
    expect(log.lines.filter(({ event }) => event.startsWith('problem'))).toEqual([]);
  },
);

test('after a pause, a second one sends only a few jobs back to the list', async () => {
  const job = defineJob({ type: 'call', limit: api, run: refuse(Infinity) });
  const { jobs, pass } = createApp([job], [api]);
  await jobs.enqueue(Array.from({ length: 60 }, () => job.job()));
  await pass('0 s');
  const before = Number(await countClaims());
  await pass('2 s');
  // Ten are promoted, and each start before the next pause makes room for two more.
  expect(Number(await countClaims()) - before).toBeLessThanOrEqual(40);
});

test('after a pause, the pace recovers without waiting for a timer', async () => {
  const job = defineJob({ type: 'call', limit: api, run: refuse(1) });
  const { jobs, pass } = createApp([job], [api]);
  await jobs.enqueue(job);
  await pass('0 s');
  await jobs.enqueue(Array.from({ length: 60 }, () => job.job()));
  await pass('2 s');
  expect(await jobs.count(job)).toMatchObject({ succeeded: 61 });
});

test('in a rehearsal, a refused step uses no attempt either', async () => {
  const job = defineJob({ type: 'call', maxAttempts: 1, ...PLACES['a step'](refuse(3)) });
  const ran = await rehearse(job, undefined, { reset: () => (calls = 0), queues: {} });
  expect(ran.result).toBe('answer');
});
