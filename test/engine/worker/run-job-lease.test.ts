import { describe, expect, test } from 'vitest';

import type { JobContext } from '../../../shared/handlers/context.ts';
import { LeaseholdError } from '../../../shared/lib/errors.ts';
import { settle } from '../../support/manual-clock.ts';
import { deferred, JOB_ID, scriptedRun } from '../../support/scripted-run.ts';

const unavailable = (): LeaseholdError =>
  new LeaseholdError('database_unavailable', 'The database did not answer.');

/** A handler that ends when it is aborted, like a `fetch` with the signal. */
async function untilAborted({ signal }: JobContext): Promise<never> {
  const { promise, reject } = deferred<never>();
  signal.addEventListener('abort', () => reject(signal.reason as Error));
  return await promise;
}

describe('S1.5 a lease is renewed', () => {
  test('until the run deadline, for a handler that reports no progress', async () => {
    const run = scriptedRun();
    const ended = run.start(untilAborted, { timeoutSeconds: 600 });
    await run.time.advance(599_999);
    expect(run.calls.heartbeat).toHaveLength(59); // one every 10 seconds
    expect(run.calls.fail).toEqual([]);
    await run.time.advance(1);
    expect(await ended).toMatchObject({ code: 'run_deadline_exceeded' });
  });

  test('while the last output of its job is stored', async () => {
    const run = scriptedRun();
    const append = async () => {
      await new Promise<void>((resolve) => run.time.timer.after(2000, resolve));
      return { outcome: 'stored', cancel_requested: false } as const;
    };
    // These are 20 calls, which take longer than the lease.
    const write = ({ stream }: JobContext) => {
      for (let value = 0; value < 10_000; value += 1) stream(value, 'values');
    };
    const ended = run.start(write, { output: { append } });
    for (let second = 0; second < 45; second += 1) await run.time.advance(1000);
    expect(await ended).toMatchObject({ outcome: 'succeeded' });
    expect(run.calls.heartbeat.length).toBeGreaterThan(2);
  });

  test('within the step time: after each third of the lease', async () => {
    const run = scriptedRun();
    const end = deferred();
    const ended = run.start(() => end.promise, { progressEverySeconds: 60 });
    await run.time.advance(9_999);
    expect(run.calls.heartbeat).toHaveLength(0);
    await run.time.advance(1);
    expect(run.calls.heartbeat).toEqual([
      { jobId: JOB_ID, owner: 'worker-1', fencingToken: '7', step: 1, leaseSeconds: 30 },
    ]);
    await run.time.advance(20_000);
    expect(run.calls.heartbeat.map(({ step }) => step)).toEqual([1, 2, 3]);
    end.resolve();
    expect(await ended).toMatchObject({ outcome: 'succeeded' });
    expect(run.time.sleeping).toBe(0);
  });

  test('after the step time: only with a new progress text', async () => {
    const run = scriptedRun();
    const end = deferred();
    let progress: (marker: string) => void = () => undefined;
    const ended = run.start(
      async (context) => {
        progress = context.progress;
        await end.promise;
      },
      { progressEverySeconds: 5 },
    );
    await settle();
    progress('1 of 3');
    await run.time.advance(12_000); // new progress since the claim: one heartbeat
    expect(run.calls.heartbeat).toMatchObject([{ step: 1, progress: '1 of 3' }]);
    progress('1 of 3'); // the same text is no progress
    await run.time.advance(12_000);
    expect(run.calls.heartbeat).toHaveLength(1);
    progress('2 of 3');
    await run.time.advance(2_000);
    expect(run.calls.heartbeat).toMatchObject([{}, { step: 2, progress: '2 of 3' }]);
    end.resolve();
    await ended;
  });

  test('a handler that hangs loses its lease, even though its process is alive', async () => {
    const run = scriptedRun();
    const ended = run.start(untilAborted, { progressEverySeconds: 5 });
    await run.time.advance(29_000);
    expect(await ended).toMatchObject({ outcome: 'retrying', code: 'no_progress' });
    expect(run.calls.heartbeat).toHaveLength(0);
  });

  test('the lease cannot be renewed beyond the run deadline', async () => {
    const run = scriptedRun();
    let at = 0;
    const ended = run.start(
      async (context) => {
        const { promise, reject } = deferred<never>();
        context.signal.addEventListener('abort', () => {
          at = run.time.now();
          reject(new Error('stopped'));
        });
        return await promise;
      },
      { timeoutSeconds: 45, progressEverySeconds: 600 },
    );
    const startedAt = run.time.now();
    await run.time.advance(60_000);
    expect(await ended).toMatchObject({ outcome: 'retrying', code: 'run_deadline_exceeded' });
    expect(at - startedAt).toBe(45_000);
    expect(run.calls.heartbeat.length).toBeGreaterThan(2);
  });

  test('the run deadline is also reported for a handler that ignores the signal', async () => {
    const run = scriptedRun();
    const ended = run.start(() => new Promise(() => undefined), {
      timeoutSeconds: 5,
    });
    await run.time.advance(5_500);
    expect(await ended).toMatchObject({ code: 'run_deadline_exceeded' });
    expect(run.calls.fail).toHaveLength(1);
  });

  test.each([
    ['run_deadline_exceeded', { job: { runRemainingMs: 2000 } }],
    ['no_progress', { job: { leaseRemainingMs: 4000 }, progressEverySeconds: 1 }],
  ])('%s is reported before a short lease ends', async (code, options) => {
    const run = scriptedRun();
    void run.start(() => new Promise(() => undefined), options);
    await run.time.advance(Number(Object.values(options.job)[0]) - 50);
    expect(run.calls.fail).toMatchObject([{ error: { code } }]);
  });

  test('a result that comes after the run deadline does not count', async () => {
    const run = scriptedRun();
    const ended = run.start(
      async ({ signal }) => {
        const { promise, resolve } = deferred<string>();
        signal.addEventListener('abort', () => resolve('late'));
        return await promise;
      },
      { timeoutSeconds: 5 },
    );
    await run.time.advance(6_000);
    expect(await ended).toMatchObject({ code: 'run_deadline_exceeded' });
    expect(run.calls.complete).toHaveLength(0);
  });
});

