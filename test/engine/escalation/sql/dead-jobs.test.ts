import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { callRow, callSql, callValue } from '../../../../shared/database/call-sql.ts';
import type { Args } from '../../../../shared/database/call-sql.ts';
import type { NewJob } from '../../../../shared/jobs/options.ts';
import type { Job, JobPage } from '../../../../shared/jobs/schemas.ts';
import { useDatabase } from '../../../support/fixture.ts';
import {
  addJob,
  claimJob,
  eventTypes,
  expireLease,
  makeDue,
  snapshot,
} from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

const error = { code: 'card_declined', message: 'Declined.' };

/** Adds a job that fails permanently. Returns its id. */
async function addDeadJob(queue: string, more: Partial<NewJob> = {}): Promise<string> {
  const jobId = await addJob(db.sql, { queue, ...more });
  await callRow(db.sql, 'fail', { ...(await claimJob(db.sql, queue)), error, class: 'permanent' });
  return jobId;
}

const retryJobs = (jobIds: readonly string[], perSecond?: number) =>
  callSql(db.sql, 'retry', {
    job_ids: jobIds,
    reason: 'the bug is fixed',
    actor: 'maria',
    per_second: perSecond,
  });

describe('leasehold.bury', () => {
  test('S1.11 a dead job keeps all its data and can be read', async () => {
    const jobId = await addDeadJob('kept', {
      payload: { n: 1 },
      priority: 'high',
      tags: ['vip'],
      dedup_key: 'K',
    });
    expect(await callValue(db.sql, 'get_job', { job_id: jobId })).toMatchObject({
      state: 'dead',
      payload: { n: 1 },
      priority: 'high',
      tags: ['vip'],
      dedup_key: 'K',
      dead: {
        reason: 'permanent_failure',
        error,
        owner: null,
        note: null,
        blocks_ordering_key: false,
        settled: false,
      },
      attempts: [{ error, next_state: 'dead' }],
    });
  });
});

