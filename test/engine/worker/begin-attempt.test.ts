import { describe, expect, test } from 'vitest';

import { LeaseholdError } from '../../../shared/lib/errors.ts';
import { deferred, scriptedRun } from '../../support/scripted-run.ts';

describe('a job after a slow claim', () => {
  test('starts when its lease is confirmed, and has its whole run time from then', async () => {
    const run = scriptedRun();
    const end = deferred();
    // The claim took 20 seconds, in a queue whose jobs may run for 15 seconds.
    const ended = run.start(() => end.promise, {
      answerMs: 20_000,
      job: {
        runRemainingMs: 15_000,
        runDeadlineAt: new Date(run.time.now() + 15_000),
      },
    });
    await run.time.advance(10_000);
    expect(run.calls.heartbeat.map(({ step }) => step)).toEqual([1, 2]);
    end.resolve();
    expect(await ended).toMatchObject({ outcome: 'succeeded' });
  });

  test('does not start if its lease is not confirmed in time', async () => {
    const run = scriptedRun();
    run.script.heartbeat = () =>
      Promise.reject(new LeaseholdError('database_unavailable', 'The database did not answer.'));
    let runs = 0;
    const ended = run.start(() => (runs += 1), { answerMs: 20_000 });
    await run.time.advance(30_000);
    expect(await ended).toEqual({ outcome: 'lease_lost' });
    expect(runs).toBe(0);
    expect(run.calls.fail).toEqual([]);
    expect(run.time.sleeping).toBe(0);
  });

  test('ends as cancelled if it was cancelled since', async () => {
    const run = scriptedRun();
    run.script.heartbeat = async () => ({
      outcome: 'held',
      leaseExpiresAt: new Date(run.time.now() + 5000),
      leaseRemainingMs: 5000,
      cancelRequested: true,
    });
    run.script.fail = async () => ({ outcome: 'cancelled', moreDue: false });
    let runs = 0;
    expect(await run.start(() => (runs += 1), { answerMs: 20_000 })).toMatchObject({
      outcome: 'cancelled',
    });
    expect(runs).toBe(0);
  });

  test('is returned if the function has less time left than the handler needs', async () => {
    const run = scriptedRun();
    let runs = 0;
    const options = { answerMs: 20_000, invocationMs: 30_000, timeoutSeconds: 15 };
    expect(await run.start(() => (runs += 1), options)).toMatchObject({ outcome: 'released' });
    expect(runs).toBe(0);
  });
});
