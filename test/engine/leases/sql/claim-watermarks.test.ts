/**
 * A watermark tells a claim where the live index entries start, so that it can skip dead ones.
 * watermark-scripts.test.ts checks that watermarks never hide a job. leasehold.switch_watermarks turns them on and off, and
 * plain claims read them with leasehold.lock_oldest.
 */
import type pg from 'pg';
import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import type { Metrics } from '../../../../shared/metrics/metrics.ts';
import { median } from '../../../bench/support/stats.ts';
import { advanceClock, beginAtClock, pauseClock, resumeClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { fillQueue } from '../../../support/sql/backlog.ts';
import { buffers, explain } from '../../../support/sql/explained.ts';
import { addBatch, addJob, claimJob, newJob, tryClaim } from '../../../support/sql/lease-core.ts';
import {
  holdSnapshot,
  leaveDeadEntries,
  removeDeadEntries,
} from '../../../support/sql/old-snapshot.ts';

const DEAD = 20_000;
const CLAIM = 'select job_id from leasehold.claim($1, $2, $3)';

const db = await useDatabase({ changesSchema: true });

async function rowsOf(queue: string): Promise<{ watermarks: (Date | number)[] | null }[]> {
  const { rows } = await db.pool.query<{ watermarks: (Date | number)[] | null }>(
    'select watermarks from leasehold.claim_watermarks where queue = $1 order by id',
    [queue],
  );
  return rows;
}

/** Number of pages that a claim reads. */
async function pagesOf(client: pg.PoolClient, queue: string): Promise<number> {
  const outer = (await explain(client, CLAIM, [queue, 'w', uuidv7()])).at(-1);
  if (outer === undefined) throw new Error('no statement ran');
  return buffers(outer.plan);
}

/** Number of entries of the claim index that a claim reads. */
async function entriesOf(
  client: pg.PoolClient,
  queue: string,
  run = () => client.query(CLAIM, [queue, 'w', uuidv7()]),
): Promise<number> {
  const walked = async (): Promise<number> => {
    const { rows } = await client.query<{ n: number }>(
      `select pg_stat_get_xact_tuples_returned('leasehold.job_state_claim'::regclass)::int as n`,
    );
    return rows[0]?.n ?? 0;
  };
  await client.query('begin');
  const before = await walked();
  await run();
  const after = await walked();
  await client.query('commit');
  return after - before;
}

/** Claims twice, because the first claim only stores a time, and the second writes the watermarks. */
async function writeWatermarks(queue: string): Promise<void> {
  for (let i = 0; i < 2; i += 1) {
    await tryClaim(db.sql, { queue, owner: 'w', claim_id: uuidv7() });
    await advanceClock(db.pool, '1 s');
  }
}

describe('low watermarks', () => {
  // Not more than 100 claims: an open transaction in any database of the server keeps dead entries, and then a watermark
  // is right.
  test('a healthy database needs none during 100 claims', { tags: 'slow' }, async () => {
    const queue = 'healthy';
    const jobs = Array.from({ length: 100 }, () => newJob({ queue }));
    await addBatch(db.sql, jobs);
    for (let i = 0; i < jobs.length; i += 1) {
      await callRow(db.sql, 'complete', await claimJob(db.sql, queue));
      if (i % 100 === 99) await removeDeadEntries(db.pool);
    }
    expect(await tryClaim(db.sql, { queue, owner: 'w', claim_id: uuidv7() })).toBeUndefined();
    expect(await rowsOf(queue)).toEqual([]);
  });

  test(
    `a claim stays fast behind ${DEAD} dead entries that a long query keeps; without watermarks it reads over twenty times as many pages`,
    { tags: 'slow' },
    async () => {
      const client = await db.pool.connect();
      await fillQueue(db.pool, 'clean', 1_000);
      await pagesOf(client, 'clean'); // the first calls of a session read catalogs
      await pagesOf(client, 'clean');
      const clean = {
        pages: await pagesOf(client, 'clean'),
        entries: await entriesOf(client, 'clean'),
      };

      const old = await holdSnapshot(db.pool);
      let unwatermarked: number;
      try {
        await leaveDeadEntries(db.pool, 'held', DEAD, 1_000);
        expect(await entriesOf(client, 'held')).toBeGreaterThan(2 * DEAD);
        await advanceClock(db.pool, '1 s');
        await pagesOf(client, 'held');
        expect(await rowsOf('held')).toHaveLength(2);
        const pages: number[] = [];
        for (let i = 0; i < 5; i += 1) {
          expect(await entriesOf(client, 'held')).toBeLessThan(clean.entries + 20);
          pages.push(await pagesOf(client, 'held'));
        }
        // The median, because a claim that refreshes the watermarks or has to plan again reads more.
        expect(median(pages)).toBeLessThan(2 * clean.pages);

        await db.pool.query(`
        create function public.swallow() returns trigger language plpgsql as 'begin return null; end';
        create trigger no_watermarks before insert on leasehold.claim_watermarks
          for each row execute function public.swallow();
      `);
        await db.pool.query('delete from leasehold.claim_watermarks');
        unwatermarked = await pagesOf(client, 'held');
      } finally {
        await db.pool.query('drop trigger if exists no_watermarks on leasehold.claim_watermarks');
        client.release();
        await old.release();
      }
      expect(unwatermarked).toBeGreaterThan(20 * clean.pages);
    },
  );

  test(
    'leasehold.peek_ms measures a claim without the dead entries that it skips',
    { tags: 'slow' },
    async () => {
      const queue = 'peeked';
      const old = await holdSnapshot(db.pool);
      const client = await db.pool.connect();
      const peek = () => client.query('select leasehold.peek_ms($1)', [queue]);
      try {
        await leaveDeadEntries(db.pool, queue, 2_000, 100);
        expect(await entriesOf(client, queue, peek)).toBeGreaterThan(2_000);
        await writeWatermarks(queue);
        expect(await entriesOf(client, queue, peek)).toBeLessThan(100);
        // A paused clock would measure nothing.
        await resumeClock(db.pool);
        const metrics: Metrics = await callValue(db.sql, 'metrics', {});
        await pauseClock(db.pool);
        expect(metrics.queues.find(({ name }) => name === queue)?.peek_ms).toBeGreaterThan(0);
      } finally {
        client.release();
        await old.release();
      }
    },
  );

  test('a claim removes them after the long query has ended and vacuum has run', async () => {
    const queue = 'over';
    const old = await holdSnapshot(db.pool);
    await leaveDeadEntries(db.pool, queue, 500, 20);
    await writeWatermarks(queue);
    await old.release();
    expect((await rowsOf(queue)).at(-1)?.watermarks).toBeInstanceOf(Array);
    await removeDeadEntries(db.pool);
    await advanceClock(db.pool, '11 s'); // until the next read without watermarks
    await claimJob(db.sql, queue);
    const rows = await rowsOf(queue);
    expect(rows.at(-1)?.watermarks).toBeNull();
    const flag = await db.pool.query(
      'select has_watermarks from leasehold.queues where name = $1',
      [queue],
    );
    expect(flag.rows).toEqual([{ has_watermarks: false }]);
    for (let i = 0; i < 5; i += 1) {
      await advanceClock(db.pool, '11 s');
      await claimJob(db.sql, queue);
    }
    expect(await rowsOf(queue)).toHaveLength(rows.length);
  });

  test.each(['repeatable read', 'serializable'])(
    'a transaction at %s writes none, because its snapshot is old',
    async (level) => {
      const queue = `at ${level}`;
      const old = await holdSnapshot(db.pool);
      await leaveDeadEntries(db.pool, queue, 300, 5);
      const client = await db.pool.connect();
      await client.query(`begin isolation level ${level}`);
      const { rows } = await client.query(CLAIM, [queue, 'w', uuidv7()]);
      await client.query('commit');
      client.release();
      await old.release();
      expect(rows).toHaveLength(1);
      expect(await rowsOf(queue)).toEqual([]);
    },
  );

  test('a long transaction writes none, because they would be old before others can read them', async () => {
    const old = await holdSnapshot(db.pool);
    const counts: number[] = [];
    for (const age of ['0 s', '2 s'] as const) {
      const queue = `began ${age} ago`;
      await leaveDeadEntries(db.pool, queue, 300, 5);
      const client = await db.pool.connect();
      await beginAtClock(client, 'read committed');
      await advanceClock(db.pool, age);
      await client.query(CLAIM, [queue, 'w', uuidv7()]);
      await client.query('commit');
      client.release();
      counts.push((await rowsOf(queue)).length);
    }
    await old.release();
    expect(counts).toEqual([1, 0]);
  });

  test(
    'two refreshes at once write one row, and so do two in a row',
    { tags: 'slow' },
    async () => {
      const queue = 'two';
      const [a, b] = [await db.pool.connect(), await db.pool.connect()];
      const refresh = 'select leasehold.refresh_claim_watermarks($1)';
      await a.query('begin');
      await a.query(refresh, [queue]);
      await a.query(refresh, [queue]);
      await b.query(refresh, [queue]); // does not wait, and leaves it to the other
      expect(await rowsOf(queue)).toHaveLength(0);
      await a.query('commit');
      a.release();
      b.release();
      expect(await rowsOf(queue)).toHaveLength(1);
    },
  );

  test('leasehold.usable_watermarks uses the newest row for one minute, and none from the future', async () => {
    const queue = 'newest';
    const put = async (age: string, watermarks: string | null): Promise<unknown> => {
      await db.pool.query(
        `insert into leasehold.claim_watermarks (queue, at, watermarks, next_xid)
         values ($1, now() - $2::interval, array_fill($3::timestamptz, array[6]), '3')`,
        [queue, age, watermarks],
      );
      if (watermarks === null) {
        await db.pool.query(
          `update leasehold.claim_watermarks set watermarks = null where id = (select max(id) from leasehold.claim_watermarks)`,
        );
      }
      const { rows } = await db.pool.query<{ watermark: string | null }>(
        `select u.watermarks[4]::date::text as watermark from leasehold.usable_watermarks($1, now()) u`,
        [queue],
      );
      return rows.map((row) => row.watermark);
    };
    expect(await put('59 seconds', '2001-01-01')).toEqual(['2001-01-01']);
    expect(await put('1 second', '2002-02-02')).toEqual(['2002-02-02']);
    expect(await put('-5 seconds', '2003-03-03')).toEqual([null]);
    expect(await put('61 seconds', '2004-04-04')).toEqual([]);
    expect(await put('1 second', null)).toEqual([]);
  });

  test('has_due uses the watermarks, and is right behind dead entries', async () => {
    const queue = 'hints';
    const old = await holdSnapshot(db.pool);
    await leaveDeadEntries(db.pool, queue, 500, 5);
    await writeWatermarks(queue);
    const hints: boolean[] = [];
    for (let i = 0; i < 3; i += 1) {
      const end = await callRow(db.sql, 'complete', await claimJob(db.sql, queue));
      hints.push(
        end.outcome !== 'lease_lost' && (await callValue(db.sql, 'has_due', { queue })) === true,
      );
    }
    expect(hints).toEqual([true, true, false]);
    await old.release();

    const hasDue = async (): Promise<unknown> => {
      const { rows } = await db.pool.query('select leasehold.has_due($1) as due', [queue]);
      return rows;
    };
    await addJob(db.sql, { queue });
    expect(await hasDue()).toEqual([{ due: true }]);
    await db.pool.query(
      `update leasehold.claim_watermarks set watermarks = array_fill(clock_timestamp(), array[6]) where queue = $1`,
      [queue],
    );
    expect(await hasDue()).toEqual([{ due: false }]);
  });

  test('retention deletes them after ten minutes', async () => {
    for (const time of ['2 min', '9 min'] as const) {
      await db.pool.query(
        `insert into leasehold.claim_watermarks (queue, at, next_xid) values ('kept', now(), '3')`,
      );
      await advanceClock(db.pool, time);
    }
    await callRow(db.sql, 'retain', { limit: 1_000, key_hours: 24 });
    const { rows } = await db.pool.query(
      `select at < now() - interval '10 minutes' as old from leasehold.claim_watermarks where queue = 'kept'`,
    );
    expect(rows).toEqual([{ old: false }]);
  });
});
