/** The rules of the loop, with a store in memory and a clock that the test moves. */
import { describe, expect, test, vi } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import type { Job, JobContext, JobOptions, Middleware } from '../../../functions/package/index.ts';
import { createRegistry } from '../../../shared/handlers/registry.ts';
import { LeaseholdError } from '../../../shared/lib/errors.ts';
import { MAX_BATCH_BYTES } from '../../../shared/lib/batcher.ts';
import { HANDLER_GRACE_MS } from '../../../shared/lib/limits.ts';
import { webIds } from '../../../shared/lib/web-ports.ts';
import type { ClaimedJob, Store } from '../../../shared/leases/store.ts';
import { Worker } from '../../../shared/worker/worker.ts';
import { ManualClock } from '../../support/manual-clock.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const ROUND_TRIP_MS = 2;

/** A worker whose store takes 2 ms per call. Job ids are the queue and a number. */
function setUp(
  concurrency: number,
  queues: Record<string, Partial<JobOptions<string, undefined, undefined>>>,
  budget?: number,
  runHooks?: Middleware[],
  deadlineMs?: number,
) {
  const time = new ManualClock();
  const clock = {
    behindMs: 0,
    now: (): number => time.now() - clock.behindMs,
    monotonic: () => time.now(),
  };
  const log = new RecordingLog();
  const due: ClaimedJob[] = [];
  const calls = { claims: [] as number[], completes: [] as string[][], reports: [] as string[] };
  const network = { tripMs: ROUND_TRIP_MS };
  const roundTrip = () => time.timer.sleep(network.tripMs);
  let added = 0;
  const store: Store = {
    owner: 'worker',
    claim: async ({ queue, limit }) => {
      const sentAt = clock.now();
      const jobs = due.filter((job) => job.queue === queue).slice(0, limit ?? 1);
      for (const job of jobs) due.splice(due.indexOf(job), 1);
      calls.claims.push(limit ?? 1);
      await roundTrip();
      return { jobs, sentAt };
    },
    heartbeat: async () => ({
      outcome: 'held',
      lease_expires_at: new Date(),
      lease_remaining_ms: '30000',
      cancel_requested: false,
    }),
    complete: async (successes) => {
      await roundTrip();
      if (successes.some(({ result }) => result === 'rejected'))
        throw new LeaseholdError('invalid_request', 'No.');
      calls.completes.push(successes.map((success) => String(success.job_id)));
      return successes.map(() => ({ outcome: 'succeeded' }));
    },
    report: async (name, { job_id: id }) => {
      calls.reports.push(`${name} ${id}`);
      return { outcome: 'retrying', run_at: new Date() };
    },
  };
  const registry = createRegistry(
    Object.entries(queues).map(([type, options]) => defineJob({ ...options, type }) as Job),
    { runHooks },
  );
  const fetch = () => Promise.reject(new Error('There is no network here.'));
  const worker = new Worker(
    { clock, timer: time.timer, log, ids: webIds, fetch },
    {
      concurrency,
      ...(budget !== undefined && { mode: 'invocation', maxCalls: budget }),
      ...(deadlineMs !== undefined && { deadline: time.now() + deadlineMs }),
      store,
      getQueue: (queue) => registry.getQueue(queue) ?? { find: () => undefined },
      onEnd: () => undefined,
      onClaimError: (error) => expect.fail(String(error)),
    },
  );
  const add = (
    queue: string,
    count: number,
    { weight = 1, attempts = 5, isLimited = false } = {},
  ): void => {
    for (const _ of Array.from({ length: count })) {
      due.push({
        job_id: `${queue}${added++}`,
        queue,
        type: queue,
        payload: null,
        headers: {},
        schema_version: 1,
        fencing_token: '1',
        attempt: 1,
        max_attempts: attempts,
        stops_at_crash: attempts === 1,
        lease_seconds: 30,
        recovered: false,
        lease_remaining_ms: '30000',
        run_remaining_ms: '900000',
        ordering_key: null,
        note: null,
        run_deadline_at: new Date(),
        created_at: new Date(),
      });
    }
    worker.wake(queue, { weight, is_limited: isLimited });
  };
  return {
    time,
    clock,
    log,
    worker,
    calls,
    due,
    add,
    network,
    store,
    finish: () => time.runUntil(worker.idle()),
  };
}

const never = () => new Promise<never>(() => undefined);
const untilAborted = ({ signal }: Pick<JobContext, 'signal'>) =>
  new Promise((resolve) => signal.addEventListener('abort', resolve));

