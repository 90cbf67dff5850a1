import { callRow } from '../../../shared/database/call-sql.ts';
import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { retainHourly, runMaintenance } from '../../../shared/dispatch/maintenance.ts';
import { MAX_RETENTION_CALLS, MAX_RETENTION_ROWS } from '../../../shared/lib/limits.ts';
import { useApp } from '../../support/app.ts';
import { eventTypes } from '../../support/sql/lease-core.ts';
import { addOldJob } from './support/old-job.ts';
import type { OldJobOptions } from './support/old-job.ts';
import { TICKING_APP } from './support/with-schedules.ts';

const app = await useApp(TICKING_APP);
const db = app.database;

const oldJob = (
  state: 'live' | 'dead' | 'finished',
  days: number,
  options?: OldJobOptions,
): Promise<string> => addOldJob(db.pool, state, days, options);

async function left(ids: readonly string[]): Promise<boolean[]> {
  const { rows } = await db.pool.query<{ id: string }>(
    'select id from leasehold.jobs where id = any ($1)',
    [ids],
  );
  return ids.map((id) => rows.some((row) => row.id === id));
}

describe('retention never deletes a live or a dead job', () => {
  test('even after a year, while finished jobs of the same age are deleted', async () => {
    const live = await oldJob('live', 365);
    const dead = await oldJob('dead', 365);
    const finished = await oldJob('finished', 365);
    const lately = await oldJob('finished', 365, { finishedDaysAgo: 1 });
    const young = await oldJob('finished', 6);
    expect(await retainHourly(app.deps())).toMatchObject({ ran: true, finished: true });
    expect(await left([live, dead, finished, lately, young])).toEqual([
      true,
      true,
      false,
      true,
      true,
    ]);
    const { rows } = await db.pool.query(
      "select job_id from leasehold.job_tags where tag = 'old' and job_id = $1",
      [finished],
    );
    expect(rows).toEqual([]);
  });

  test('retention follows the setting of each queue', async () => {
    const kept = await oldJob('finished', 6, { queue: 'long' });
    const gone = await oldJob('finished', 6, { queue: 'short' });
    await db.pool.query("update leasehold.queues set retention_days = 5 where name = 'short'");
    await retainHourly(app.deps());
    expect(await left([kept, gone])).toEqual([true, false]);
  });

  test('the history is deleted with its job, and only then', async () => {
    const ids = [
      await oldJob('live', 200),
      await oldJob('dead', 200),
      await oldJob('finished', 200),
    ];
    await retainHourly(app.deps());
    const histories = await Promise.all(ids.map((id) => eventTypes(db.pool, id)));
    expect(histories).toEqual([['created'], ['created'], []]);
  });
});

describe('a pass of retention is limited', () => {
  test('it makes no further call when nothing is left', async () => {
    for (let at = 0; at < 3; at += 1) await oldJob('finished', 100);
    const before = app.http.endpoint.requests;
    await retainHourly(app.deps());
    // Three calls: take the turn, delete jobs, and clean up outbox and inbox.
    expect(app.http.endpoint.requests - before).toBe(3);
  });

  /** Each call reports as many deleted rows as `removed` returns. */
  function deleting(removed: () => number) {
    const { sql } = app.deps();
    const query: typeof sql.query = async (text, values, options) =>
      text.includes('leasehold.retain')
        ? ([removed()].map((rows) => ({
            removed: rows,
            more: rows === MAX_RETENTION_ROWS,
          })) as never)
        : await sql.query(text, values, options);
    return app.deps({ sql: { query } });
  }

  test('it stops at its limit, and the next pass continues at once', async () => {
    const id = await oldJob('finished', 100);
    const deps = deleting(() => MAX_RETENTION_ROWS);
    expect(await retainHourly(deps)).toEqual({
      ran: true,
      // Jobs have their limit, and outbox and inbox have another.
      removed: 2 * MAX_RETENTION_CALLS * MAX_RETENTION_ROWS,
      finished: false,
    });
    await runMaintenance(deps);
    expect(app.launched).toEqual([{ task: 'maintenance' }]);
    expect(await retainHourly(app.deps())).toMatchObject({ ran: true, finished: true });
    expect(await left([id])).toEqual([false]);
    expect(await retainHourly(app.deps())).toMatchObject({ ran: false });
  });

  test('the next pass continues a long pass that was cut off', async () => {
    let calls = 0;
    const deps = deleting(() => {
      if (calls++ > 0) throw new Error('cut off');
      return MAX_RETENTION_ROWS;
    });
    await expect(retainHourly(deps)).rejects.toThrow('cut off');
    expect(await retainHourly(app.deps())).toMatchObject({ ran: true });
  });

  test('a few newly expired rows in each call do not start another pass', async () => {
    const deps = deleting(() => 3);
    await runMaintenance(deps);
    expect(app.launched).toEqual([]);
    expect(await retainHourly(deps)).toMatchObject({ ran: false });
  });

  test('one call deletes no more than its limit', async () => {
    const ids = [await oldJob('finished', 100), await oldJob('finished', 101)];
    await callRow(app.http.sql, 'retain', { limit: 1, key_hours: 24 });
    expect((await left(ids)).filter(Boolean)).toHaveLength(1);
  });

  test('it does not wait for readers of the history', async () => {
    const finished = await oldJob('finished', 300);
    const reader = await db.pool.connect();
    try {
      await reader.query('begin');
      await reader.query('select count(*) from leasehold.job_events');
      await callRow(app.http.sql, 'retain', { limit: 100, key_hours: 24 });
      expect(await left([finished])).toEqual([false]);
    } finally {
      await reader.query('rollback');
      reader.release();
    }
  });
});

test('workers can claim jobs while retention runs', async () => {
  const id = uuidv7();
  await db.pool.query("select leasehold.enqueue($1, 'q', 't', '1')", [id]);
  const cleaner = await db.pool.connect();
  try {
    await cleaner.query('begin');
    await oldJob('finished', 100);
    await cleaner.query('select leasehold.retain(100, 24)');
    const { rows } = await db.pool.query(
      "select job_id from leasehold.claim('q', 'worker', gen_random_uuid())",
    );
    expect(rows).toEqual([{ job_id: id }]);
  } finally {
    await cleaner.query('rollback');
    cleaner.release();
  }
});
