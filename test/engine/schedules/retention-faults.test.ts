import { callRow } from '../../../shared/database/call-sql.ts';
import { describe, expect, test } from 'vitest';

import { retainHourly } from '../../../shared/dispatch/maintenance.ts';
import { useApp } from '../../support/app.ts';
import { advanceClockTo } from '../../support/clock.ts';
import { addOldJob } from './support/old-job.ts';
import type { OldJobOptions } from './support/old-job.ts';
import { TICKING_APP } from './support/with-schedules.ts';

const app = await useApp(TICKING_APP);
const db = app.database;

const oldJob = (days: number, options?: OldJobOptions): Promise<string> =>
  addOldJob(db.pool, 'finished', days, options);

async function left(ids: readonly string[]): Promise<boolean[]> {
  const { rows } = await db.pool.query<{ id: string }>(
    'select id from leasehold.jobs where id = any ($1)',
    [ids],
  );
  return ids.map((id) => rows.some((row) => row.id === id));
}

describe('a job that cannot be deleted does not stop leasehold.remove_jobs', () => {
  test('a job with a locked row is deleted in the next pass', async () => {
    const locked = await oldJob(102);
    const others = [await oldJob(101), await oldJob(100)];
    const holder = await db.pool.connect();
    try {
      await holder.query('begin');
      await holder.query('select 1 from leasehold.jobs where id = $1 for key share', [locked]);
      await callRow(app.http.sql, 'retain', { limit: 1, key_hours: 24 });
      await callRow(app.http.sql, 'retain', { limit: 1, key_hours: 24 });
      expect(await left([locked, ...others])).toEqual([true, false, false]);
    } finally {
      await holder.query('rollback');
      holder.release();
    }
    await callRow(app.http.sql, 'retain', { limit: 1, key_hours: 24 });
    expect(await left([locked])).toEqual([false]);
  });

  test('a job that another table refers to is set aside, with the reason', async () => {
    const kept = await oldJob(102);
    const others = [await oldJob(101), await oldJob(100)];
    const { pool } = db;
    await pool.query('create table invoices (job_id uuid references leasehold.jobs)');
    try {
      await pool.query('insert into invoices values ($1)', [kept]);
      // With a page size of one, this page has no job to delete. So the call asks for the next one.
      expect(await callRow(app.http.sql, 'retain', { limit: 1, key_hours: 24 })).toEqual({
        removed: 0,
        more: true,
      });
      await retainHourly(app.deps());
      expect(await left([kept, ...others])).toEqual([true, false, false]);
      const { rows } = await pool.query(
        'select job_id, error_code from leasehold.quarantined_jobs(10)',
      );
      expect(rows).toEqual([{ job_id: kept, error_code: '23503' }]);
    } finally {
      await pool.query('drop table invoices');
    }
    await advanceClockTo(pool, 'select retry_at from leasehold.quarantine');
    await callRow(app.http.sql, 'retain', { limit: 1, key_hours: 24 });
    expect(await left([kept])).toEqual([false]);
    expect((await pool.query('select 1 from leasehold.quarantine')).rows).toEqual([]);
  });
});

test('if deleting jobs fails, the pass still cleans up the inbox, and then reports the error', async () => {
  const { pool } = db;
  await pool.query(`
    insert into leasehold.inbox_events (consumer, sender, event_id, at) values ('c', '', 'e', now() - interval '100 days')`);
  app.http.endpoint.faults.next(
    { kind: 'sql_error', code: '42883' },
    { match: /leasehold\.retain\(/, times: 1000 },
  );
  await expect(retainHourly(app.deps())).rejects.toMatchObject({ sqlState: '42883' });
  expect((await pool.query('select from leasehold.inbox_events')).rowCount).toBe(0);
});

test('jobs of a deleted queue are deleted after 7 days', async () => {
  const gone = await oldJob(8, { queue: 'deleted' });
  const kept = await oldJob(6, { queue: 'deleted' });
  await oldJob(1, { queue: 'other' });
  await db.pool.query("delete from leasehold.queues where name = 'deleted'");
  await retainHourly(app.deps());
  expect(await left([gone, kept])).toEqual([false, true]);
});

test('the partitions of last week are kept, however short the retention is', async () => {
  const { pool } = db;
  const partitions = async (): Promise<unknown> => {
    const { rows } = await pool.query<{ oid: number }>(
      `select c.oid from pg_class c
       where c.relnamespace = 'leasehold'::regnamespace and c.relispartition and c.relkind = 'r' order by c.oid`,
    );
    return rows;
  };
  await pool.query("insert into leasehold.queues (name, retention_days) values ('short', 1)");
  await callRow(app.http.sql, 'retain', { limit: 100, key_hours: 24 });
  const before = await partitions();
  expect(await callRow(app.http.sql, 'retain', { limit: 100, key_hours: 24 })).toEqual({
    removed: 0,
    more: false,
  });
  expect(await partitions()).toEqual(before);
});
