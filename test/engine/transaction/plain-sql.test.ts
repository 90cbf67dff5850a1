/** The SQL in docs/guides/other-languages.md for producers in any language: one select in their own transaction. */
import { describe, expect, test } from 'vitest';
import { callValue } from '../../../shared/database/call-sql.ts';
import { userWith } from '../../support/database.ts';
import { useDatabase } from '../../support/fixture.ts';
import { createNotes, notes } from './support/notes.ts';

const db = await useDatabase({ changesSchema: true });
await createNotes(db.pool);

const ONE_LINE = `select job_id, outcome from leasehold.enqueue(leasehold.new_job_id(), 'emails', 'email.send', '{"to": ["a@example.com", "1"]}')`;

describe('plain SQL', () => {
  test('adds a job in the transaction of the caller', async () => {
    const client = await db.pool.connect();
    await client.query('begin');
    await client.query(`insert into notes (note) values ('order')`);
    const { rows } = await client.query<{ job_id: string; outcome: string }>(ONE_LINE);
    const jobId = rows[0]?.job_id ?? '';
    expect(rows).toEqual([{ job_id: jobId, outcome: 'created' }]);
    expect(await callValue(db.sql, 'get_job', { job_id: jobId })).toBeNull();
    await client.query('commit');
    client.release();
    expect(await callValue(db.sql, 'get_job', { job_id: jobId })).toMatchObject({
      state: 'queued',
      queue: 'emails',
      payload: { to: ['a@example.com', '1'] },
    });
    expect(await notes(db.pool)).toEqual(['order']);
  });

  test('rolls back with the transaction', async () => {
    const client = await db.pool.connect();
    await client.query('begin');
    await client.query(`insert into notes (note) values ('order')`);
    const { rows } = await client.query<{ job_id: string }>(ONE_LINE);
    await client.query('rollback');
    client.release();
    expect(await callValue(db.sql, 'get_job', { job_id: rows[0]?.job_id ?? '' })).toBeNull();
    expect(await notes(db.pool)).toEqual([]);
  });

  test('works for a role that may only add jobs', async () => {
    const client = await db.pool.connect();
    await client.query('begin');
    await client.query(`set local role ${await userWith(db.pool, 'producer')}`);
    const { rows } = await client.query<{ outcome: string }>(ONE_LINE);
    await client.query('commit');
    client.release();
    expect(rows).toMatchObject([{ outcome: 'created' }]);
  });

  test('accepts named arguments for every field of a job', async () => {
    const { rows } = await db.pool.query<{ job_id: string }>(
      `select job_id from leasehold.enqueue(
         leasehold.new_job_id(), 'emails', 'email.send', '{}',
         p_delay_ms => 60000, p_priority => 'high', p_ordering_key => 'customer-7', p_tags => array['welcome'],
         p_actor => 'shop')`,
    );
    expect(await callValue(db.sql, 'get_job', { job_id: rows[0]?.job_id ?? '' })).toMatchObject({
      priority: 'high',
      ordering_key: 'customer-7',
      tags: ['welcome'],
      created_by: 'shop',
    });
  });
});
