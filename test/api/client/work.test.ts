import { describe, expect, test, vi } from 'vitest';

import { complete } from '../../../shared/client/leases.ts';
import { work } from '../../../shared/client/work.ts';
import type { PullHandler, WorkOptions } from '../../../shared/client/work.ts';
import { PermanentError, TransientError } from '../../../shared/jobs/errors.ts';
import { JobStopped } from '../../../shared/jobs/errors.ts';
import { useApp } from '../../support/app.ts';
import { advanceClock } from '../../support/clock.ts';
import { ManualClock } from '../../support/manual-clock.ts';
import { withClient } from '../../support/with-client.ts';

const network = await withClient(await useApp());

const JOB = { type: 'try', payload: { a: 1 } };

/** Adds jobs and works until all have ended. Returns their outcomes in the order in which they ended. */
async function workOff(
  queue: string,
  jobs: number,
  handler: PullHandler,
  options: Partial<WorkOptions> = {},
  client = network.client,
): Promise<string[]> {
  await network.client.enqueue(Array.from({ length: jobs }, () => ({ queue, ...JOB })));
  const stop = new AbortController();
  const outcomes: string[] = [];
  await work(client, queue, handler, {
    signal: stop.signal,
    // A worker that stops waits for its last claim.
    wait: '0 s',
    ...options,
    onEnd: (_job, { outcome }) => {
      outcomes.push(outcome);
      if (outcomes.length === jobs) stop.abort();
    },
  });
  return outcomes;
}

/** A client whose time passes only when the test moves it. A lease of 30 s needs a heartbeat every 10 s. */
function createPausedClient() {
  const time = new ManualClock(Date.now());
  let beats = 0;
  const client = network.clientWith({
    ports: { clock: time, timer: time.timer },
    fetch: async (request) => {
      const response = await network.fetch(request);
      if (request.url.endsWith('/heartbeat')) beats += 1;
      return response;
    },
  });
  /** Lets 10 s pass for the client and the database, and waits for the response to the heartbeat. */
  const passHeartbeat = async (): Promise<void> => {
    const before = beats;
    await advanceClock(network.app.database.pool, '10 s');
    await time.advance(10_000);
    await vi.waitUntil(() => beats > before, { timeout: 10_000, interval: 5 });
  };
  return { client, passHeartbeat };
}

function untilAborted(signal: AbortSignal): Promise<never> {
  return new Promise((_resolve, reject) => {
    signal.addEventListener('abort', () => reject(signal.reason as Error), { once: true });
  });
}

