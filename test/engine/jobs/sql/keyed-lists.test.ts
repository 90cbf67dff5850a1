/** Lists of jobs with keys, in concurrent transactions. `many-equals-one.test.ts` compares such lists with single calls. */
import type pg from 'pg';
import { uuidv7 } from 'uuidv7';
import { expect, test } from 'vitest';

import { useDatabase } from '../../../support/fixture.ts';
import { newJob } from '../../../support/sql/lease-core.ts';

const db = await useDatabase({ clock: 'running' });

test('a throttled job that is twice in a list without keys gets in line once', async () => {
  const job = { ...newJob(), limits: [{ key_id: 'api:', cost: 1 }] };
  expect(await add(db.pool, [job, job])).toMatchObject([
    { outcome: 'created' },
    { outcome: 'exists' },
  ]);
});

test('concurrent lists with the same keys in opposite orders add each job once', async () => {
  const keys = Array.from({ length: 30 }, (_, n) =>
    n % 2 === 0 ? { dedup_key: `${n}` } : { unique_key: `${n}` },
  );
  const orders = [keys, keys.toReversed(), keys, keys.toReversed()];
  const rows = (await Promise.all(orders.map((order) => add(db.pool, order.map(newJob))))).flat();
  expect(rows.filter(({ outcome }) => outcome === 'created')).toHaveLength(keys.length);
  expect(new Set(rows.map(({ job_id }) => job_id)).size).toBe(keys.length);
});

test.each([
  ['dedup_key', 0],
  ['dedup_key', 16],
  ['unique_key', 0],
  ['unique_key', 16],
])(
  'a list fails to serialize if a %s was taken after its snapshot, following %i other calls',
  (field, calls) =>
    rolledBack('repeatable read', async (client) => {
      const withKey = (value: string) => newJob({ [field]: value });
      for (let n = 0; n <= calls; n += 1)
        expect(await add(client, [withKey(`${n}`)])).toMatchObject([{ outcome: 'created' }]);
      const taken = uuidv7();
      await add(db.pool, [withKey(taken)]);
      await expect(add(client, [withKey('free'), withKey(taken)])).rejects.toMatchObject({
        code: '40001',
      });
    }),
);

async function add(client: pg.Pool | pg.PoolClient, jobs: readonly object[]) {
  const { rows } = await client.query<{ job_id: string; outcome: string }>(
    `select * from leasehold.enqueue_batch($1, 'test')`,
    [JSON.stringify(jobs)],
  );
  return rows;
}

async function rolledBack<Value>(
  level: string,
  run: (client: pg.PoolClient) => Promise<Value>,
): Promise<Value> {
  const client = await db.pool.connect();
  try {
    await client.query(`begin isolation level ${level}`);
    return await run(client);
  } finally {
    await client.query('rollback');
    client.release();
  }
}
