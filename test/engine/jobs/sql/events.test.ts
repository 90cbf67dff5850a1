import { describe, expect, test } from 'vitest';

import { callRow } from '../../../../shared/database/call-sql.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { addJob, claimJob, eventTypes } from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

describe('the event log', () => {
  test('S2.5 each change of a job adds one row with actor, time and token, in the same transaction', async () => {
    const jobId = await addJob(db.sql, { queue: 'logged' });
    const job = await claimJob(db.sql, 'logged', 'agent-7');
    await callRow(db.sql, 'heartbeat', { ...job, step: 1 });
    await callRow(db.sql, 'heartbeat', { ...job, step: 2, progress: 'half' });
    const client = await db.pool.connect();
    try {
      await client.query('begin');
      await client.query('select leasehold.complete($1, $2, $3)', [
        jobId,
        'agent-7',
        job.fencing_token,
      ]);
      await client.query('rollback');
    } finally {
      client.release();
    }
    expect(await eventTypes(db.pool, jobId)).toEqual([
      'created',
      'claimed',
      'heartbeat',
      'progressed',
    ]);
    await callRow(db.sql, 'complete', job);
    const { rows } = await db.pool.query(
      `select type, actor, fencing_token, xact_id is not null as placed, at is not null as timed
       from leasehold.job_events where job_id = $1 order by id`,
      [jobId],
    );
    const all = { placed: true, timed: true };
    expect(rows).toEqual([
      { type: 'created', actor: 'test', fencing_token: null, ...all },
      { type: 'claimed', actor: 'agent-7', fencing_token: '1', ...all },
      { type: 'heartbeat', actor: 'agent-7', fencing_token: '1', ...all },
      { type: 'progressed', actor: 'agent-7', fencing_token: '1', ...all },
      { type: 'completed', actor: 'agent-7', fencing_token: '1', ...all },
    ]);
  });

  test('S2.5 leasehold.reject_change: the database refuses to update, delete or truncate events', async () => {
    const jobId = await addJob(db.sql, { queue: 'kept' });
    const refused = { code: 'LH003' };
    await expect(
      db.pool.query(`update leasehold.job_events set actor = 'x' where job_id = $1`, [jobId]),
    ).rejects.toMatchObject(refused);
    await expect(
      db.pool.query('delete from leasehold.job_events where job_id = $1', [jobId]),
    ).rejects.toMatchObject(refused);
    await expect(db.pool.query('truncate leasehold.job_events')).rejects.toMatchObject(refused);
    expect(await eventTypes(db.pool, jobId)).toEqual(['created']);
  });

  test('only the owner can call a routine or read a table', async () => {
    const { rows } = await db.pool.query(
      `select p.proname from pg_proc p
       where p.pronamespace = 'leasehold'::regnamespace and has_function_privilege('public', p.oid, 'execute')
         and p.proname <> 'reject_change'`,
    );
    expect(rows).toEqual([]);
    await db.pool.query('drop role if exists stranger');
    await db.pool.query('create role stranger');
    const client = await db.pool.connect();
    try {
      await client.query('set role stranger');
      await expect(client.query('select * from leasehold.jobs')).rejects.toMatchObject({
        code: '42501',
      });
      await expect(
        client.query(`select leasehold.claim('q', 'w', gen_random_uuid())`),
      ).rejects.toMatchObject({
        code: '42501',
      });
      await client.query('reset role');
    } finally {
      client.release();
    }
  });
});
