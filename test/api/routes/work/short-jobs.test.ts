import { expect, test, vi } from 'vitest';
import { z } from 'zod';

import { callRow } from '../../../../shared/database/call-sql.ts';
import { defineJob } from '../../../../shared/handlers/define-job.ts';
import type { Run } from '../../../../shared/handlers/define-job.ts';
import { LeaseholdError } from '../../../../shared/lib/errors.ts';
import type { Sql } from '../../../../shared/lib/ports.ts';
import { readClock } from '../../../support/clock.ts';
import { useApp } from '../../../support/app.ts';
import { createBatchWork } from '../../support/batch-work.ts';
import { expireOneLease } from '../../support/counted-work.ts';

const app = await useApp({ jobsPerInvocation: 40 });

/** The first job runs alone, because the worker has not timed one yet. It prefetches the others. */
const FIRST = 1;
const SUCCEEDED = { state: 'succeeded', attempt: 1 };
const RELEASED = { state: 'queued', attempt: 0 };

/** Its leases are shorter than the first backoff, so one can expire while a retry still waits. */
function worker(type: string, run: Run<number> = (job) => job.payload, batchSize = 50) {
  return createBatchWork(
    app,
    defineJob({ type, schema: z.number(), run, batchSize, lease: '3 s' }),
  );
}

test('short jobs run in batches, in order, and within the limit of the invocation', async () => {
  let place = 0;
  const work = worker('short', () => place++);
  await work.add(41);
  expect(await work.poke()).toMatchObject({ jobs_run: 40, more_due: true });
  expect(['claim_as_app', 'complete_batch', 'release'].map(work.calls)).toEqual([2, 1, 0]);
  expect(await work.read()).toMatchObject(
    work.ids.map((_, result) => (result < 40 ? { ...SUCCEEDED, result } : { attempts: [] })),
  );
});

test.each([
  ['batchSize 1', 1, 0],
  ['slow jobs', 50, 100],
])('no job is prefetched with %s', async (name, batchSize, ms) => {
  let now = Date.now();
  const work = worker(name, () => (now += ms), batchSize);
  await work.add(5);
  expect(await work.poke({ clock: { now: () => now } })).toMatchObject({ jobs_run: 5 });
  expect(work.calls('claim_as_app')).toBeGreaterThan(5);
});

test('each job of a batch has its own outcome', async () => {
  const work = worker('outcomes', async ({ id, payload }, { lease }) => {
    if (payload === FIRST) throw new Error('broken');
    if (payload === FIRST + 1) await app.call('POST', '/v1/jobs/cancel', { body: { job: id } });
    if (payload === FIRST + 2)
      await callRow(app.database.sql, 'complete', {
        job_id: id,
        owner: lease.owner,
        fencing_token: lease.fencingToken,
        result: 'its own',
      });
    if (payload === FIRST + 3) {
      // A report in flight could read its old lease and then the moved clock, so wait for the earlier ones.
      await vi.waitUntil(
        async () => (await work.read(FIRST + 1))[0]?.['state'] === 'cancelled',
        10_000,
      );
      await expireOneLease(app.database.pool, id);
    }
    return 'returned';
  });
  await work.add(FIRST + 5);
  await work.poke();
  const jobs = await work.read(FIRST);
  expect(jobs).toMatchObject([
    { state: 'retrying', attempt: 1 },
    { state: 'cancelled' },
    { ...SUCCEEDED, result: 'its own' },
    { result: null },
    { ...SUCCEEDED, result: 'returned' },
  ]);
});

test(
  'while a slow job runs, finished jobs are reported and waiting ones are released',
  { tags: 'slow' },
  async () => {
    const slow = Promise.withResolvers<void>();
    const work = worker('one slow', (job) => job.payload === FIRST + 1 && slow.promise);
    await work.add(FIRST + 3);
    let now = Date.now();
    const poked = work.poke({ clock: { now: () => now } });
    await expect
      .poll(() => work.read(FIRST), { timeout: 10_000 })
      .toMatchObject([SUCCEEDED, {}, {}]);
    app.wakes.length = 0;
    now += 1000;
    await expect
      .poll(() => work.read(FIRST), { timeout: 10_000 })
      .toMatchObject([SUCCEEDED, { attempt: 1, result: null }, RELEASED]);
    await expect
      .poll(() => Math.min(...app.wakes))
      .toBeLessThan((await readClock(app.database.pool)) + 1000);
    slow.resolve();
    await poked;
    await work.poke();
    expect(await work.read(FIRST)).toMatchObject([SUCCEEDED, SUCCEEDED, SUCCEEDED]);
  },
);

test('a job on its last attempt is not claimed until a slot is free', async () => {
  const slow = Promise.withResolvers<void>();
  const work = worker('last attempts', (job) => job.payload === FIRST && slow.promise);
  await work.add(FIRST + 1);
  await work.add(2, { max_attempts: 1 });
  const poked = work.poke();
  const unclaimed = { state: 'queued', attempts: [] };
  await expect
    .poll(() => work.read(FIRST), { timeout: 10_000 })
    .toMatchObject([{ state: 'running' }, unclaimed, unclaimed]);
  slow.resolve();
  await poked;
  expect(await work.read(FIRST)).toMatchObject([SUCCEEDED, SUCCEEDED, SUCCEEDED]);
});

for (const code of ['database_error', 'database_unavailable'] as const)
  test(
    `no success is lost when the report of a batch ends with ${code}`,
    code === 'database_unavailable' ? { tags: 'slow' } : {},
    async () => {
      const work = worker(code);
      await work.add(FIRST + 2);
      const errors = [new LeaseholdError(code, 'No.')];
      const sql: Sql = {
        query: async (text, values) => {
          const error = text.includes('complete_batch') ? errors.pop() : undefined;
          if (error !== undefined) throw error;
          return await app.database.sql.query(text, values);
        },
      };
      await work.poke({ sql });
      expect(errors).toEqual([]);
      expect(await work.read(FIRST)).toMatchObject([{ result: FIRST }, { result: FIRST + 1 }]);
    },
  );