describe('a heartbeat that returns lease_lost', () => {
  test('stops the handler at once, and nothing more is reported', async () => {
    const run = scriptedRun();
    run.script.heartbeat = async () => ({ outcome: 'lease_lost' });
    let abortedAt = 0;
    const startedAt = run.time.now();
    const ended = run.start(async (context) => {
      const { promise, reject } = deferred<never>();
      context.signal.addEventListener('abort', () => {
        abortedAt = run.time.now();
        reject(new Error('fetch aborted'));
      });
      return await promise;
    });
    await run.time.advance(10_000);
    expect(await ended).toEqual({ outcome: 'lease_lost' });
    expect(abortedAt - startedAt).toBe(10_000);
    await run.time.advance(120_000);
    expect(run.calls.heartbeat).toHaveLength(1);
    expect(run.calls.complete).toHaveLength(0);
    expect(run.calls.fail).toHaveLength(0);
    expect(run.time.sleeping).toBe(0);
  });

  test('counts more than a handler that finishes anyway', async () => {
    const run = scriptedRun();
    run.script.heartbeat = async () => ({ outcome: 'lease_lost' });
    const end = deferred<string>();
    const ended = run.start(({ signal }) => {
      signal.addEventListener('abort', () => end.resolve('done anyway'));
      return end.promise;
    });
    await run.time.advance(11_000);
    expect(await ended).toEqual({ outcome: 'lease_lost' });
    expect(run.calls.complete).toHaveLength(0);
  });
});

