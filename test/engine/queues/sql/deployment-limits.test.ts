import { beforeEach, describe, expect, onTestFinished, test } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import { enqueueBatch } from '../../../../shared/jobs/enqueue.ts';
import { advanceClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { addJob, claimJob, newJob } from '../../../support/sql/lease-core.ts';

const db = await useDatabase({ changesSchema: true });

async function setLimit(name: 'max_queues' | 'max_retention_days', value: number): Promise<void> {
  await db.pool.query(`update leasehold.installation set ${name} = $1`, [value]);
}

async function queueCount(): Promise<number> {
  const { rows } = await db.pool.query<{ n: number }>(
    'select count(*)::int as n from leasehold.queues',
  );
  return rows[0]?.n ?? -1;
}

describe('leasehold.check_queue_limit', () => {
  beforeEach(async () => {
    await addJob(db.sql, { queue: 'first' });
    await setLimit('max_queues', await queueCount());
  });

  const refusal = {
    code: 'invalid_request',
    message: expect.stringMatching(/^queue: "one more" cannot be created.*max_queues/) as string,
    problems: [{ path: 'queue', message: expect.any(String) as string }],
  };

  test('no call can create more queues than the limit, and existing queues still work', async () => {
    const queue = 'one more';
    const count = await queueCount();
    await expect(addJob(db.sql, { queue })).rejects.toMatchObject(refusal);
    const jobs = [newJob({ queue: 'first' }), newJob({ queue })];
    await expect(enqueueBatch(db.sql, { jobs, actor: 'test' })).rejects.toMatchObject(refusal);
    await expect(
      callValue(db.sql, 'configure_queue', { queue, settings: { weight: 2 }, actor: 'test' }),
    ).rejects.toMatchObject(refusal);
    await expect(
      db.pool.query(`select leasehold.enqueue(leasehold.new_job_id(), 'one more', 't', '{}')`),
    ).rejects.toThrow('cannot be created');

    await addJob(db.sql, { queue: 'first' });
    await callValue(db.sql, 'configure_queue', {
      queue: 'first',
      settings: { weight: 2 },
      actor: 'test',
    });
    expect(await queueCount()).toBe(count);
  });

  test('deleting an empty queue makes room for another', async () => {
    await setLimit('max_queues', (await queueCount()) + 1);
    await callValue(db.sql, 'configure_queue', { queue: 'empty', settings: {}, actor: 'test' });
    await expect(addJob(db.sql, { queue: 'one more' })).rejects.toMatchObject(refusal);
    expect(await callValue(db.sql, 'delete_queue', { queue: 'empty', actor: 'test' })).toBe(
      'deleted',
    );
    await addJob(db.sql, { queue: 'one more' });
    expect(await callValue(db.sql, 'delete_queue', { queue: 'one more', actor: 'test' })).toBe(
      'has_jobs',
    );
    await claimJob(db.sql, 'one more').then((lease) => callRow(db.sql, 'complete', lease));
    await callValue(db.sql, 'delete_queue', { queue: 'one more', actor: 'test' });
  });

  test('calls at the same time cannot exceed the limit together', async () => {
    const most = (await queueCount()) + 10;
    await setLimit('max_queues', most);
    // On a slow machine, each call must still wait for the one before.
    await db.pool.query(`alter function leasehold.check_queue_limit set lock_timeout = '60s'`);
    onTestFinished(async () => {
      await db.pool.query(`alter function leasehold.check_queue_limit set lock_timeout = '500ms'`);
    });
    const batches = Array.from({ length: 4 }, (_, batch) =>
      enqueueBatch(db.sql, {
        jobs: Array.from({ length: 6 }, (_job, at) => newJob({ queue: `at once ${batch} ${at}` })),
        actor: 'test',
      }),
    );
    const outcomes = await Promise.allSettled(batches);
    expect(outcomes.filter(({ status }) => status === 'fulfilled')).toHaveLength(1);
    expect(await queueCount()).toBeLessThanOrEqual(most);
  });

  test('an open transaction that has created a queue does not stop others', async () => {
    await setLimit('max_queues', 1000);
    const open = await db.pool.connect();
    try {
      await open.query('begin');
      await open.query(`select leasehold.enqueue(leasehold.new_job_id(), 'held open', 't', '{}')`);
      expect(await addJob(db.sql, { queue: 'beside it' })).toBeTruthy();
    } finally {
      await open.query('rollback');
      open.release();
    }
  });
});

describe('retention', () => {
  test('no queue can keep its history longer than the deployment allows', async () => {
    const queue = 'first';
    const days = (retention_days: number) =>
      callValue(db.sql, 'configure_queue', { queue, settings: { retention_days }, actor: 'test' });
    await expect(days(366)).rejects.toMatchObject({
      code: 'invalid_request',
      problems: [{ path: 'retention_days', message: expect.stringContaining('365') as string }],
    });
    expect(await days(365)).toMatchObject({ retention_days: 365 });

    await setLimit('max_retention_days', 90);
    await callRow(db.sql, 'retain', { limit: 100, key_hours: 24 });
    const { rows } = await db.pool.query<{ days: number }>(
      'select max(retention_days) as days from leasehold.queues',
    );
    expect(rows).toEqual([{ days: 90 }]);
  });
});

test('leasehold.chosen_queues prefers queues in use, then those with jobs, then the oldest', async () => {
  await db.pool.query(`insert into leasehold.queues (name) values ('empty')`);
  for (const queue of ['older', 'newer', 'served']) {
    await addJob(db.sql, { queue });
    await advanceClock(db.pool, '1 s');
  }
  await callValue(db.sql, 'configure_queue', {
    queue: 'configured',
    settings: { weight: 2 },
    actor: 'test',
  });
  expect(
    await db.select(`select (queue).name from leasehold.chosen_queues(null, '{served}', 4)`),
  ).toEqual(['served', 'configured', 'older', 'newer']);
});