test.for([
  ['before the claim', 0],
  ['during the claim', 1],
  ['between heartbeats', 15_000],
  ['while heartbeats are failing', 35_000],
] as const)(
  'heartbeats and the signal stay on time if the clock is set back %s',
  async ([, stepAt]) => {
    const seen: string[] = [];
    const { add, clock, store, time } = setUp(1, {
      a: {
        run: (_, ctx) => untilAborted(ctx).then(() => void seen.push(`stopped at ${elapsed()}`)),
      },
    });
    const startedAt = time.now();
    const elapsed = (): number => time.now() - startedAt;
    const renew = store.heartbeat.bind(store);
    vi.spyOn(store, 'heartbeat').mockImplementation(async (...args) => {
      if (elapsed() > 20_000) throw new Error('The database is down.');
      seen.push(`renewed at ${elapsed()}`);
      return await renew(...args);
    });
    add('a', 1);
    if (stepAt > 0) await time.advance(stepAt);
    clock.behindMs = 120_000;
    await time.advance(60_000);
    expect(seen).toEqual(['renewed at 10000', 'renewed at 20000', 'stopped at 49000']);
  },
);

describe('claims and reports', () => {
  test('one claim fills all slots, and jobs that end together share a report', async () => {
    const { add, calls, finish, time } = setUp(20, { a: { run: () => time.timer.sleep(100) } });
    add('a', 20);
    await finish();
    expect(calls.claims[0]).toBe(20);
    expect(calls.completes.flat()).toHaveLength(20);
    expect(calls.completes.length).toBeLessThanOrEqual(2);
  });

  test.each([
    ['a process', undefined],
    ['an invocation', 10],
  ])('in %s, one round trip lies between a job and the next', async (_, budget) => {
    // Such a job is too slow to be prefetched, so each one needs a claim and a report of its own.
    const jobMs = 50;
    const starts: number[] = [];
    const run = () => {
      starts.push(time.now());
      return time.timer.sleep(jobMs);
    };
    const { add, calls, finish, time } = setUp(1, { a: { run } }, budget);
    add('a', 5);
    await finish();
    expect(calls.completes).toEqual([['a0'], ['a1'], ['a2'], ['a3'], ['a4']]);
    const waits = starts.slice(1).map((start, last) => start - (starts[last] ?? 0) - jobMs);
    expect(waits).toEqual(Array(4).fill(ROUND_TRIP_MS));
  });

  test('a report holds no more bytes than one result may have', async () => {
    const { add, calls, finish } = setUp(6, {
      a: { run: () => 'x'.repeat(MAX_BATCH_BYTES / 2.5) },
    });
    add('a', 6);
    await finish();
    expect(Math.max(...calls.completes.map((ids) => ids.length))).toBe(2);
  });

  test('a result that the database rejects takes no other job with it, and its job still succeeds', async () => {
    const { add, calls, finish, log } = setUp(5, {
      a: { run: ({ id }) => (id === 'a2' ? 'rejected' : 'fine') },
    });
    add('a', 5);
    await finish();
    expect(calls.completes.flat().toSorted()).toEqual(['a0', 'a1', 'a2', 'a3', 'a4']);
    expect(log.events.filter((event) => event === 'result_rejected')).toHaveLength(1);
  });

  test.each([
    ['fast jobs are prefetched', 0, 5, 100],
    ['slow jobs are never prefetched', 100, 5, 2],
    ['last attempts are never prefetched', 0, 1, 2],
  ])('%s', async (_, ms, attempts, largest) => {
    const { add, calls, finish, time } = setUp(2, {
      a: { run: () => ms > 0 && time.timer.sleep(ms) },
    });
    add('a', 20, { attempts });
    await finish();
    expect(Math.max(...calls.claims)).toBe(largest);
    expect(calls.reports).toEqual([]);
  });

  test('prefetch follows the round trip, up and down', async () => {
    /** At each start: how many other jobs were claimed, and had not started. */
    const held: number[] = [];
    const run = () => (held.push(499 - due.length - held.length), time.timer.sleep(40));
    const { add, due, network, time } = setUp(2, { a: { run } });
    add('a', 500);
    await time.advance(500);
    network.tripMs = 50;
    await time.advance(1500);
    const before = held.length;
    await time.advance(1000);
    expect(held.length - before).toBe(50); // No slot has idled.
    expect(Math.max(...held)).toBeGreaterThan(2);
    network.tripMs = ROUND_TRIP_MS;
    await time.advance(500);
    expect(Math.max(...held.slice(-8))).toBeLessThan(2);
  });

  test('prefetched jobs leave the slot of a slow claim free for its last attempt', async () => {
    const run = () => time.timer.sleep(5);
    const { add, calls, finish, network, time } = setUp(2, { once: { run }, fast: { run } });
    add('fast', 1);
    await time.advance(3);
    network.tripMs = 100;
    add('once', 1, { attempts: 1 });
    await time.advance(1);
    network.tripMs = ROUND_TRIP_MS;
    add('fast', 200);
    await finish();
    expect(calls.reports).toEqual([]);
  });

  test('jobs that wait behind a slow one are released after a second', async () => {
    const { add, calls, time } = setUp(1, { a: { run: ({ id }) => id === 'a1' && never() } });
    add('a', 4);
    await time.advance(900);
    expect(calls.reports).toEqual([]);
    await time.advance(200);
    expect(calls.reports).toEqual(['release a2', 'release a3']);
  });

  test('a wake-up during a short claim is not lost', async () => {
    const { add, calls, finish, time } = setUp(5, { a: { run: () => undefined } });
    add('a', 0);
    await time.advance(1);
    add('a', 1);
    await finish();
    expect(calls.completes).toEqual([['a0']]);
  });

  test.each([
    ['a limit', true, null],
    ['an ordering key', false, 'key'],
  ])('a queue with %s goes on after a report', async (_, isLimited, key) => {
    const { add, calls, due, finish, time } = setUp(5, { a: { run: () => time.timer.sleep(100) } });
    add('a', 2, { isLimited });
    const held = due.splice(1);
    Object.assign(due[0] ?? {}, { ordering_key: key });
    await time.advance(50);
    due.push(...held);
    await finish();
    expect(calls.completes).toEqual([['a0'], ['a1']]);
  });

  test('a copy of the context has all its parts', async () => {
    let copy: Partial<JobContext> = {};
    const { add, finish } = setUp(1, { a: { run: (_, ctx) => void (copy = { ...ctx }) } });
    add('a', 1);
    await finish();
    expect(copy.signal).toBeInstanceOf(AbortSignal);
    expect([typeof copy.step, copy.idempotencyKey]).toEqual(['function', 'a0']);
  });
});

