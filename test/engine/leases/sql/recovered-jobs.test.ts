/** A job is recovered if a lease of it has expired. It waits in lane 0, or in its own lane once the lease was reaped. */
import type pg from 'pg';
import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import type { Priority } from '../../../../shared/jobs/options.ts';
import { advanceClock, setRandom } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { addBatch } from '../../../support/sql/lease-core.ts';

const db = await useDatabase({ changesSchema: true });

interface Job {
  readonly type: string;
  readonly max_attempts?: number;
  readonly max_crashes?: number;
  readonly priority?: Priority;
}

const LAST: Job = { type: 'last', max_attempts: 2 };
const NOT_LAST: Job = { type: 'not last', max_attempts: 3 };
const FRESH: Job = { type: 'fresh', max_attempts: 1 };

const times = <T>(count: number, item: T): T[] => Array.from({ length: count }, () => item);

async function add(queue: string, jobs: readonly Job[]): Promise<void> {
  const batch = jobs.map((job) => ({ id: uuidv7(), queue, payload: {}, ...job }));
  await addBatch(db.sql, batch);
}

/** Returns the types of the claimed jobs. A star marks those that the claim calls recovered. */
async function claim(
  queue: string,
  limit: number,
  recovered: string | null = null,
  session: pg.Pool | pg.PoolClient = db.pool,
  claimId = uuidv7(),
): Promise<string[]> {
  const { rows } = await session.query<{ type: string; recovered: boolean }>(
    `select type, recovered from leasehold.claim_as_app($1, 'w', $2, 600, p_limit => $3, p_recovered => $4)`,
    [queue, claimId, limit, recovered],
  );
  return rows.map((row) => row.type + (row.recovered ? '*' : '')).toSorted();
}

/** A new queue with jobs whose worker has died. Their leases have expired in the order of the jobs. */
async function crash(jobs: readonly Job[]): Promise<string> {
  const queue = uuidv7();
  let first = 0;
  for (const [at, job] of jobs.entries()) {
    // Equal jobs in a row are claimed together.
    if (job === jobs[at + 1]) continue;
    await add(queue, jobs.slice(first, at + 1));
    while ((await claim(queue, 100)).length > 0);
    first = at + 1;
  }
  await advanceClock(db.pool, '601 s');
  return queue;
}

const reap = (queue: string) => db.pool.query(`select leasehold.reap($1, 100, 'test')`, [queue]);

describe.each([
  ['whose leases have expired, and that go before fresh jobs', () => setRandom(db.pool, 0)],
  ['whose leases have expired, and that go after fresh jobs', () => setRandom(db.pool, 0.5)],
  ['that are back in their lane', reap],
  [
    'of a queue with a limit',
    async (queue: string) => {
      await reap(queue);
      await db.pool.query(`select leasehold.configure_queue($1, '{"concurrency": 50}')`, [queue]);
    },
  ],
])('recovered jobs %s', (_, prepare) => {
  async function queueWith(jobs: readonly Job[], fresh = 0): Promise<string> {
    const queue = await crash(jobs);
    await prepare(queue);
    if (fresh > 0) await add(queue, times(fresh, FRESH));
    return queue;
  }

  test('a claim with one on its last attempt has no other, and fresh jobs fill it up', async () => {
    const queue = await queueWith([LAST, NOT_LAST, LAST, NOT_LAST], 2);
    expect(await claim(queue, 10)).toEqual(['fresh', 'fresh', 'last*']);
    expect(await claim(queue, 10, 'any')).toEqual(['not last*', 'not last*']);
    expect(await claim(queue, 10)).toEqual(['last*']);
  });

  test('an attempt whose crash would reach max_crashes counts as the last', async () => {
    const last = { type: 'last', max_crashes: 2 };
    const queue = await queueWith([last, last, { type: 'not last', max_crashes: 3 }]);
    expect(await claim(queue, 10, 'not_last')).toEqual(['not last*']);
    expect(await claim(queue, 10)).toEqual(['last*']);
  });

  test.each([1, 10])('claims of %i take only those that the caller can take', async (limit) => {
    const queue = await queueWith([LAST, LAST, NOT_LAST], 1);
    expect(await claim(queue, limit, 'none')).toEqual(['fresh']);
    expect(await claim(queue, limit, 'none')).toEqual([]);
    expect(await claim(queue, limit, 'not_last')).toEqual(['not last*']);
    expect(await claim(queue, limit, 'not_last')).toEqual([]);
    expect(await claim(queue, limit, 'any')).toEqual(['last*']);
  });
});