describe('leasehold.retry and leasehold.lock_dedup_keys', () => {
  test('S1.11 a retried job keeps its data and gets all its attempts again, each time', async () => {
    const jobId = await addJob(db.sql, {
      queue: 'g3',
      max_attempts: 3,
      priority: 'low',
      dedup_key: 'D',
      ordering_key: 'O',
      payload: { kept: true },
      headers: { traceparent: 't' },
      tags: ['x'],
    });
    let token = 0;
    for (let round = 0; round < 3; round += 1) {
      for (let attempt = 1; attempt <= 3; attempt += 1) {
        const job = await claimJob(db.sql, 'g3');
        token += 1;
        expect(job).toMatchObject({
          job_id: jobId,
          attempt,
          fencing_token: String(token),
          manual_retries: round,
          priority: 'low',
          payload: { kept: true },
          headers: { traceparent: 't' },
          ordering_key: 'O',
        });
        if (attempt === 2) await expireLease(db.pool, jobId);
        else {
          await callRow(db.sql, 'fail', { ...job, error, class: 'transient' });
          if (attempt < 3) await makeDue(db.pool, jobId);
        }
      }
      expect(await callValue(db.sql, 'get_job', { job_id: jobId })).toMatchObject({
        state: 'dead',
        manual_retries: round,
        dedup_key: 'D',
        tags: ['x'],
      });
      expect(await retryJobs([jobId])).toMatchObject([
        { job_id: jobId, outcome: 'retried', clash: null },
      ]);
      expect(await callValue(db.sql, 'get_job', { job_id: jobId })).toMatchObject({
        state: 'queued',
        attempt: 0,
        manual_retries: round + 1,
      });
    }
    const { rows } = await db.pool.query(
      `select actor, details ->> 'reason' as reason, details ->> 'manual_retries' as manual_retries
       from leasehold.job_events where job_id = $1 and type = 'retried' order by id`,
      [jobId],
    );
    expect(rows).toEqual(
      ['1', '2', '3'].map((manual_retries) => ({
        actor: 'maria',
        reason: 'the bug is fixed',
        manual_retries,
      })),
    );
  });

  test('a retried job keeps its keys', async () => {
    const jobId = await addDeadJob('r4', { dedup_key: 'D', ordering_key: 'O' });
    await retryJobs([jobId]);
    const { rows } = await db.pool.query(
      'select dedup_key, ordering_key, key_seq is not null as placed from leasehold.job_state where job_id = $1',
      [jobId],
    );
    expect(rows).toEqual([{ dedup_key: 'D', ordering_key: 'O', placed: true }]);
  });

  test('S1.11 a job whose dedup key is in use again stays dead, and this is reported', async () => {
    const first = await addDeadJob('clash', { dedup_key: 'K' });
    const free = await addDeadJob('clash');
    const live = await addJob(db.sql, { queue: 'clash', dedup_key: 'K' });
    const answers = await retryJobs([first, free]);
    expect(answers).toEqual(
      expect.arrayContaining([
        { job_id: first, outcome: 'dedup_key_taken', clash: live, queue: null, repeats: null },
        { job_id: free, outcome: 'retried', clash: null, queue: 'clash', repeats: null },
      ]),
    );
    expect(
      (await callValue<'get_job', Job | null>(db.sql, 'get_job', { job_id: first }))?.state,
    ).toBe('dead');
  });

  test('of two dead jobs with the same dedup key, only one is retried', async () => {
    const a = await addDeadJob('pair', { dedup_key: 'K' });
    const b = await addDeadJob('pair', { dedup_key: 'K' });
    const outcomes = (await retryJobs([a, b])).map((one) => String(one.outcome)).sort();
    expect(outcomes).toEqual(['dedup_key_taken', 'retried']);
  });

  test('a retried job, an unknown id and a finished job are reported as not dead', async () => {
    const jobId = await addDeadJob('repeat');
    await retryJobs([jobId]);
    const before = await snapshot(db.pool, jobId);
    const done = await addJob(db.sql, { queue: 'finished' });
    await callRow(db.sql, 'complete', await claimJob(db.sql, 'finished'));
    const unknown = uuidv7();
    const outcomes = await retryJobs([jobId, done, unknown]);
    expect(outcomes.map((one) => one.outcome)).toEqual(['not_dead', 'not_dead', 'not_dead']);
    expect(await snapshot(db.pool, jobId)).toBe(before);
  });

  test('a job is retried once, even if several people do so at the same time', async () => {
    const jobId = await addDeadJob('both');
    const answers = await Promise.all([retryJobs([jobId]), retryJobs([jobId]), retryJobs([jobId])]);
    expect(
      answers
        .flat()
        .map((one) => String(one.outcome))
        .sort(),
    ).toEqual(['not_dead', 'not_dead', 'retried']);
    expect((await eventTypes(db.pool, jobId)).filter((type) => type === 'retried')).toHaveLength(1);
  });

  test('a rate spreads the jobs over time', async () => {
    const ids = [];
    for (let i = 0; i < 5; i += 1) ids.push(await addDeadJob('slow'));
    await retryJobs(ids, 2);
    const { rows } = await db.pool.query(
      `select extract(epoch from max(run_at) - min(run_at))::float as spread from leasehold.job_state where queue = 'slow'`,
    );
    expect(rows).toEqual([{ spread: 2 }]);
  });

  test('S1.11 an invalid reason, list of ids or rate is refused by name', async () => {
    const jobId = await addDeadJob('checked');
    await expect(
      callSql(db.sql, 'retry', { job_ids: [jobId], reason: '', actor: 'm' }),
    ).rejects.toThrow(/reason: must be a non-empty string/);
    await expect(
      callSql(db.sql, 'retry', { job_ids: [], reason: 'r', actor: 'm' }),
    ).rejects.toThrow(/job_ids: must be an array/);
    const tooMany = Array.from({ length: 1001 }, () => jobId);
    await expect(
      callSql(db.sql, 'retry', { job_ids: tooMany, reason: 'r', actor: 'm' }),
    ).rejects.toThrow(/1 to 1000 ids/);
    await expect(
      callSql(db.sql, 'retry', { job_ids: [jobId], reason: 'r', actor: '' }),
    ).rejects.toThrow(/actor/);
    for (const perSecond of [0, 1001]) {
      await expect(
        callSql(db.sql, 'retry', {
          job_ids: [jobId],
          reason: 'r',
          actor: 'm',
          per_second: perSecond,
        }),
      ).rejects.toThrow(/per_second/);
    }
    await expect(
      callSql(db.sql, 'cancel_dead', { job_ids: [jobId], reason: '', actor: 'm' }),
    ).rejects.toThrow(/reason/);
    expect(
      (await callValue<'get_job', Job | null>(db.sql, 'get_job', { job_id: jobId }))?.state,
    ).toBe('dead');
  });
});

describe('leasehold.cancel_dead', () => {
  test('S1.11 a cancelled job ends as cancelled with reason and actor, and a repeat changes nothing', async () => {
    const jobId = await addDeadJob('cancel_dead');
    const give = () =>
      callSql(db.sql, 'cancel_dead', { job_ids: [jobId], reason: 'customer left', actor: 'maria' });
    expect(await give()).toEqual([{ job_id: jobId, outcome: 'cancelled' }]);
    expect(await give()).toEqual([{ job_id: jobId, outcome: 'not_dead' }]);
    expect(await callValue(db.sql, 'get_job', { job_id: jobId })).toMatchObject({
      state: 'cancelled',
      reason: 'customer left',
      finished_by: 'maria',
    });
    expect(await eventTypes(db.pool, jobId)).toEqual([
      'created',
      'claimed',
      'failed',
      'dead',
      'cancelled',
    ]);
  });
});