test.each([1, 8])('with %i slots, two backlogs take turns by their weights', async (slots) => {
  const started: string[] = [];
  const run = ({ queue }: { queue: string }) => (started.push(queue), time.timer.sleep(100));
  const { add, time } = setUp(slots, { a: { run }, b: { run } });
  add('a', 200);
  add('b', 200, { weight: 3 });
  while (started.length < 80) await time.advance(50);
  expect(started.slice(0, 80).filter((queue) => queue === 'a').length).toBeCloseTo(20, -1);
});

test(
  'the weights also count for jobs that are so short that they are prefetched',
  { tags: 'slow' },
  async () => {
    const started: string[] = [];
    const run = ({ queue }: { queue: string }) => (started.push(queue), time.timer.sleep(2));
    const { add, time } = setUp(6, { a: { run }, b: { run } });
    add('a', 3000);
    add('b', 3000, { weight: 3 });
    while (started.length < 2000) await time.advance(10);
    const share = started.slice(0, 2000).filter((queue) => queue === 'a').length / 2000;
    expect(share).toBeCloseTo(0.25, 1);
  },
);

describe("a release of a job that the app's transaction has locked", () => {
  /** Locks all jobs for `ms`. Returns when each release was sent, in milliseconds from now. */
  function lock({ store, time }: ReturnType<typeof setUp>, ms: number): number[] {
    const [sentAt, lockedAt, send] = [[] as number[], time.now(), store.report.bind(store)];
    vi.spyOn(store, 'report').mockImplementation(async (name, request) => {
      sentAt.push(time.now() - lockedAt);
      return time.now() < lockedAt + ms ? { outcome: 'locked' } : await send(name, request);
    });
    return sentAt;
  }

  test('is repeated until the lock is gone', async () => {
    const made = setUp(1, { a: { run: () => expect.fail('It began.') } });
    lock(made, 2000);
    made.add('a', 1);
    await made.time.advance(1);
    await made.time.runUntil(made.worker.stop(5000));
    expect([made.calls.reports, made.log.events]).toEqual([['release a0'], ['job_released']]);
  });

  test.for([
    { end: "stop's timeout", stopMs: 5000, endMs: 5000 },
    { end: 'the end of the lease', stopMs: 60_000, endMs: 30_000 },
    { end: "the invocation's deadline", stopMs: 60_000, deadlineMs: 20_000, endMs: 20_000 },
  ])('is given up just before $end', async ({ stopMs, deadlineMs, endMs }) => {
    const made = setUp(1, { a: { run: never, timeout: '5 s' } }, deadlineMs && 1, [], deadlineMs);
    const sentAt = lock(made, Infinity);
    made.add('a', 1);
    await made.time.advance(1);
    await made.time.runUntil(made.worker.stop(stopMs));
    expect([made.time.sleeping, made.log.events]).toEqual([
      0,
      expect.arrayContaining(['job_locked']),
    ]);
    expect(sentAt.at(-1)).toBeGreaterThan(endMs * 0.85);
    expect(sentAt.at(-1)).toBeLessThan(endMs);
  });
});