describe('recovered jobs', () => {
  test.each([1, 10])('a claim of %i does not lock those that it cannot take', async (limit) => {
    const queue = await crash([LAST, LAST]);
    const open = await db.pool.connect();
    await open.query('begin');
    expect(await claim(queue, limit, 'not_last', open)).toEqual([]);
    expect(await claim(queue, 1)).toEqual(['last*']);
    await reap(queue);
    expect(await claim(queue, limit, 'none', open)).toEqual([]);
    expect(await claim(queue, 1)).toEqual(['last*']);
    await open.query('commit');
    open.release();
  });

  test('a repeated claim says again that its job is recovered, and so does the claim after a release', async () => {
    const queue = await crash([LAST]);
    const claimId = uuidv7();
    expect(await claim(queue, 1, 'any', db.pool, claimId)).toEqual(['last*']);
    expect(await claim(queue, 1, 'any', db.pool, claimId)).toEqual(['last*']);
    await db.pool.query(
      `select leasehold.release(job_id, 'w', fencing_token) from leasehold.job_state where queue = $1`,
      [queue],
    );
    expect(await claim(queue, 1, 'not_last')).toEqual([]);
    expect(await claim(queue, 1)).toEqual(['last*']);
  });

  test('an unknown value of p_recovered is rejected', async () => {
    await expect(claim('any queue', 1, 'all')).rejects.toThrow('recovered: must be none, not_last');
  });

  const withPriority = (priority: Priority, count = 1) =>
    times(count, { type: priority, priority });

  test(
    'they keep their priority, however many have expired before them',
    { tags: 'slow' },
    async () => {
      const order = ['urgent', 'high', 'normal', 'low'] as const;
      const queue = await crash(order.toReversed().flatMap((name) => withPriority(name, 100)));
      for (const name of order) expect(await claim(queue, 100)).toEqual(times(100, `${name}*`));
    },
  );

  test('they keep their priority beside fresh jobs, and overtake after five minutes per class', async () => {
    const queue = await crash([...withPriority('low', 10), ...withPriority('high', 10)]);
    await add(queue, withPriority('normal', 10));
    await advanceClock(db.pool, '6 min');
    await add(queue, withPriority('normal', 10));
    const claimTen = async () => {
      const taken = [];
      for (let i = 0; i < 10; i += 1) taken.push(...(await claim(queue, 1)));
      return taken;
    };
    expect(await claimTen()).toEqual(times(10, 'high*'));
    expect(await claimTen()).toEqual(times(10, 'normal'));
    expect(await claimTen()).toEqual(times(10, 'low*'));
  });

  test.each(['urgent', 'normal'] as const)(
    'a claim reads few index entries, however many %s leases have expired',
    { tags: 'slow' },
    async (priority) => {
      const queue = await crash(withPriority(priority, 500));
      const client = await db.pool.connect();
      const read = async () => {
        const { rows } = await client.query<{ entries: number }>(
          `select sum(pg_stat_get_xact_tuples_returned(indexrelid))::int as entries
           from pg_index where indrelid = 'leasehold.job_state'::regclass`,
        );
        return rows[0]?.entries ?? NaN;
      };
      await db.pool.query('vacuum leasehold.job_state');
      await client.query('begin');
      const before = await read();
      expect(await claim(queue, 1, 'any', client)).toEqual([`${priority}*`]);
      expect((await read()) - before).toBeLessThan(30);
      await client.query('commit');
      client.release();
    },
  );
});
