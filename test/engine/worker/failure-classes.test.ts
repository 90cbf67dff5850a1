import { describe, expect, test } from 'vitest';
import { z } from 'zod';

import { defineJob } from '../../../shared/handlers/define-job.ts';
import { PermanentError, RetryAfter, Snooze, TransientError } from '../../../shared/jobs/errors.ts';
import { createRegistry } from '../../../shared/handlers/registry.ts';
import { LeaseholdError } from '../../../shared/lib/errors.ts';
import type { Duration } from '../../../shared/lib/time.ts';
import { resultOfThrow } from '../../../shared/leases/handler-result.ts';
import { deferred, JOB_ID, scriptedRun } from '../../support/scripted-run.ts';

const NOW = Date.UTC(2030, 0, 1);

describe('S1.8 each error has a class, which decides about retries', () => {
  test.each([
    ['an error without a class', new Error('x'), 'unknown', 'handler_error'],
    ['a time-out in the handler', AbortSignal.abort().reason, 'unknown', 'handler_error'],
    ['null', null, 'unknown', 'handler_error'],
    [
      'a PermanentError',
      new PermanentError('no', { code: 'card_declined' }),
      'permanent',
      'card_declined',
    ],
    [
      'a TransientError',
      new TransientError('later', { code: 'bank_away' }),
      'transient',
      'bank_away',
    ],
    ['a RetryAfter', new RetryAfter('5 s'), 'transient', 'retry_after'],
    [
      'an unavailable Leasehold database',
      new LeaseholdError('database_unavailable', 'x'),
      'transient',
      'handler_error',
    ],
    [
      'another Leasehold error',
      new LeaseholdError('internal_error', 'x'),
      'unknown',
      'handler_error',
    ],
  ])('%s', (_name, thrown: unknown, failureClass, code) => {
    expect(resultOfThrow(thrown, NOW)).toMatchObject({
      kind: 'failed',
      failureClass,
      error: { code },
    });
  });

  test('the report contains the class', async () => {
    const run = scriptedRun();
    await run.start(() => {
      throw new TransientError('later', { code: 'bank_away' });
    });
    expect(run.calls.fail).toMatchObject([
      { failureClass: 'transient', error: { code: 'bank_away', message: 'later' } },
    ]);
    expect(run.calls.fail[0]).not.toHaveProperty('retryAfterMs');
    expect(run.log.lines.at(-1)).toMatchObject({ fields: { class: 'transient' } });
  });

  test('running out of time is a transient error', async () => {
    const run = scriptedRun();
    const ended = run.start(() => new Promise(() => undefined), { timeoutSeconds: 5 });
    await run.time.advance(6_000);
    await ended;
    expect(run.calls.fail).toMatchObject([
      { failureClass: 'transient', error: { code: 'run_deadline_exceeded' } },
    ]);
  });
});

describe('S1.8 schema versions of a handler', () => {
  test('a job of another version is declined without running, so that a newer deployment can take it', async () => {
    const run = scriptedRun();
    let calls = 0;
    await run.start(() => void (calls += 1), { schemaVersions: [2, 3] });
    expect(calls).toBe(0);
    expect(run.calls.decline).toMatchObject([{ error: { code: 'unsupported_schema_version' } }]);
    expect(run.calls.fail).toEqual([]);
  });

  test('a job of a supported version runs', async () => {
    const run = scriptedRun();
    const outcome = await run.start(() => 'ran', {
      schemaVersions: [2, 3],
      job: { schemaVersion: 3 },
    });
    expect(outcome).toMatchObject({ outcome: 'succeeded' });
  });

  test.each([[[]], [[0]], [[1.5]], [[1_000_001]]])('%j is refused at start', (schemaVersions) => {
    const handler = defineJob({
      queue: 'q',
      type: 't',
      schema: z.unknown(),
      schemaVersions,
      run: () => undefined,
    });
    expect(() => createRegistry([handler])).toThrow('schemaVersions');
  });
});

describe('RetryAfter sets the time of the next attempt', () => {
  test.each<[string, Duration | Date, number]>([
    ['a duration', '1.5 min', 90_000],
    ['a date', new Date(NOW + 1500), 1500],
    ['the past', new Date(NOW - 1), 0],
    ['more than the limit', '52 weeks', 30 * 86_400_000],
  ])('%s', (_name, after, retryAfterMs) => {
    expect(resultOfThrow(new RetryAfter(after), NOW)).toMatchObject({ retryAfterMs });
  });

  test.each([120, 'soon', new Date(Number.NaN)])('%j is refused', (wrong) => {
    const after = wrong as Duration; // the compiler does not see plain JavaScript
    expect(() => new RetryAfter(after)).toThrow(/is not (?:a duration|valid)/);
    expect(() => new Snooze(after, 'x')).toThrow(/is not (?:a duration|valid)/);
  });
});

