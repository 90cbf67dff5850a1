import { describe, expect, test } from 'vitest';

import { callRow, callSql, callValue } from '../../../../shared/database/call-sql.ts';
import { runDeferredWork } from '../../../../shared/dispatch/poll.ts';
import type { QueueSettings } from '../../../../shared/queues/settings.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { addJob, claimJob } from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

const updateQueue = (queue: string, settings: QueueSettings): Promise<unknown> =>
  callValue(db.sql, 'configure_queue', { queue, settings, actor: 'maria' });
const freeWaitingJobs = (queue: string, limit = 200) =>
  callRow(db.sql, 'free_keys', { queue, limit, actor: 'tick' });
const queuesToFree = async (): Promise<readonly string[]> =>
  (await runDeferredWork(db.sql)).keys_to_free ?? [];

// runDeferredWork gets these names from leasehold.queues_to_free.
describe('changed settings free waiting jobs', () => {
  test('a higher key_concurrency: in steps, and each call continues after the last one', async () => {
    const queue = 'more at a time';
    for (const orderingKey of ['A', 'A', 'A', 'B', 'B', 'C']) {
      await addJob(db.sql, { queue, ordering_key: orderingKey });
    }
    expect(await queuesToFree()).toEqual([]);
    await updateQueue(queue, { key_concurrency: 2 });
    expect(await queuesToFree()).toEqual([queue]);
    expect(await freeWaitingJobs(queue, 1)).toEqual({ freed: 1, state: 'more' });
    expect(await freeWaitingJobs(queue, 2)).toEqual({ freed: 1, state: 'more' });
    expect(await freeWaitingJobs(queue, 2)).toEqual({ freed: 0, state: 'done' });
    expect(await queuesToFree()).toEqual([]);
    for (let i = 0; i < 5; i += 1) await claimJob(db.sql, queue);
    expect(await freeWaitingJobs(queue)).toEqual({ freed: 0, state: 'done' });
    await updateQueue(queue, { key_concurrency: 1 });
    expect(await queuesToFree()).toEqual([]);
  });

  test('key_after_death: continue: dead jobs no longer block their keys', async () => {
    const queue = 'goes on';
    await addJob(db.sql, { queue, ordering_key: 'A' });
    const next = await addJob(db.sql, { queue, ordering_key: 'A' });
    await addJob(db.sql, { queue, ordering_key: 'B' });
    const error = { code: 'broken', message: 'No.' };
    for (let i = 0; i < 2; i += 1) {
      await callRow(db.sql, 'fail', {
        ...(await claimJob(db.sql, queue)),
        error,
        class: 'permanent',
      });
    }
    expect(await callSql(db.sql, 'blocked_keys', { queue, limit: 10, after: null })).toMatchObject([
      { ordering_key: 'A' },
    ]);
    await updateQueue(queue, { key_after_death: 'continue' });
    expect(await freeWaitingJobs(queue)).toEqual({ freed: 1, state: 'done' });
    expect((await claimJob(db.sql, queue)).job_id).toBe(next);
    const later = await addJob(db.sql, { queue, ordering_key: 'B' });
    expect((await claimJob(db.sql, queue)).job_id).toBe(later);
  });

  test('a job that is locked by a transaction does not stop the others, and is tried again', async () => {
    const queue = 'held';
    for (const orderingKey of ['A', 'A', 'B', 'B'])
      await addJob(db.sql, { queue, ordering_key: orderingKey });
    await updateQueue(queue, { key_concurrency: 2 });
    const producer = await db.pool.connect();
    await producer.query('begin');
    await producer.query(
      `select from leasehold.job_state where queue = $1 and ordering_key = 'A' for update`,
      [queue],
    );
    expect(await freeWaitingJobs(queue)).toEqual({ freed: 1, state: 'busy' });
    expect(await queuesToFree()).toEqual([queue]);
    await producer.query('rollback');
    producer.release();
    expect(await freeWaitingJobs(queue)).toEqual({ freed: 1, state: 'done' });
  });
});