describe('leasehold.note_dead_job, list_dead_jobs, matching_dead_jobs', () => {
  test('S1.11 a dead job can have an owner and a note', async () => {
    const jobId = await addDeadJob('noted');
    expect(
      await callValue(db.sql, 'note_dead_job', {
        job_id: jobId,
        owner: 'maria',
        note: 'asked the bank',
        actor: 'paul',
      }),
    ).toBe(true);
    expect(
      await callValue(db.sql, 'note_dead_job', {
        job_id: jobId,
        note: 'bank says no',
        actor: 'paul',
        owner: null,
      }),
    ).toBe(true);
    expect(
      (await callValue<'get_job', Job | null>(db.sql, 'get_job', { job_id: jobId }))?.dead,
    ).toMatchObject({
      owner: 'maria',
      note: 'bank says no',
    });
    expect(
      await callValue(db.sql, 'note_dead_job', {
        job_id: uuidv7(),
        note: 'x',
        actor: 'paul',
        owner: null,
      }),
    ).toBe(false);
    await callValue(db.sql, 'note_dead_job', {
      job_id: jobId,
      note: 'n'.repeat(4001),
      actor: 'paul',
      owner: null,
    });
    expect(
      (await callValue<'get_job', Job | null>(db.sql, 'get_job', { job_id: jobId }))?.dead?.note,
    ).toBe('n'.repeat(4000));
    await expect(
      callValue(db.sql, 'note_dead_job', {
        job_id: jobId,
        owner: 'o'.repeat(201),
        actor: 'paul',
        note: null,
      }),
    ).rejects.toThrow(/owner/);
  });

  test('return dead jobs in pages, oldest first, each once', async () => {
    const ids = [];
    for (let i = 0; i < 7; i += 1) ids.push(await addDeadJob('paged'));
    const seen: string[] = [];
    let cursor: string | null = null;
    do {
      const page: JobPage = await callValue(db.sql, 'list_dead_jobs', {
        queue: 'paged',
        limit: 3,
        after: cursor,
      });
      seen.push(...page.jobs.map((job) => job.id));
      cursor = page.next_cursor;
    } while (cursor !== null);
    expect(seen).toEqual(ids);
    for (const limit of [0, 201])
      await expect(
        callValue(db.sql, 'list_dead_jobs', { limit, queue: null, after: null }),
      ).rejects.toThrow(/limit/);
  });

  test('pages of any size return each matching job once, also if jobs died at the same time', async () => {
    const ids = new Set<string>();
    for (let job = 0; job < 6; job += 1) ids.add(await addDeadJob('paged'));
    // Jobs that one statement buries can have the same time. Our clock gives each its own, so round those times.
    await db.pool.query(`update leasehold.job_state set run_at = date_trunc('hour', run_at)`);
    const all = { queue: 'paged', type: null, reason: null, from: null, until: null };
    for (let limit = 1; limit <= ids.size; limit += 1) {
      const seen: unknown[] = [];
      for (let after = {}; ;) {
        const page = await callSql(db.sql, 'matching_dead_jobs', { ...all, limit, ...after });
        const last = page.at(-1);
        if (last === undefined || seen.length > ids.size) break;
        seen.push(...page.map((job) => job.job_id));
        after = { after_at: last.dead_at?.toISOString(), after_id: last.job_id };
      }
      expect(seen.map(String).toSorted()).toEqual([...ids].toSorted());
    }
  });

  test('a filter returns only the jobs that match', async () => {
    const mine = await addDeadJob('filter', { type: 'a' });
    await addDeadJob('filter', { type: 'b' });
    const all = { queue: null, type: null, reason: null, from: null, until: null, limit: 99 };
    const find = async (filter: Partial<Args<'matching_dead_jobs'>>) =>
      (await callSql(db.sql, 'matching_dead_jobs', { ...all, ...filter })).map((job) => job.job_id);
    expect(await find({ queue: 'filter', type: 'a' })).toEqual([mine]);
    expect(await find({ queue: 'filter', reason: 'permanent_failure' })).toHaveLength(2);
    expect(await find({ queue: 'filter', reason: 'lease_expired' })).toEqual([]);
    expect(await find({ queue: 'filter', until: '2020-01-01T00:00:00Z' })).toEqual([]);
    expect(await find({ queue: 'filter', from: '2020-01-01T00:00:00Z' })).toHaveLength(2);
    expect(await find({ limit: 2 })).toHaveLength(2);
  });
});