describe('snooze', () => {
  test('returns the job without reporting a failure', async () => {
    const run = scriptedRun();
    const outcome = await run.start(() => {
      throw new Snooze('1 hour', 'The shop opens at nine.');
    });
    expect(outcome).toEqual({ outcome: 'snoozed', runAt: new Date(run.time.now() + 3_600_000) });
    expect(run.calls.snooze).toEqual([
      {
        jobId: JOB_ID,
        owner: 'worker-1',
        fencingToken: '7',
        delayMs: 3_600_000,
        reason: 'The shop opens at nine.',
      },
    ]);
    expect(run.calls.fail).toHaveLength(0);
  });

  test.each<[string, Duration | Date, number]>([
    ['no time, which would cause a busy loop', '0 s', 1000],
    ['the past', new Date(NOW - 1), 1000],
    ['twenty years', '1040 weeks', 3660 * 86_400_000],
  ])('of %s is changed to a valid time', (_name, after, delayMs) => {
    expect(resultOfThrow(new Snooze(after, 'x'), NOW)).toMatchObject({ kind: 'snoozed', delayMs });
  });

  test('can return cancelled, lease_lost or unknown, like any report', async () => {
    for (const outcome of ['cancelled', 'lease_lost'] as const) {
      const run = scriptedRun();
      run.script.snooze = async () => ({ outcome });
      const ended = await run.start(() => {
        throw new Snooze('1 s', 'x');
      });
      expect(ended).toEqual({ outcome });
    }
    const run = scriptedRun();
    run.script.snooze = run.script.heartbeat = async () => {
      throw new LeaseholdError('database_unavailable', 'x');
    };
    const ended = run.start(() => {
      throw new Snooze('1 s', 'x');
    });
    await run.time.advance(60_000);
    expect(await ended).toEqual({ outcome: 'unknown' });
  });

  test('needs no reason', async () => {
    const run = scriptedRun();
    expect(
      await run.start(() => {
        throw new Snooze('5 s');
      }),
    ).toMatchObject({ outcome: 'snoozed' });
  });

  test('shortens its reason to a text that can be stored', async () => {
    const run = scriptedRun();
    await run.start(() => {
      throw new Snooze('1 s', `a\u0000${'b'.repeat(5000)}`);
    });
    expect(run.calls.snooze[0]?.reason?.length).toBeLessThanOrEqual(1000);
    expect(run.calls.snooze[0]?.reason).not.toContain('\u0000');
  });
});

describe('a job that is cancelled while it runs', () => {
  const cancelAtHeartbeat = (run: ReturnType<typeof scriptedRun>): void => {
    run.script.heartbeat = async () => ({
      outcome: 'held',
      leaseExpiresAt: new Date(run.time.now() + 30_000),
      leaseRemainingMs: 30_000,
      cancelRequested: true,
    });
    run.script.fail = async () => ({ outcome: 'cancelled', moreDue: false });
    run.script.complete = async () => ({ outcome: 'cancelled', moreDue: true });
  };

  test('the handler gets the signal with the reason, and the attempt is reported', async () => {
    const run = scriptedRun();
    cancelAtHeartbeat(run);
    let reason: unknown;
    const ended = run.start(async ({ signal }) => {
      const { promise, reject } = deferred<never>();
      signal.addEventListener('abort', () => {
        reason = signal.reason;
        reject(signal.reason as Error);
      });
      return await promise;
    });
    await run.time.advance(10_000);
    expect(await ended).toEqual({ outcome: 'cancelled' });
    expect(reason).toMatchObject({ name: 'AbortError', why: 'cancelled' });
    expect(reason).toBeInstanceOf(DOMException);
    expect(run.calls.fail).toMatchObject([{ error: { code: 'cancelled' } }]);
    expect(run.calls.heartbeat).toHaveLength(1);
    expect(run.log.events).toEqual(['handler_stopped', 'job_cancelled']);
  });

  test('the result is stored if a handler that has not read its signal finishes anyway', async () => {
    const run = scriptedRun();
    cancelAtHeartbeat(run);
    const end = deferred<string>();
    const ended = run.start(() => end.promise);
    await run.time.advance(10_000);
    end.resolve('nearly done');
    expect(await ended).toEqual({ outcome: 'cancelled', moreDue: true });
    expect(run.calls.complete).toMatchObject([{ result: 'nearly done' }]);
    expect(run.calls.fail).toHaveLength(0);
  });

  test('after the last heartbeat, completing returns cancelled', async () => {
    const run = scriptedRun();
    run.script.complete = async () => ({ outcome: 'cancelled', moreDue: true });
    expect(await run.start(() => 'done')).toEqual({ outcome: 'cancelled', moreDue: true });
    expect(run.log.events).toEqual(['job_cancelled']);
  });
});
