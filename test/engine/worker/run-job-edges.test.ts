import { describe, expect, test } from 'vitest';
import { z } from 'zod';

import type { JobContext } from '../../../shared/handlers/context.ts';
import { LeaseholdError } from '../../../shared/lib/errors.ts';
import {
  ABORT_GRACE_MS,
  LEASE_MARGIN_MS,
  REPORT_MARGIN_MS,
  REPORT_RETRY_MS,
} from '../../../shared/lib/limits.ts';
import { settle } from '../../support/manual-clock.ts';
import { deferred, scriptedRun } from '../../support/scripted-run.ts';
import type { ScriptedRun } from '../../support/scripted-run.ts';

/** A handler that stores when it was stopped, and then ends. */
function recordStop(run: ScriptedRun): {
  readonly at: () => number;
  readonly handler: (context: JobContext) => Promise<never>;
} {
  const startedAt = run.time.now();
  let stoppedAt = Number.NaN;
  return {
    at: () => stoppedAt - startedAt,
    handler: async ({ signal }) => {
      const { promise, reject } = deferred<never>();
      signal.addEventListener('abort', () => {
        stoppedAt = run.time.now();
        reject(new Error('stopped'));
      });
      return await promise;
    },
  };
}

function refusing(code: 'database_error' | 'invalid_request' | 'database_unavailable') {
  return async (): Promise<never> => {
    throw new LeaseholdError(code, 'no');
  };
}

describe('the run time of an attempt', () => {
  test('ends before the run deadline of the queue, with time left to report', async () => {
    const run = scriptedRun();
    const stop = recordStop(run);
    const ended = run.start(stop.handler, {
      job: { runRemainingMs: 25_000, leaseRemainingMs: 600_000 },
    });
    await run.time.advance(25_000);
    expect(await ended).toMatchObject({ outcome: 'retrying', code: 'run_deadline_exceeded' });
    expect(stop.at()).toBe(25_000 - REPORT_MARGIN_MS);
    expect(run.calls.fail).toMatchObject([{ failureClass: 'transient' }]);
  });

  test('ends at the deadline even while a heartbeat is being repeated', async () => {
    const run = scriptedRun();
    run.script.heartbeat = refusing('database_unavailable');
    const stop = recordStop(run);
    const ended = run.start(stop.handler, { timeoutSeconds: 15 });
    await run.time.advance(15_000);
    expect(await ended).toMatchObject({ code: 'run_deadline_exceeded' });
    expect(stop.at()).toBe(15_000);
  });

  test('includes the check of the payload: without time left, the handler does not start', async () => {
    const run = scriptedRun();
    const checked = deferred<boolean>();
    let started = false;
    const ended = run.start(
      () => {
        started = true;
      },
      { timeoutSeconds: 5, schema: z.unknown().refine(() => checked.promise) },
    );
    await run.time.advance(5_000);
    checked.resolve(true);
    await run.time.advance(ABORT_GRACE_MS);
    expect(await ended).toMatchObject({ code: 'run_deadline_exceeded' });
    expect(started).toBe(false);
  });

  test('gives a stopped handler only a short time to end', async () => {
    const run = scriptedRun();
    let reported = false;
    const ended = run
      .start(() => new Promise(() => undefined), { timeoutSeconds: 5 })
      .finally(() => {
        reported = true;
      });
    await run.time.advance(5_000 + ABORT_GRACE_MS - 1);
    expect(reported).toBe(false);
    await run.time.advance(1);
    expect(await ended).toMatchObject({ code: 'run_deadline_exceeded' });
  });
});

describe('the lease of an attempt', () => {
  test('is renewed by the lease time of the handler', async () => {
    const run = scriptedRun();
    const end = deferred();
    const ended = run.start(() => end.promise, { leaseSeconds: 90 });
    await run.time.advance(10_000);
    expect(run.calls.heartbeat).toMatchObject([{ leaseSeconds: 90 }]);
    end.resolve();
    await ended;
  });

  test('counts from the sending of the heartbeat, not from its answer', async () => {
    const run = scriptedRun();
    const held = run.script.heartbeat;
    run.script.heartbeat = async (input) => {
      run.script.heartbeat = () => new Promise(() => undefined);
      await run.time.timer.sleep(5_000);
      return await held(input);
    };
    const stop = recordStop(run);
    const ended = run.start(stop.handler);
    await run.time.advance(60_000);
    expect(await ended).toMatchObject({ code: 'lease_expired' });
    expect(stop.at()).toBe(10_000 + 30_000 - LEASE_MARGIN_MS);
  });

  test('that ends after new progress is reported as expired, not as no progress', async () => {
    const run = scriptedRun();
    let progress: JobContext['progress'] = () => undefined;
    const stop = recordStop(run);
    const ended = run.start(
      (context) => {
        ({ progress } = context);
        return stop.handler(context);
      },
      { progressEverySeconds: 5 },
    );
    await run.time.advance(12_000); // no first heartbeat, because there was no progress
    progress('moved');
    await run.time.advance(2_000);
    expect(run.calls.heartbeat).toHaveLength(1);
    run.time.jump(45_000); // the process did not run
    await run.time.advance(0);
    expect(await ended).toMatchObject({ code: 'lease_expired' });
  });

  test('that ends without progress stops the run, and a return on that signal is no success', async () => {
    const run = scriptedRun();
    const ended = run.start(
      async ({ signal }) => {
        const { promise, resolve } = deferred<string>();
        signal.addEventListener('abort', () => resolve('done'));
        return await promise;
      },
      { progressEverySeconds: 5 },
    );
    await run.time.advance(30_000);
    expect(await ended).toMatchObject({ outcome: 'retrying', code: 'no_progress' });
    expect(run.calls.complete).toEqual([]);
  });
});

describe('the report of an attempt', () => {
  test('is not repeated after the function ends, even if the lease is still valid', async () => {
    const run = scriptedRun();
    run.script.complete = refusing('database_unavailable');
    const ended = run.start(() => 'done', { invocationMs: 10_000 });
    await run.time.advance(10_000);
    expect(await ended).toEqual({ outcome: 'unknown' });
    expect(run.calls.complete).toHaveLength(10_000 / REPORT_RETRY_MS);
  });

  test('is sent once when the database refuses it without a result', async () => {
    const run = scriptedRun();
    run.script.complete = refusing('database_error');
    expect(await run.start(() => undefined)).toEqual({ outcome: 'unknown' });
    expect(run.calls.complete).toHaveLength(1);
  });

  test('is sent again without the result when the database refuses the result', async () => {
    const run = scriptedRun();
    const { complete } = run.script;
    run.script.complete = (input) =>
      input.result === undefined ? complete(input) : refusing('invalid_request')();
    const ended = run.start(() => 'odd');
    await settle();
    expect(await ended).toMatchObject({ outcome: 'succeeded' });
    expect(run.calls.complete).toHaveLength(2);
  });
});
