import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import { enqueue, enqueueBatch } from '../../../../shared/jobs/enqueue.ts';
import type { Job } from '../../../../shared/jobs/schemas.ts';
import { readClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import {
  claimJob,
  eventTypes,
  makeDue,
  newJob,
  tryClaim,
} from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

const error = { code: 'timeout', message: 'No answer.' };
const add = (queue: string, more: Partial<Parameters<typeof newJob>[0]> = {}) =>
  enqueue(db.sql, { job: newJob({ queue, dedup_key: 'K', ...more }), actor: 'test' });

/** leasehold.add_job_with_keys decides which job gets the key. */
describe('a dedup key', () => {
  test('returns the pending or running job with the key, and is free when that job has ended', async () => {
    const first = await add('one');
    expect(await add('one')).toMatchObject({ outcome: 'duplicate', job_id: first.job_id });
    const lease = await claimJob(db.sql, 'one');
    expect(await add('one')).toMatchObject({ outcome: 'duplicate', job_id: first.job_id });
    await callRow(db.sql, 'complete', lease);
    expect(await add('one')).toMatchObject({ outcome: 'created' });
  });

  test.each(['dead', 'cancelled'])('is free when the job is %s', async (end) => {
    const { job_id: jobId } = await add(`end ${end}`);
    if (end === 'cancelled') await callValue(db.sql, 'cancel', { job_id: jobId, actor: 'test' });
    else
      await callRow(db.sql, 'fail', {
        ...(await claimJob(db.sql, `end ${end}`)),
        error,
        class: 'permanent',
      });
    expect(
      (await callValue<'get_job', Job | null>(db.sql, 'get_job', { job_id: jobId }))?.state,
    ).toBe(end);
    expect(await add(`end ${end}`)).toMatchObject({ outcome: 'created' });
  });

  test('a job that waits for a retry keeps its key, and does not block others', async () => {
    const first = await add('retry');
    await callRow(db.sql, 'fail', {
      ...(await claimJob(db.sql, 'retry')),
      error,
      class: 'transient',
    });
    expect(await add('retry')).toMatchObject({ outcome: 'duplicate', job_id: first.job_id });
    const other = await enqueue(db.sql, {
      job: newJob({ queue: 'retry', dedup_key: 'L' }),
      actor: 'test',
    });
    expect((await claimJob(db.sql, 'retry')).job_id).toBe(other.job_id);
    await makeDue(db.pool, first.job_id);
    expect(await claimJob(db.sql, 'retry')).toMatchObject({ job_id: first.job_id, attempt: 2 });
    const { rows } = await db.pool.query(
      `select dedup_key, count(*)::int as live from leasehold.job_state where queue = 'retry' group by 1 order by 1`,
    );
    expect(rows).toEqual([
      { dedup_key: 'K', live: 1 },
      { dedup_key: 'L', live: 1 },
    ]);
  });

  test('replace cancels a pending job for the new one', async () => {
    const old = await add('replace', { payload: 'old', delay_ms: 60_000 });
    const fresh = await add('replace', { payload: 'new', on_duplicate: 'replace' });
    expect(fresh).toMatchObject({ outcome: 'created' });
    expect(await callValue(db.sql, 'get_job', { job_id: old.job_id })).toMatchObject({
      state: 'cancelled',
      reason: `replaced by ${fresh.job_id}`,
    });
    expect(await eventTypes(db.pool, old.job_id)).toEqual(['created', 'cancelled']);
    expect((await claimJob(db.sql, 'replace')).payload).toBe('new');
  });

  test('the same key in two queues is two keys, also if queue and key join to the same text', async () => {
    expect((await add('a')).outcome).toBe('created');
    expect((await add('ab')).outcome).toBe('created');
    const pairs = [
      ['x', 'yz'],
      ['xy', 'z'],
    ] as const;
    for (const [queue, dedupKey] of pairs) {
      expect((await add(queue, { dedup_key: dedupKey })).outcome).toBe('created');
    }
  });

  test('in a batch, the first job gets the key, and repeating the batch changes nothing', async () => {
    const jobs = ['K', 'K', 'L', 'K'].map((dedupKey, i) =>
      newJob({ queue: 'batch', dedup_key: dedupKey, payload: i }),
    );
    const first = await enqueueBatch(db.sql, { jobs, actor: 'test' });
    expect(first.map((one) => one.outcome)).toEqual([
      'created',
      'duplicate',
      'created',
      'duplicate',
    ]);
    expect(first[1]?.job_id).toBe(jobs[0]?.id);
    const again = await enqueueBatch(db.sql, { jobs, actor: 'test' });
    expect(again.map((one) => [one.job_id, one.outcome])).toEqual([
      [jobs[0]?.id, 'exists'],
      [jobs[0]?.id, 'duplicate'],
      [jobs[2]?.id, 'exists'],
      [jobs[0]?.id, 'duplicate'],
    ]);
    const { rows } = await db.pool.query(
      `select count(*)::int as n from leasehold.job_state where queue = 'batch'`,
    );
    expect(rows).toEqual([{ n: 2 }]);
  });

  test('in a batch, the last of several replacements stays, and repeating the batch changes nothing', async () => {
    const queue = 'versions';
    const jobs = ['v1', 'v2', 'v3'].map((payload) =>
      newJob({ queue, dedup_key: 'K', payload, on_duplicate: 'replace' }),
    );
    const outcomes = async (): Promise<unknown> =>
      (await enqueueBatch(db.sql, { jobs, actor: 'test' })).map((one) => [one.job_id, one.outcome]);
    expect(await outcomes()).toEqual(jobs.map(({ id }) => [id, 'created']));
    expect(await outcomes()).toEqual(jobs.map(({ id }) => [id, 'exists']));
    expect(await callValue(db.sql, 'get_job', { job_id: jobs[0]?.id ?? '' })).toMatchObject({
      state: 'cancelled',
      reason: `replaced by ${jobs[1]?.id}`,
    });
    expect(await eventTypes(db.pool, jobs[1]?.id ?? '')).toEqual(['created', 'cancelled']);
    expect((await claimJob(db.sql, queue)).payload).toBe('v3');
    expect(await tryClaim(db.sql, { queue, owner: 'w', claim_id: uuidv7() })).toBeUndefined();
  });

  test('replacing the first job of an ordering key frees the next job of that key', async () => {
    const queue = 'moved';
    const old = await add(queue, { ordering_key: 'A', delay_ms: 60_000 });
    const next = await add(queue, { ordering_key: 'A', dedup_key: 'L' });
    const fresh = await add(queue, { ordering_key: 'B', on_duplicate: 'replace' });
    expect(fresh.outcome).toBe('created');
    expect(
      (await callValue<'get_job', Job | null>(db.sql, 'get_job', { job_id: old.job_id }))?.state,
    ).toBe('cancelled');
    const started = [await claimJob(db.sql, queue), await claimJob(db.sql, queue)];
    expect(new Set(started.map(({ job_id: jobId }) => jobId))).toEqual(
      new Set([next.job_id, fresh.job_id]),
    );
  });

  test('the answer for a duplicate shows the present state of the live job', async () => {
    const { job_id: jobId } = await add('edited', { delay_ms: 60_000 });
    const runAt = new Date((await readClock(db.pool)) + 3_600_000);
    const edit = { run_at: runAt.toISOString(), priority: 'high', actor: 'test' } as const;
    await callValue(db.sql, 'edit_job', { job_id: jobId, ...edit });
    expect(await add('edited')).toMatchObject({
      outcome: 'duplicate',
      job_id: jobId,
      run_at: runAt,
      priority: 'high',
    });
  });

  test.each(['read committed', 'repeatable read', 'serializable'])(
    'a second job with the key waits for the first transaction, and is added if that rolls back (%s)',
    async (level) => {
      const queue = `d3 ${level}`;
      const a = await db.pool.connect();
      const b = await db.pool.connect();
      const call = `select outcome, job_id from leasehold.enqueue(leasehold.new_job_id(), $1, 't', '1', p_dedup_key => 'K')`;
      try {
        await a.query('begin');
        await a.query(call, [queue]);
        await b.query(`begin isolation level ${level}`);
        const second = b.query<{ outcome: string; job_id: string }>(call, [queue]);
        await a.query('rollback');
        const { rows } = await second;
        await b.query('commit');
        expect(rows).toMatchObject([{ outcome: 'created' }]);
        expect(await callValue(db.sql, 'get_job', { job_id: rows[0]?.job_id ?? '' })).toMatchObject(
          {
            state: 'queued',
          },
        );
      } finally {
        a.release();
        b.release();
      }
    },
  );

  test('in a race, every answer names the one job that exists', { tags: 'slow' }, async () => {
    const racers = Array.from({ length: 60 }, (_, i) => add(`race ${i % 3}`));
    const answers = await Promise.all(racers);
    for (const queue of ['race 0', 'race 1', 'race 2']) {
      const ids = new Set(answers.filter((one) => one.queue === queue).map((one) => one.job_id));
      expect(ids.size).toBe(1);
      const [jobId] = ids;
      expect(await callValue(db.sql, 'get_job', { job_id: jobId ?? '' })).toMatchObject({
        state: 'queued',
      });
    }
    expect(answers.filter((one) => one.outcome === 'created')).toHaveLength(3);
  });

  test.each([
    ['', 'dedup_key'],
    ['k'.repeat(201), 'dedup_key'],
    ['a\u0001', 'dedup_key'],
  ])('refuses an invalid key and names the field', async (dedupKey, field) => {
    await expect(add('bad', { dedup_key: dedupKey })).rejects.toThrow(
      new RegExp(`${field}: must be 1 to 200`),
    );
  });

  test('keys are compared exactly, with case, accents and Unicode composition', async () => {
    const keys = ['1', '01', 'é', 'e\u0301', 'K ', 'k', 'x'.repeat(200)];
    for (const dedupKey of keys)
      expect((await add('exact', { dedup_key: dedupKey })).outcome).toBe('created');
    for (const dedupKey of keys)
      expect((await add('exact', { dedup_key: dedupKey })).outcome).toBe('duplicate');
  });
});
