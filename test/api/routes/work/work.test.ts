import { describe, expect, test } from 'vitest';

import { REPORT_MARGIN_MS } from '../../../../shared/lib/limits.ts';
import { useScriptedWork } from '../../support/scripted-work.ts';

const scripted = await useScriptedWork();

describe('C.2 POST /v1/work takes one job and runs it', () => {
  test('the job succeeds, with its result', async () => {
    scripted.behaviours.set('fine', ({ progress }) => {
      progress('1 of 1');
      return { rows: 3 };
    });
    const id = await scripted.enqueue('fine');
    const left = await scripted.enqueue('fine');
    const { status, body } = await scripted.work();
    expect(status).toBe(200);
    expect(body).toMatchObject({ outcome: 'succeeded', job_id: id, attempt: 1, more_due: true });
    expect(await scripted.job(id)).toMatchObject({
      state: 'succeeded',
      result: { rows: 3 },
      finished_by: 'test-worker',
    });
    expect(await scripted.job(left)).toMatchObject({ state: 'queued', attempt: 0 });
  });

  test('an empty queue is not an error', async () => {
    expect(await scripted.work()).toMatchObject({
      status: 200,
      body: { outcome: 'empty', queue: 'scripted' },
    });
  });

  test('takes no job from a queue without a handler', async () => {
    const id = await scripted.enqueue('fine', { queue: 'elsewhere' });
    const before = scripted.app.http.endpoint.requests;
    const { body } = await scripted.app.call('POST', '/v1/work', {
      body: { queue: 'elsewhere' },
    });
    expect(body).toEqual({ outcome: 'no_handler', queue: 'elsewhere' });
    expect(scripted.app.http.endpoint.requests).toBe(before);
    expect(await scripted.job(id)).toMatchObject({ state: 'queued', attempt: 0 });
  });

  test('the lease ends with the function', async () => {
    let remaining = 0;
    scripted.behaviours.set('look', async () => {
      const { rows } = await scripted.app.database.pool.query<{ seconds: number }>(
        `select extract(epoch from run_at - clock_timestamp())::float8 as seconds
         from leasehold.job_state where lane = 0`,
      );
      remaining = rows[0]?.seconds ?? Number.NaN;
    });
    await scripted.enqueue('look');
    await scripted.work({ invocationMs: 2_500 });
    expect(remaining).toBeGreaterThan(1);
    expect(remaining).toBeLessThanOrEqual(2);
  });

  test('C.2 a function without time left takes no job and spends no attempt', async () => {
    const id = await scripted.enqueue('late');
    const request = await scripted.app.request('POST', '/v1/work', {
      body: { queue: 'scripted' },
    });
    const deps = scripted.app.deps({ invocationMs: REPORT_MARGIN_MS });
    expect((await scripted.app.callApp({ deps }, request)).body).toEqual({
      outcome: 'no_time',
      queue: 'scripted',
    });
    expect(await scripted.job(id)).toMatchObject({ state: 'queued', attempt: 0 });
  });
});

test('S1.16 the response counts jobs that were added while the handler ran, and the dispatcher starts them', async () => {
  scripted.behaviours.set('adds', async () => {
    await scripted.enqueue('fine');
    scripted.app.wakes.length = 0;
  });
  await scripted.enqueue('adds');
  expect((await scripted.work()).body).toMatchObject({ more_due: true });
  expect(Math.min(...scripted.app.wakes)).toBeLessThanOrEqual(Date.now());
});

test.each([
  [{}, 'queue'],
  [{ queue: '..' }, 'queue'],
  [{ queue: 'q', owner: 'me' }, 'owner'],
])('an invalid request is 400: %j', async (body, path) => {
  const { status, body: problem } = await scripted.app.call('POST', '/v1/work', { body });
  expect(status).toBe(400);
  expect(problem['problems']).toMatchObject([{ path }]);
});

test('C.2 a lost answer to a claim wastes no attempt', async () => {
  scripted.behaviours.set('fine', (_context, attempt) => ({ attempt }));
  const id = await scripted.enqueue('fine');
  scripted.app.http.endpoint.faults.next(
    { kind: 'drop_after_commit' },
    { match: /leasehold\.claim/ },
  );
  scripted.app.http.endpoint.faults.next(
    { kind: 'drop_after_commit' },
    { match: /leasehold\.complete/ },
  );
  expect((await scripted.work()).body).toMatchObject({ outcome: 'succeeded', attempt: 1 });
  expect(await scripted.job(id)).toMatchObject({ state: 'succeeded', result: { attempt: 1 } });
});
