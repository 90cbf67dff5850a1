import { describe, expect, test } from 'vitest';
import { z } from 'zod';

import type { JobContext } from '../../../shared/handlers/context.ts';
import { PermanentError } from '../../../shared/jobs/errors.ts';
import { LeaseholdError } from '../../../shared/lib/errors.ts';
import { deferred, JOB_ID, scriptedRun } from '../../support/scripted-run.ts';

const unavailable = (): LeaseholdError =>
  new LeaseholdError('database_unavailable', 'The database did not answer.');

describe('an attempt', () => {
  test('gives the handler its idempotency key and fencing token', async () => {
    const run = scriptedRun();
    let seen: JobContext | undefined;
    const outcome = await run.start((context) => {
      seen = context;
      context.log.info('hello', { job_id: 'forged', rows: 3 });
      return { done: true };
    });
    expect(outcome).toEqual({ outcome: 'succeeded' });
    expect(seen).toMatchObject({ idempotencyKey: JOB_ID, fencingToken: '7' });
    expect(run.calls.complete).toEqual([
      { jobId: JOB_ID, owner: 'worker-1', fencingToken: '7', result: { done: true }, runMs: 0 },
    ]);
    expect(run.log.lines[0]).toEqual({
      level: 'info',
      event: 'hello',
      fields: { rows: 3, job_id: JOB_ID, queue: 'q', type: 't', attempt: 2 },
    });
    expect(run.time.sleeping).toBe(0);
  });

  test('with an invalid payload is declined, and names the fields', async () => {
    const run = scriptedRun();
    let started = false;
    const outcome = await run.start(
      () => {
        started = true;
      },
      { schema: z.strictObject({ to: z.email() }) },
    );
    expect(started).toBe(false);
    expect(outcome).toMatchObject({ outcome: 'retrying' });
    expect(run.calls.decline).toMatchObject([
      {
        error: {
          code: 'invalid_payload',
          problems: [
            { path: 'to', message: expect.any(String) as string },
            { path: 'secret', message: 'is not a known field' },
          ],
        },
      },
    ]);
  });

  test('of an unknown type is declined, so that a newer deployment can take the job', async () => {
    const run = scriptedRun();
    const outcome = await run.start(() => undefined, { job: { type: 'other' } });
    expect(outcome).toMatchObject({ outcome: 'retrying', code: 'unknown_type' });
    expect(run.calls.decline).toMatchObject([{ error: { code: 'unknown_type' } }]);
    expect(run.calls.fail).toEqual([]);
  });

  test('whose payload schema throws fails like any other', async () => {
    const run = scriptedRun();
    const schema = z.unknown().refine(() => {
      throw new Error('bad schema');
    });
    await run.start(() => undefined, { schema });
    expect(run.calls.fail).toMatchObject([
      { failureClass: 'unknown', error: { message: 'bad schema' } },
    ]);
  });

  test('is not retried after a PermanentError', async () => {
    const run = scriptedRun();
    run.script.fail = async () => ({ outcome: 'dead', moreDue: true });
    const outcome = await run.start(() => {
      throw new PermanentError('no', { code: 'card_declined' });
    });
    expect(outcome).toEqual({ outcome: 'dead', code: 'card_declined', moreDue: true });
    expect(run.calls.fail).toMatchObject([
      { failureClass: 'permanent', error: { code: 'card_declined' } },
    ]);
  });
});

describe('any thrown value ends the attempt as failed, and frees the lease', () => {
  test.each([
    ['null', null],
    ['undefined', undefined],
    ['text', 'text'],
    ['0', 0],
    ['{}', {}],
    ['a symbol', Symbol('x')],
    ['an empty error', new Error('')],
  ])('%s', async (_name, thrown) => {
    for (const asPromise of [true, false]) {
      const run = scriptedRun();
      const outcome = await run.start(() => {
        if (asPromise) return Promise.reject(thrown as Error);
        throw thrown as Error;
      });
      expect(outcome).toMatchObject({ outcome: 'retrying', code: 'handler_error' });
      expect(run.calls.fail).toHaveLength(1);
      expect(run.calls.fail[0]?.error.message).not.toBe('');
    }
  });
});

test('the log names the job and its queue, without payload and error text', async () => {
  const run = scriptedRun();
  const error = new Error('secret-error-text');
  error.cause = error;
  await run.start(() => {
    throw error;
  });
  expect(run.calls.fail[0]?.error.message).toBe('secret-error-text');
  expect(run.log.lines).toEqual([
    {
      level: 'warn',
      event: 'job_failed',
      fields: {
        code: 'handler_error',
        class: 'unknown',
        job_id: JOB_ID,
        queue: 'q',
        type: 't',
        attempt: 2,
      },
    },
  ]);
  expect(run.log.text).not.toContain('secret-error-text');
});

test('S1.18 payload and error text never appear in the log', async () => {
  const run = scriptedRun();
  run.script.fail = run.script.heartbeat = async () => {
    throw unavailable();
  };
  const ended = run.start(() => {
    throw new Error('secret-error-text');
  });
  await run.time.advance(60_000);
  expect(await ended).toEqual({ outcome: 'unknown' });
  expect(run.log.text).not.toMatch(/secret-error-text|payload-text/);
});

describe('a job whose result cannot be stored succeeds, and runs once', () => {
  test('a Response in the result', async () => {
    const run = scriptedRun();
    let runs = 0;
    const outcome = await run.start(() => {
      runs += 1;
      return { text: new Response() };
    });
    expect(outcome).toMatchObject({
      outcome: 'succeeded',
      resultProblem: expect.any(String) as string,
    });
    expect(runs).toBe(1);
    expect(run.calls.complete).toMatchObject([{ resultProblem: expect.any(String) as string }]);
    expect(run.calls.complete[0]).not.toHaveProperty('result');
  });

  test('a result that only the database refuses', async () => {
    const run = scriptedRun();
    run.script.complete = async ({ result }) => {
      if (result !== undefined) throw new LeaseholdError('database_error', 'no');
      return { outcome: 'succeeded', moreDue: false };
    };
    expect(await run.start(() => 'fine')).toMatchObject({ outcome: 'succeeded' });
    expect(run.calls.complete).toHaveLength(2);
    expect(run.calls.complete[1]).toMatchObject({
      resultProblem: 'The database rejected the result.',
    });
  });

  test('a NUL in a progress text is removed', async () => {
    const run = scriptedRun();
    const end = deferred();
    const ended = run.start(async ({ progress }) => {
      progress(`half\u0000way${'x'.repeat(1000)}`);
      await end.promise;
    });
    await run.time.advance(10_000);
    end.resolve();
    await ended;
    expect(run.calls.heartbeat[0]?.progress).toMatch(/^halfwayx+…$/);
    expect(run.calls.heartbeat[0]?.progress?.length).toBeLessThanOrEqual(200);
  });
});