describe('stop', () => {
  test('releases the jobs of a claim that was on its way', async () => {
    const { add, calls, time, worker } = setUp(2, { a: { run: () => expect.fail('It began.') } });
    add('a', 5);
    await time.advance(1);
    await time.runUntil(worker.stop(5000));
    expect(calls).toEqual({ claims: [2], completes: [], reports: ['release a0', 'release a1'] });
  });

  test('reports a success before the time is over, although its middleware hangs', async () => {
    const stuck: Middleware = { run: (_job, _context, next) => next().then(never) };
    const { add, calls, time, worker } = setUp(1, { a: { run: () => 1 } }, undefined, [stuck]);
    add('a', 1);
    await time.advance(20);
    await time.runUntil(worker.stop(3000));
    expect(calls.completes).toEqual([['a0']]);
  });

  test('a handler that ends in time succeeds, one that follows its signal is released, and one that runs on keeps its lease', async () => {
    const { add, calls, time, worker } = setUp(3, {
      quick: { run: () => time.timer.sleep(3000) },
      polite: { run: (_, ctx) => untilAborted(ctx) },
      deaf: { run: never },
    });
    for (const queue of ['quick', 'polite', 'deaf']) add(queue, 1);
    await time.advance(20);
    const stopping = worker.stop(5000);
    await time.advance(3900);
    expect(calls).toMatchObject({ completes: [['quick0']], reports: [] });
    await time.runUntil(stopping);
    expect(calls.reports).toEqual(['release polite1']);
  });
});

test.each([{ run: never }, { runBatch: never, batchSize: 1 }])(
  'a handler that ignores its signal keeps its slot for the grace period, and is then logged: %o',
  async (options) => {
    const { add, calls, log, time } = setUp(1, { a: { ...options, timeout: '1 s' } });
    add('a', 2);
    await time.advance(HANDLER_GRACE_MS);
    expect(calls).toMatchObject({ claims: [1], reports: ['fail a0'] });
    expect(log.events).not.toContain('handler_abandoned');
    await time.advance(2000);
    expect(log.events).toContain('handler_abandoned');
    expect(calls.claims).toEqual([1, 1]);
  },
);

describe('a job whose handler hangs after a lost lease', () => {
  /** Leaves a0 with its second lease, 36 s after its first run began, and adds a1. */
  async function claimAgain(isBatch = false, answer: 'lease_lost' | 'none' = 'lease_lost') {
    const began: string[] = [];
    const run = ({ id }: { id: string }) => (began.push(id) === 1 ? never() : undefined);
    const runBatch = async (jobs: readonly { id: string }[]) => {
      for (const job of jobs) await run(job);
    };
    const made = setUp(2, { a: { timeout: '2 min', ...(isBatch ? { runBatch } : { run }) } });
    const { add, due, store, time } = made;
    add('a', 1);
    const again = { ...(due[0] as ClaimedJob), attempt: 5, recovered: true, fencing_token: '2' };
    const renew = store.heartbeat.bind(store);
    vi.spyOn(store, 'heartbeat').mockImplementation(async (request, signal) => {
      const held = await renew(request, signal);
      if (request.fencing_token === '2') return held;
      return answer === 'none' ? await never() : { ...held, outcome: answer };
    });
    await time.advance(35_000);
    made.calls.reports.length = 0;
    due.push(again);
    add('a', 1);
    await time.advance(1000);
    return { ...made, began, again };
  }

  test.each(['lease_lost', 'none'] as const)(
    'waits for its timeout and the grace, and the log names the cure (heartbeat: %s)',
    async (answer) => {
      const { began, calls, time, due, again, worker, log } = await claimAgain(false, answer);
      expect(JSON.stringify(log.lines)).toContain('ctx.signal');
      await time.advance(120_000 + HANDLER_GRACE_MS - 37_000);
      expect([began, calls.reports]).toEqual([['a0', 'a1'], []]);
      await time.advance(1100);
      expect(calls.reports).toEqual(['release a0']);
      due.push(again);
      worker.wake('a');
      await time.advance(100);
      expect(began).toEqual(['a0', 'a1', 'a0']);
    },
  );

  test.each([false, true])(
    'holds up neither a slot, its batch, nor recovered jobs (batch: %s)',
    async (isBatch) => {
      const { add, calls, time, store } = await claimAgain(isBatch);
      const claim = vi.spyOn(store, 'claim');
      add('a', 1);
      await time.advance(100);
      expect(calls.completes.flat()).toEqual(['a1', 'a2']);
      expect(claim.mock.calls[0]?.[0].recovered).toBe('any');
    },
  );

  test('is released after a lock, although only heartbeats have kept its lease so long', async () => {
    const { calls, time, store } = await claimAgain();
    vi.spyOn(store, 'report').mockResolvedValueOnce({ outcome: 'locked' });
    await time.advance(120_000 + HANDLER_GRACE_MS);
    expect(calls.reports).toEqual(['release a0']);
  });

  test('is released at a shutdown', async () => {
    const { calls, time, worker } = await claimAgain();
    await time.runUntil(worker.stop(5000));
    expect(calls.reports).toEqual(['release a0']);
  });
});

