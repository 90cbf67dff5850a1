/** A debounced job that is due keeps its turn, so that a busy queue still runs it. */
// @module-tag slow
import { expect, test } from 'vitest';
import { z } from 'zod';

import { defineJob, defineLimit } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { callRow } from '../../../shared/database/call-sql.ts';
import { advanceAllClocks, NO_GRACE } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { claimJob } from '../../support/sql/lease-core.ts';

const db = await useDatabase();
const FAILS = -1;

const api = defineLimit({ name: 'api', rate: { units: 1, per: '1 min' } });

function createApp(definition: object = {}, options: object = {}) {
  const runs: number[] = [];
  const sync = defineJob({
    type: 'sync',
    schema: z.number(),
    debounce: { key: () => 'a', wait: '5 s' },
    ...definition,
    run: ({ payload }) => {
      runs.push(payload);
      if (payload === FAILS) throw new Error('The service is down.');
    },
  });
  const jobs = leasehold({
    database: db.pool,
    logger: new RecordingLog(),
    ...NO_GRACE,
    jobs: [sync],
    limits: [api],
  });
  /** Adds each change, and then waits out its quiet period, while no worker is free. */
  const change = async (...payloads: number[]) => {
    const ids: string[] = [];
    for (const payload of payloads) {
      ids.push((await jobs.enqueue(sync, payload, options)).id);
      await advanceAllClocks(db.pool, '6 s');
    }
    return ids;
  };
  return { jobs, sync, runs, change };
}

test.for([
  ['no other option', {}],
  ['maxWait', { debounce: { key: () => 'a', wait: '5 s', maxWait: '1 h' } }],
  ['an ordering key', { orderingKey: () => 'o' }],
  ['fair share', { fairShare: () => 'tenant' }],
] as const)(
  'with %s, a due job runs although changes go on, and then the last one runs',
  async ([, more]) => {
    const { jobs, sync, runs, change } = createApp(more);
    await change(1, 2, 3);
    await jobs.enqueue(sync, 4);
    await jobs.runDue();
    expect(runs).toEqual([1]);
    await advanceAllClocks(db.pool, '6 s');
    await jobs.runDue();
    expect(runs).toEqual([1, 4]);
  },
);

test('it keeps its turn behind another job of its ordering key', async () => {
  const { jobs, sync, runs, change } = createApp({}, { orderingKey: 'o' });
  await jobs.enqueue(sync, 0, { orderingKey: 'o', dedupKey: 'other' });
  await change(1, 2);
  await jobs.runDue();
  expect(runs).toEqual([0, 1, 2]);
});

test('it keeps its place in the wait list of a limit', async () => {
  const { jobs, sync, runs, change } = createApp({ limit: api });
  await jobs.enqueue(sync, 0, { dedupKey: 'other' });
  await jobs.runDue();
  for (let n = 1; n <= 12; n += 1) {
    await change(n);
    await jobs.runDue();
  }
  expect(runs).toEqual([0, 1]);
});

test('if it fails, it is not retried, because the newer job does its work', async () => {
  const { jobs, runs, change } = createApp();
  const [first = ''] = await change(FAILS, 2);
  await jobs.runDue();
  expect(runs).toEqual([FAILS, 2]);
  expect(await jobs.get(first)).toMatchObject({ state: 'cancelled' });
});

test('it runs alone, and the newer job runs if it is cancelled or expires', async () => {
  const { jobs, runs, change } = createApp({ expiresIn: '20 s' });
  const [first = ''] = await change(1, 2);
  await jobs.cancel(first);
  await jobs.runDue();
  await change(3, 4, 5, 6, 7);
  await jobs.runDue();
  expect(runs).toEqual([2, 7]);

  const [running] = await change(8, 9);
  const lease = await claimJob(db.sql, 'sync');
  expect(lease.job_id).toBe(running);
  await jobs.runDue();
  expect(runs).toEqual([2, 7]);
  await callRow(db.sql, 'complete', lease);
  await jobs.runDue();
  expect(runs).toEqual([2, 7, 9]);
});

test('a cancel by key stops both jobs', async () => {
  const { jobs, sync, runs, change } = createApp();
  await change(1, 2);
  expect(await jobs.cancel({ job: sync, debounceKey: 'a' })).toMatchObject({ count: 2 });
  await jobs.runDue();
  expect(runs).toEqual([]);
});

test('only the last change runs after a pause, a long transaction or a rollback', async () => {
  const { jobs, sync, runs, change } = createApp();
  await change(1);
  await jobs.queues.pause('sync');
  await change(2, 3);
  await jobs.queues.resume('sync');
  await jobs.runDue();
  expect(runs).toEqual([3]);

  await jobs.transaction(db.pool, async (tx) => {
    await jobs.enqueue(sync, 4, { tx, debounce: { key: 'a', wait: '1 ms' } });
    // Advancing the test clock would also move the start of this transaction.
    const isDue = async () =>
      (await tx.query(`select from leasehold.job_state where run_at < clock_timestamp()`)).rowCount;
    await expect.poll(isDue).toBe(1);
    await jobs.enqueue(sync, 5, { tx });
  });
  await advanceAllClocks(db.pool, '6 s');
  const failing = jobs.transaction(db.pool, async (tx) => {
    await jobs.enqueue(sync, 6, { tx });
    throw new Error('Rolled back.');
  });
  await expect(failing).rejects.toThrow('Rolled back.');
  await jobs.runDue();
  expect(runs).toEqual([3, 5]);
});

test("a job that waits for a retry is replaced, and so is a due job with 'replace'", async () => {
  const { jobs, sync, runs, change } = createApp();
  await change(FAILS);
  await jobs.runDue();
  await advanceAllClocks(db.pool, '1 h');
  await change(2);
  for (const n of [3, 4]) {
    await jobs.enqueue(sync, n, { dedupKey: 'other', onDuplicate: 'replace' });
    await advanceAllClocks(db.pool, '6 s');
  }
  await jobs.runDue({ concurrency: 1 });
  expect(runs).toEqual([FAILS, 2, 4]);
});