describe('a heartbeat that fails', () => {
  test('is repeated while the work continues', async () => {
    const run = scriptedRun();
    const held = run.script.heartbeat;
    run.script.heartbeat = async () => {
      throw unavailable();
    };
    const end = deferred();
    let aborted = false;
    const ended = run.start(async ({ signal }) => {
      signal.addEventListener('abort', () => {
        aborted = true;
      });
      await end.promise;
    });
    await run.time.advance(15_000);
    const tries = run.calls.heartbeat.length;
    expect(tries).toBeGreaterThan(3);
    expect(new Set(run.calls.heartbeat.map(({ step }) => step))).toEqual(new Set([1]));
    run.script.heartbeat = held;
    await run.time.advance(20_000);
    expect(aborted).toBe(false);
    expect(run.calls.heartbeat.at(-1)?.step).toBe(2);
    end.resolve();
    expect(await ended).toMatchObject({ outcome: 'succeeded' });
    expect(run.log.events.filter((event) => event === 'heartbeat_failed')).toHaveLength(1);
  });

  test('stops the handler shortly before the lease must be over', async () => {
    const run = scriptedRun();
    run.script.heartbeat = () => new Promise(() => undefined); // no answer at all
    const startedAt = run.time.now();
    let abortedAt = 0;
    const ended = run.start(async (context) => {
      const { promise, reject } = deferred<never>();
      context.signal.addEventListener('abort', () => {
        abortedAt = run.time.now();
        reject(new Error('stopped'));
      });
      return await promise;
    });
    await run.time.advance(30_000);
    expect(await ended).toMatchObject({ outcome: 'retrying', code: 'lease_expired' });
    expect(abortedAt - startedAt).toBe(29_000);
    expect(run.calls.heartbeat).toHaveLength(4);
  });
});

describe('a handler that blocks until its lease is over', () => {
  test('gets lease_lost when it completes, and the worker continues', async () => {
    const run = scriptedRun();
    run.script.complete = async () => ({ outcome: 'lease_lost' });
    const outcome = await run.start(() => {
      run.time.jump(45_000); // no timer could fire
      return 'late';
    });
    expect(outcome).toEqual({ outcome: 'lease_lost' });
    expect(run.calls.fail).toHaveLength(0);
    expect(run.calls.heartbeat).toHaveLength(0);
    expect(run.log.events).toEqual(['job_lease_lost']);
  });

  test('gets unknown if the service fails instead', async () => {
    const run = scriptedRun();
    run.script.complete = async () => {
      throw unavailable();
    };
    const outcome = await run.start(() => {
      run.time.jump(45_000);
      return 'late';
    });
    expect(outcome).toEqual({ outcome: 'unknown' });
  });
});

describe('a report without an answer', () => {
  test('is repeated while the lease is valid, so that the job does not run twice', async () => {
    const run = scriptedRun();
    let failures = 3;
    run.script.complete = async () => {
      if (failures > 0) {
        failures -= 1;
        throw unavailable();
      }
      return { outcome: 'succeeded', moreDue: false };
    };
    const ended = run.start(() => 'done');
    await run.time.advance(5_000);
    expect(await ended).toMatchObject({ outcome: 'succeeded' });
    expect(run.calls.complete).toHaveLength(4);
  });

  test('is not repeated after the lease', async () => {
    const run = scriptedRun();
    run.script.complete = run.script.heartbeat = async () => {
      throw unavailable();
    };
    const ended = run.start(() => 'done');
    await run.time.advance(31_000);
    expect(await ended).toEqual({ outcome: 'unknown' });
  });

  test('does not crash the worker if the database refuses it permanently', async () => {
    const run = scriptedRun();
    run.script.fail = async () => {
      throw new LeaseholdError('database_error', 'no');
    };
    expect(
      await run.start(() => {
        throw new Error('x');
      }),
    ).toEqual({ outcome: 'unknown' });
  });
});

describe('C.2 a run ends before its function', () => {
  test('its lease ends with the function, and the attempt is reported before', async () => {
    const run = scriptedRun();
    const startedAt = run.time.now();
    const held = run.script.heartbeat;
    const leaseEnds: number[] = [];
    run.script.heartbeat = (input) => {
      leaseEnds.push(run.time.now() - startedAt + (input.leaseSeconds ?? 0) * 1000);
      return held(input);
    };
    const ended = run.start(untilAborted, { invocationMs: 35_000, progressEverySeconds: 600 });
    await run.time.advance(33_000);
    await settle();
    expect(await ended).toMatchObject({ code: 'run_deadline_exceeded' });
    expect(run.time.now() - startedAt).toBeLessThan(35_000);
    expect(Math.max(...leaseEnds)).toBeLessThanOrEqual(35_000);
    expect(leaseEnds.length).toBeGreaterThan(1);
  });
});