test('the outcomes of a batch are saved while one of its jobs is still slow', async () => {
  const { add, calls, time } = setUp(1, {
    a: {
      runBatch: ([, failing, ...others]) => {
        for (const job of others) job.succeed();
        failing?.fail(new Error('No.'));
        return never();
      },
    },
  });
  add('a', 50);
  await time.advance(100);
  expect(calls.completes.flat()).toHaveLength(48);
  expect(calls).toMatchObject({ claims: [50], reports: ['fail a1'] });
});

describe('runBatch', () => {
  test('does not begin after stop, also if some of its jobs were ready before', async () => {
    const runBatch = vi.fn<() => void>();
    let checked = 0;
    const validate = (): Promise<{ value: undefined }> =>
      time.timer.sleep(100 * checked++).then(() => ({ value: undefined }));
    const schema = { '~standard': { version: 1, vendor: 'test', validate } } as const;
    const { add, calls, time, worker } = setUp(1, { a: { schema, runBatch } });
    add('a', 2);
    await time.advance(50);
    await time.runUntil(worker.stop(5000));
    expect(runBatch).not.toHaveBeenCalled();
    expect(calls.reports.toSorted()).toEqual(['release a0', 'release a1']);
  });

  test('at stop, its outcomes count, and its other jobs are released', async () => {
    const { add, calls, time, worker } = setUp(1, {
      a: { runBatch: ([job], ctx) => (job?.succeed(), untilAborted(ctx)) },
    });
    add('a', 2);
    await time.advance(50);
    await time.runUntil(worker.stop(5000));
    expect(calls).toMatchObject({ completes: [['a0']], reports: ['release a1'] });
  });

  test('work that ends just after the signal counts, unless the signal may have cut it short', async () => {
    const late = () => time.timer.sleep(4200);
    const { add, calls, time, worker } = setUp(3, {
      deaf: { runBatch: late },
      sure: { runBatch: ([job], { signal }) => late().then(() => signal && job?.succeed()) },
      polite: { runBatch: (_, { signal }) => late().then(() => signal.aborted) },
    });
    for (const queue of ['deaf', 'sure', 'polite']) add(queue, 1);
    await time.advance(20);
    await time.runUntil(worker.stop(5000));
    expect(calls.completes.flat().toSorted()).toEqual(['deaf0', 'sure1']);
    expect(calls.reports).toEqual(['release polite2']);
  });

  test('stop waits for a call that goes on after its last outcome', async () => {
    let hasEnded = false;
    const { add, time, worker } = setUp(1, {
      a: {
        runBatch: async ([job]) => {
          job?.succeed();
          await time.timer.sleep(1000);
          hasEnded = true;
        },
      },
    });
    add('a', 1);
    await time.advance(50);
    await time.runUntil(worker.stop(5000));
    expect(hasEnded).toBe(true);
  });
});

test('a queue that was idle prefetches nothing for the speed of its earlier jobs', async () => {
  let jobMs = 1;
  const { add, calls, time } = setUp(4, { a: { run: () => time.timer.sleep(jobMs) } });
  add('a', 20);
  await time.advance(1000);
  expect(Math.max(...calls.claims)).toBeGreaterThan(4);

  jobMs = 5000;
  calls.claims.length = 0;
  add('a', 20);
  await time.advance(100);
  expect(calls.claims).toEqual([4]);
});
