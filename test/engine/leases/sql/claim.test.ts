import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import type { Job } from '../../../../shared/jobs/schemas.ts';
import { advanceClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import {
  addJob,
  claimJob,
  eventTypes,
  expireLease,
  makeDue,
  tryClaim,
} from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

const error = { code: 'timeout', message: 'No answer.' };

describe('leasehold.claim', () => {
  test('S1.1 takes one due job of one queue, and leaves no lock and no open transaction', async () => {
    const jobId = await addJob(db.sql, { queue: 'one' });
    await addJob(db.sql, { queue: 'other' });
    const job = await claimJob(db.sql, 'one');
    expect(job).toMatchObject({
      job_id: jobId,
      queue: 'one',
      attempt: 1,
      fencing_token: '1',
    });
    const { rows } = await db.pool.query(
      `select count(*)::int as n from pg_stat_activity
       where datname = current_database() and state like 'idle in transaction%'`,
    );
    expect(rows).toEqual([{ n: 0 }]);
    await db.pool.query('select 1 from leasehold.job_state where job_id = $1 for update nowait', [
      jobId,
    ]);
    expect(await eventTypes(db.pool, jobId)).toEqual(['created', 'claimed']);
  });

  test('S1.6 the lease uses the clock of the database, not of the worker', async () => {
    await callValue(db.sql, 'configure_queue', {
      queue: 'clock',
      settings: { lease_seconds: 40, timeout_seconds: 100 },
      actor: 'test',
    });
    const jobId = await addJob(db.sql, { queue: 'clock' });
    await advanceClock(db.pool, '1 h');
    const job = await claimJob(db.sql, 'clock');
    const { rows } = await db.pool.query(
      `select extract(epoch from run_at - started_at)::int as lease,
         extract(epoch from run_deadline_at - started_at)::int as run,
         abs(extract(epoch from clock_timestamp() - started_at)) < 20 as by_database_clock
       from leasehold.job_state where job_id = $1`,
      [jobId],
    );
    expect(rows).toEqual([{ lease: 40, run: 100, by_database_clock: true }]);
    expect(job).toMatchObject({
      lease_seconds: 40,
      lease_remaining_ms: '40000',
      run_remaining_ms: '100000',
    });
  });

  test('limits the requested lease to the run deadline, and refuses an invalid one', async () => {
    await callValue(db.sql, 'configure_queue', {
      queue: 'bounded',
      settings: { timeout_seconds: 10 },
      actor: 'test',
    });
    await addJob(db.sql, { queue: 'bounded' });
    const ask = { queue: 'bounded', owner: 'w', claim_id: uuidv7() };
    for (const leaseSeconds of [0, 3601]) {
      await expect(tryClaim(db.sql, { ...ask, lease_seconds: leaseSeconds })).rejects.toMatchObject(
        {
          code: 'invalid_request',
        },
      );
    }
    expect(await tryClaim(db.sql, { ...ask, lease_seconds: 3600 })).toMatchObject({
      lease_seconds: 10,
    });
  });

  test('S1.2 the fencing token grows with every claim, and is never used again', async () => {
    const jobId = await addJob(db.sql, { queue: 'tokens', max_attempts: 9 });
    const tokens: string[] = [];
    for (let i = 0; i < 3; i += 1) {
      const job = await claimJob(db.sql, 'tokens');
      tokens.push(job.fencing_token);
      await callRow(db.sql, 'fail', { ...job, error, class: 'transient' });
      await makeDue(db.pool, jobId);
    }
    const crashed = await claimJob(db.sql, 'tokens');
    await expireLease(db.pool, jobId);
    tokens.push(crashed.fencing_token, (await claimJob(db.sql, 'tokens')).fencing_token);
    expect(tokens).toEqual(['1', '2', '3', '4', '5']);
  });

  test('tokens and event ids beyond 2^53 stay exact', async () => {
    await db.pool.query('alter sequence leasehold.job_event_id restart with 9007199254740993');
    const jobId = await addJob(db.sql, { queue: 'big' });
    await db.pool.query(
      'update leasehold.job_state set fencing_token = 9007199254740992 where job_id = $1',
      [jobId],
    );
    const job = await claimJob(db.sql, 'big');
    expect(job.fencing_token).toBe('9007199254740993');
    expect(
      await callRow(db.sql, 'fail', {
        ...job,
        fencing_token: '9007199254740992',
        error,
        class: 'transient',
      }),
    ).toMatchObject({
      outcome: 'lease_lost',
    });
    expect((await callRow(db.sql, 'fail', { ...job, error, class: 'transient' })).outcome).toBe(
      'retrying',
    );
    expect(
      (await callValue<'get_job', Job | null>(db.sql, 'get_job', { job_id: jobId }))?.attempts[0]
        ?.fencing_token,
    ).toBe('9007199254740993');
    const { rows } = await db.pool.query(
      'select id from leasehold.job_events where job_id = $1 order by id',
      [jobId],
    );
    expect(rows).toContainEqual({ id: '9007199254740995' });
  });

  test('does not take delayed jobs early', async () => {
    const jobId = await addJob(db.sql, { queue: 'later', delay_ms: 3_600_000 });
    const { rows: before } = await db.pool.query('select pg_current_wal_lsn() as lsn');
    expect(
      await tryClaim(db.sql, { queue: 'later', owner: 'w', claim_id: uuidv7() }),
    ).toBeUndefined();
    const { rows: after } = await db.pool.query(
      `select (select count(*)::int from leasehold.job_events where job_id = $1) as events`,
      [jobId],
    );
    expect(before).toHaveLength(1);
    expect(after).toEqual([{ events: 1 }]);
  });

  test('writes nothing when there is no job', async () => {
    const client = await db.pool.connect();
    try {
      await client.query('begin');
      await client.query('select * from leasehold.claim($1, $2, $3)', [
        'nothing-here',
        'w',
        uuidv7(),
      ]);
      const { rows } = await client.query('select pg_current_xact_id_if_assigned() as id');
      expect(rows).toEqual([{ id: null }]);
    } finally {
      await client.query('rollback');
      client.release();
    }
  });

  test('a repeated claim id returns the same lease, without a second attempt', async () => {
    const jobId = await addJob(db.sql, { queue: 'lost-answer' });
    await addJob(db.sql, { queue: 'lost-answer' });
    const ask = { queue: 'lost-answer', owner: 'w', claim_id: uuidv7() };
    const first = await tryClaim(db.sql, ask);
    const again = await tryClaim(db.sql, ask);
    expect(again).toMatchObject({ job_id: jobId, fencing_token: '1', attempt: 1 });
    expect(first).toMatchObject({ job_id: jobId });
    expect(await eventTypes(db.pool, jobId)).toEqual(['created', 'claimed']);
  });

  test('a claim id that is used again after its lease gets a new lease', async () => {
    const jobId = await addJob(db.sql, { queue: 'late-repeat' });
    const ask = { queue: 'late-repeat', owner: 'w', claim_id: uuidv7() };
    await tryClaim(db.sql, ask);
    await expireLease(db.pool, jobId);
    expect(await tryClaim(db.sql, ask)).toMatchObject({
      job_id: jobId,
      fencing_token: '2',
      attempt: 2,
    });
  });

  test('takes urgent jobs first, but prefers jobs that have waited long', async () => {
    const low = await addJob(db.sql, { queue: 'ages', priority: 'low' });
    await advanceClock(db.pool, '16 min');
    const urgent = await addJob(db.sql, { queue: 'ages', priority: 'urgent' });
    const high = await addJob(db.sql, { queue: 'ages', priority: 'high' });
    const order = [];
    for (let i = 0; i < 3; i += 1) order.push((await claimJob(db.sql, 'ages')).job_id);
    expect(order).toEqual([low, urgent, high]);
  });

  test('refuses an invalid queue, owner or claim id by name', async () => {
    await expect(tryClaim(db.sql, { queue: 'q', owner: '', claim_id: uuidv7() })).rejects.toThrow(
      /owner/,
    );
    await expect(
      tryClaim(db.sql, { queue: 'q', owner: 'o'.repeat(201), claim_id: uuidv7() }),
    ).rejects.toThrow(/owner/);
    await expect(db.pool.query(`select leasehold.claim('q', 'w', null)`)).rejects.toThrow(
      /claim_id/,
    );
    await expect(
      db.pool.query(`select leasehold.claim(null, 'w', gen_random_uuid())`),
    ).rejects.toThrow(/queue/);
  });
});

test('a claim leaves the older job of another queue alone', async () => {
  const older = await addJob(db.sql, { queue: 'a' });
  const newer = await addJob(db.sql, { queue: 'b' });
  expect(await claimJob(db.sql, 'b')).toMatchObject({ job_id: newer });
  expect(await claimJob(db.sql, 'a')).toMatchObject({ job_id: older });
});
