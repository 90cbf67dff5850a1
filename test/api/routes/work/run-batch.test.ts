import { expect, test, vi } from 'vitest';
import { z } from 'zod';

import { runBatchOnce, runOnce } from '../../../../functions/package/testing.ts';
import { defineJob } from '../../../../shared/handlers/define-job.ts';
import { PermanentError, Snooze } from '../../../../shared/jobs/errors.ts';
import { createRegistry } from '../../../../shared/handlers/registry.ts';
import { makeDue } from '../../../support/sql/lease-core.ts';
import { ManualClock } from '../../../support/manual-clock.ts';
import { useApp } from '../../../support/app.ts';
import { createBatchWork } from '../../support/batch-work.ts';
import { afterStatement } from '../../support/counted-work.ts';

const app = await useApp();

const schema = z.number();

/** A job that records the payloads of each call. A batch with the payload -1 throws. */
function recording(
  type: string,
  batches: number[][],
  options: { queue?: string; batchSize?: number } = {},
) {
  return defineJob({ type, schema, ...options }).implement({
    runBatch: (jobs) => {
      batches.push(jobs.map((job) => job.payload));
      if (jobs.some((job) => job.payload === -1)) throw new Error('poison');
    },
  });
}

test.each([1, 5])(
  'runBatch gets batchSize jobs with one claim and one report (attempts: %i)',
  async (maxAttempts) => {
    const batches: number[][] = [];
    const work = createBatchWork(app, recording(`sized ${maxAttempts}`, batches, { batchSize: 3 }));
    await work.add(4, { max_attempts: maxAttempts });
    expect(await work.poke()).toMatchObject({ jobs_run: 3, more_due: true });
    expect(['claim_as_app', 'complete_batch', 'complete'].map(work.calls)).toEqual([1, 1, 0]);
    expect(await work.poke()).toMatchObject({ jobs_run: 1, more_due: false });
    expect(batches).toEqual([[0, 1, 2], [3]]);
  },
);

test('each job has its own outcome, and a thrown error fails only the rest', async () => {
  const job = defineJob({
    type: 'outcomes',
    schema,
    runBatch: ([good, bad, later]) => {
      good?.succeed('done');
      bad?.fail(new PermanentError('It is bad.', { code: 'bad' }));
      later?.fail(new Snooze('1 h'));
      throw new Error('the rest');
    },
  });
  const work = createBatchWork(app, job);
  await work.add(1, { payload: 'not a number' });
  await work.add(4);
  await work.poke();
  expect(await work.read()).toMatchObject([
    { state: 'dead', attempts: [{ error: { code: 'invalid_payload' } }] },
    { state: 'succeeded', result: 'done' },
    { state: 'dead', attempts: [{ error: { code: 'bad' } }] },
    { state: 'scheduled', attempt: 0 },
    { state: 'retrying', attempts: [{ error: { message: 'the rest' } }] },
  ]);
});

test('in a queue with several types, each handler gets only its own jobs', async () => {
  const batches: number[][] = [];
  const queue = 'mixed';
  const plain = defineJob({ queue, type: 'c', schema, run: (job) => batches.push([job.payload]) });
  const work = createBatchWork(
    app,
    recording('a', batches, { queue }),
    recording('b', batches, { queue }),
    plain,
  );
  for (const type of 'ababc') await work.add(1, { type });
  expect(await work.poke()).toMatchObject({ jobs_run: 5, more_due: false });
  expect(batches).toEqual([[0, 2], [1, 3], [4]]);
});

test('a job that breaks its batch dies alone', async () => {
  const work = createBatchWork(app, recording('poison', []));
  await work.add(1, { max_attempts: 2, payload: -1 });
  await work.add(3, { max_attempts: 2 });
  await work.poke();
  for (const id of work.ids) await makeDue(app.database.pool, id);
  for (const _ of work.ids) await work.poke();
  expect((await work.read()).map((job) => job['state'])).toEqual([
    'dead',
    'succeeded',
    'succeeded',
    'succeeded',
  ]);
});

test(
  'cancelling stops one job, and the batch only when no job is left',
  { tags: 'slow' },
  async () => {
    const stopped: boolean[] = [];
    const time = new ManualClock(Date.now());
    let beats = 0;
    const job = defineJob({
      type: 'cancel',
      schema,
      lease: '30 s',
      runBatch: async (jobs, { signal }) => {
        for (const { id, context } of jobs) {
          await app.call('POST', '/v1/jobs/cancel', { body: { job: id } });
          // Each job that still runs sends its heartbeat. So may one whose report is on its way.
          beats = 0;
          await time.advance(10_000);
          await vi.waitUntil(
            () => context.signal.aborted && beats >= jobs.length - stopped.length,
            10_000,
          );
          stopped.push(signal.aborted);
        }
      },
    });
    const work = createBatchWork(app, job);
    await work.add(2);
    const sql = afterStatement({ app }, 'heartbeat', () => (beats += 1));
    await work.poke({ clock: time, timer: time.timer, sql });
    expect(stopped).toEqual([false, true]);
    expect(await work.read()).toMatchObject([{ state: 'cancelled' }, { state: 'cancelled' }]);
  },
);

test('a batch keeps the concurrency limit of its queue', async () => {
  const batches: number[][] = [];
  await app.call('PUT', '/v1/queues/limited', { body: { concurrency: 2 } });
  const work = createBatchWork(app, recording('limited', batches));
  await work.add(3);
  expect(await work.poke()).toMatchObject({ more_due: true });
  expect(batches).toEqual([[0, 1]]);
});

test('leasehold/testing runs a batch without a database', async () => {
  const job = defineJob({
    type: 'tested',
    schema,
    runBatch: (jobs) => {
      jobs[0]?.succeed(jobs.length);
      jobs[1]?.fail('no');
    },
  });
  expect((await runBatchOnce(job, [1, 2])).outcomes).toEqual([{ result: 2 }, { error: 'no' }]);
  expect((await runOnce(job, 1)).result).toBe(1);
});

test.each([
  [{ run: () => 1 }, 'has both run and runBatch'],
  [{ zone: 'Europe/Oslo' } as object, 'has the unknown option "zone": use type, '],
  [{ batchSize: 0 }, 'from 1 to 100'],
  [{ batchSize: 101 }, 'from 1 to 100'],
])('an invalid definition is refused at the start: %o', (options, message) => {
  expect(() => createRegistry([defineJob({ type: 'x', runBatch: () => 1, ...options })])).toThrow(
    message,
  );
});

test('the worker reports the time of each job, not that of its batch', async () => {
  const time = new ManualClock(Date.now());
  const job = defineJob({
    type: 'timed',
    schema,
    runBatch: async ([quick]) => {
      quick?.fail(new PermanentError('It is bad.', { code: 'bad' }));
      await time.advance(60);
    },
  });
  const work = createBatchWork(app, job);
  await work.add(2);
  await work.poke({ clock: time });
  const { rows } = await app.database.pool.query<{ type: string; run_ms: number }>(
    `select type, run_ms from leasehold.job_events where job_id = any ($1) and run_ms is not null order by run_ms`,
    [work.ids],
  );
  expect(rows).toEqual([
    { type: 'failed', run_ms: 0 },
    { type: 'completed', run_ms: 60 },
  ]);
});