describe('S3.7 a pull worker', () => {
  test('never runs or takes more jobs than its concurrency with batchSize: 1', async () => {
    const claimed: { readonly limit: number; readonly running: number }[] = [];
    const claimedAgain = Promise.withResolvers<void>();
    const full = Promise.withResolvers<void>();
    const running = new Set<string>();
    let most = 0;
    const client = network.clientWith({
      fetch: async (request) => {
        if (request.url.endsWith('/claims')) {
          const { limit } = (await request.clone().json()) as { limit: number };
          claimed.push({ limit, running: running.size });
          if (claimed.length > 3) claimedAgain.resolve();
        }
        return await network.fetch(request);
      },
    });
    let first = true;
    const handler: PullHandler = async (job) => {
      running.add(job.id);
      most = Math.max(most, running.size);
      if (running.size === 3) full.resolve();
      const isFirst = first;
      first = false;
      // The first job ends while the other two keep running.
      await (isFirst ? full.promise : claimedAgain.promise);
      running.delete(job.id);
    };
    await workOff('bounded', 9, handler, { concurrency: 3, batchSize: 1 }, client);
    expect(most).toBe(3);
    expect(claimed[3]).toEqual({ limit: 1, running: 2 });
    expect(claimed.filter(({ limit, running: busy }) => limit + busy > 3)).toEqual([]);
  });

  test('gets a job with the same fields as a handler in the app', async () => {
    let seen: unknown;
    await workOff('fields', 1, (job) => void (seen = job));
    expect(seen).toMatchObject({ queue: 'fields', attempt: 1, maxAttempts: 15, schemaVersion: 1 });
    expect(seen).toHaveProperty('createdAt', expect.any(Date));
  });

  test('renews its lease during long work, and reports progress', async () => {
    const { client, passHeartbeat } = createPausedClient();
    const beats: unknown[] = [];
    const outcomes = await workOff(
      'long',
      1,
      async (job, { progress }) => {
        progress('begun');
        for (let seconds = 0; seconds < 50; seconds += 10) {
          await passHeartbeat();
          const seen = await network.client.api.getJob({ id: job.id });
          beats.push(seen?.lease?.progress);
        }
      },
      { lease: '30 s' },
      client,
    );
    expect(outcomes).toEqual(['succeeded']);
    expect(beats).toContain('begun');
    const { jobs } = await network.client.api.listJobs({ queue: 'long' });
    expect(jobs).toMatchObject([{ state: 'succeeded', attempt: 1 }]);
  });

  test('retries a transient error, and lets a job with a permanent error die', async () => {
    const faults = [
      new TransientError('Later.', { code: 'busy' }),
      new PermanentError('Never.', { code: 'no' }),
    ];
    const outcomes = await workOff('faulty', 2, () => {
      throw faults.shift() ?? new Error('no fault left');
    });
    expect(outcomes.toSorted()).toEqual(['dead', 'retrying']);
    const { jobs } = await network.client.api.listDeadJobs({ queue: 'faulty' });
    expect(jobs).toMatchObject([{ dead: { error: { code: 'no' } } }]);
  });

  test('stops when its lease is lost, and sends no report', async () => {
    const { client, passHeartbeat } = createPausedClient();
    let reason: unknown;
    const outcomes = await workOff(
      'stolen',
      1,
      async ({ id }, { signal, fencingToken }) => {
        // End the attempt from outside. The next heartbeat then returns lease_lost.
        await complete(network.client, { id, fencing_token: fencingToken });
        network.sent.length = 0;
        const stopped = untilAborted(signal).catch((thrown: unknown) => {
          reason = thrown;
        });
        await Promise.all([stopped, passHeartbeat()]);
      },
      { lease: '30 s' },
      client,
    );
    expect(outcomes).toEqual(['lease_lost']);
    expect(reason).toBeInstanceOf(JobStopped);
    expect((reason as JobStopped).why).toBe('lease_lost');
    const reports = network.sent.filter(({ path }) => /complete|fail|snooze$/.test(path));
    expect(reports).toEqual([]);
  });

  test('stops a job that was cancelled', async () => {
    const { client, passHeartbeat } = createPausedClient();
    const outcomes = await workOff(
      'called-off',
      1,
      async (job, { signal }) => {
        await network.client.cancel(job.id);
        await Promise.all([untilAborted(signal), passHeartbeat()]);
      },
      { lease: '30 s' },
      client,
    );
    expect(outcomes).toEqual(['cancelled']);
  });

  test('continues when answers are lost', { tags: 'slow' }, async () => {
    network.befall('/claims', 'lost');
    network.befall('/complete', 'lost');
    expect(await workOff('shaky', 1, () => 'done')).toEqual(['succeeded']);
    const { jobs } = await network.client.api.listJobs({ queue: 'shaky' });
    expect(jobs).toMatchObject([{ state: 'succeeded', attempt: 1 }]);
  });

  test('checks its lease with a heartbeat when the claim was slow', { tags: 'slow' }, async () => {
    const clock = new ManualClock(Date.now());
    const slow = network.clientWith({
      ports: { clock },
      fetch: async (request) => {
        const response = await network.fetch(request);
        if (request.url.endsWith('/claims')) clock.jump(1000);
        return response;
      },
    });
    await network.add('late');
    network.sent.length = 0;
    const stop = new AbortController();
    const outcomes: string[] = [];
    await work(slow, 'late', () => 'done', {
      signal: stop.signal,
      lease: '3 s',
      onEnd: (_job, { outcome }) => {
        outcomes.push(outcome);
        stop.abort();
      },
    });
    expect(outcomes).toEqual(['succeeded']);
    const verbs = network.sent.map(({ path }) => path.split('/').at(-1));
    expect(verbs.filter((verb) => verb !== 'claims')).toEqual(['heartbeat', 'complete']);
  });

  test('releases a job that it cannot finish before it stops', async () => {
    await network.add('stopping');
    const stop = new AbortController();
    const outcomes: string[] = [];
    await work(
      network.client,
      'stopping',
      async (_job, { signal }) => {
        stop.abort();
        await untilAborted(signal);
      },
      {
        signal: stop.signal,
        stopTimeout: '10 ms',
        onEnd: (_job, { outcome }) => outcomes.push(outcome),
      },
    );
    expect(outcomes).toEqual(['released']);
    const { jobs } = await network.client.api.listJobs({ queue: 'stopping' });
    expect(jobs).toMatchObject([{ state: 'queued', lease: null }]);
  });

  test('releases the job of a claim that was aborted', async () => {
    await network.add('broken-off');
    network.sent.length = 0;
    const stop = new AbortController();
    network.befall('/claims', 'lost', () => {
      stop.abort();
      throw new TypeError('connection reset');
    });
    await work(network.client, 'broken-off', () => 'never', { signal: stop.signal });
    const { jobs } = await network.client.api.listJobs({ queue: 'broken-off' });
    expect(jobs).toMatchObject([{ state: 'queued', lease: null }]);
    expect(network.sent.some(({ path }) => path.endsWith('/release'))).toBe(true);
  });

  test(
    'ends with the error that onEnd throws, even while it waits for jobs',
    { tags: 'slow' },
    async () => {
      await network.add('told');
      const waits = Promise.withResolvers<void>();
      let claims = 0;
      const client = network.clientWith({
        fetch: async (request) => {
          if (request.url.endsWith('/claims') && (claims += 1) > 1) waits.resolve();
          return await network.fetch(request);
        },
      });
      const endless = new AbortController();
      const working = work(client, 'told', () => waits.promise, {
        signal: endless.signal,
        concurrency: 2,
        onEnd: () => {
          throw new Error('told too much');
        },
      });
      await expect(working).rejects.toThrow('told too much');
      const { jobs } = await network.client.api.listJobs({ queue: 'told' });
      expect(jobs).toMatchObject([{ state: 'succeeded' }]);
    },
  );

  test(
    'begins no further job when onEnd throws, and waits for the running jobs',
    { tags: 'slow' },
    async () => {
      await network.client.enqueue(Array.from({ length: 4 }, () => ({ queue: 'thrown', ...JOB })));
      const thrown = Promise.withResolvers<void>();
      const endless = new AbortController();
      let runs = 0;
      let runsBefore: number | undefined;
      const handler: PullHandler = async () => {
        runs += 1;
        if (runs > 1) await thrown.promise;
      };
      const working = work(network.client, 'thrown', handler, {
        signal: endless.signal,
        concurrency: 2,
        onEnd: () => {
          runsBefore ??= runs;
          thrown.resolve();
          throw new Error('told too much');
        },
      });
      await expect(working).rejects.toThrow('told too much');
      expect(runs).toBe(runsBefore);
      const { jobs } = await network.client.api.listJobs({ queue: 'thrown' });
      expect(jobs.map(({ state }) => state).toSorted()).toEqual(
        [3, 2, 1, 0].map((at) => (at < runs ? 'succeeded' : 'queued')),
      );
    },
  );

  test('polls an empty queue at a steady pace, also with several claims at once', async () => {
    const time = new ManualClock();
    let claims = 0;
    const client = network.clientWith({
      ports: { clock: time, timer: time.timer },
      fetch: async () => ((claims += 1), Response.json({ jobs: [] })),
    });
    const stop = new AbortController();
    const options = { signal: stop.signal, concurrency: 30, batchSize: 10, wait: '0 s' } as const;
    const working = work(client, 'idle', () => 'never', options);
    await time.advance(22_000);
    stop.abort();
    await time.runUntil(working);
    // Three at once, every 5 s.
    expect(claims).toBeGreaterThan(3);
    expect(claims).toBeLessThanOrEqual(15);
    expect(time.sleeping).toBe(0);
  });

  test('ends with an error when its token is refused', async () => {
    const client = network.clientWith({ token: 'nonsense' });
    const endless = new AbortController();
    const working = work(client, 'q', () => 'never', { signal: endless.signal });
    await expect(working).rejects.toMatchObject({ code: 'unauthenticated' });
  });

  test.each([0, 1.5, 101])('refuses a concurrency of %s', async (concurrency) => {
    const { signal } = new AbortController();
    await expect(work(network.client, 'q', () => 1, { signal, concurrency })).rejects.toThrow(
      RangeError,
    );
  });
});

test('onEnd gets only the public fields of a report', async () => {
  await network.client.enqueue([1, 2].map(() => ({ queue: 'fields', ...JOB, orderingKey: 'a' })));
  const stop = new AbortController();
  const results: object[] = [];
  const reject = () => Promise.reject(new PermanentError('No.', { code: 'no' }));
  await work(network.client, 'fields', reject, {
    signal: stop.signal,
    wait: '0 s',
    onEnd: (_job, result) => {
      results.push(result);
      stop.abort();
    },
  });
  expect(results).toStrictEqual([{ outcome: 'dead', code: 'no' }]);
});

test('an async onEnd that rejects stops the worker, and not the process', async () => {
  await network.client.enqueue([{ queue: 'async-end', ...JOB }]);
  const working = work(network.client, 'async-end', () => undefined, {
    signal: new AbortController().signal,
    wait: '0 s',
    onEnd: () => Promise.reject(new Error('The tracker is down.')),
  });
  await expect(working).rejects.toThrow('The tracker is down.');
});
