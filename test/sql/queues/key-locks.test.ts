import { uuidv7 } from 'uuidv7';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import { callRow, callValue } from '../../../shared/database/call-sql.ts';
import { createTestDatabase } from '../../support/database.ts';
import type { TestDatabase } from '../../support/database.ts';
import { addJob, attemptsOf, claimJob, expireLease, tryClaim } from '../support/lease-core.ts';

let db: TestDatabase;
beforeAll(async () => {
  db = await createTestDatabase();
});
afterAll(() => db.drop());

const expectEmpty = async (queue: string): Promise<void> =>
  expect(await tryClaim(db.sql, { queue, owner: 'w', claim_id: uuidv7() })).toBeUndefined();
const addKeyedJob = (queue: string, orderingKey: string): Promise<string> =>
  addJob(db.sql, { queue, ordering_key: orderingKey });

describe('an ordering key while other transactions are open', () => {
  test.each(['repeatable read', 'serializable'])(
    'E5 a producer at %s is refused, because its job could wait forever for one that has ended',
    async (level) => {
      const queue = `level ${level}`;
      await addKeyedJob(queue, 'A');
      const client = await db.pool.connect();
      try {
        await client.query(`begin isolation level ${level}`);
        await client.query('select count(*) from leasehold.queues'); // takes the snapshot
        await callRow(db.sql, 'complete', await claimJob(db.sql, queue));
        await expect(
          client.query(
            `select * from leasehold.enqueue(leasehold.new_job_id(), $1, 't', '1', p_ordering_key => 'A')`,
            [queue],
          ),
        ).rejects.toMatchObject({ code: 'LH001' });
      } finally {
        await client.query('rollback');
        client.release();
      }
      await addKeyedJob(queue, 'A');
      expect((await claimJob(db.sql, queue)).ordering_key).toBe('A');
    },
  );

  test('a handler at repeatable read cannot complete a job, because the next job of its key could wait forever', async () => {
    await addKeyedJob('level', 'A');
    const lease = await claimJob(db.sql, 'level');
    const client = await db.pool.connect();
    try {
      await client.query('begin isolation level repeatable read');
      await client.query('select count(*) from leasehold.queues');
      await addKeyedJob('level', 'A');
      await expect(
        client.query('select * from leasehold.complete($1, $2, $3)', [
          lease.job_id,
          lease.owner,
          lease.fencing_token,
        ]),
      ).rejects.toMatchObject({ code: 'LH001' });
    } finally {
      await client.query('rollback');
      client.release();
    }
    await callRow(db.sql, 'complete', lease);
    expect((await claimJob(db.sql, 'level')).ordering_key).toBe('A');
  });

  test('E5 cancelling the first job waits for a producer that adds a job of the same key', async () => {
    const head = await addKeyedJob('called off', 'A');
    const producer = await db.pool.connect();
    try {
      await producer.query('begin');
      await producer.query(
        `select * from leasehold.enqueue(leasehold.new_job_id(), 'called off', 't', '1', p_ordering_key => 'A')`,
      );
      const calledOff = callValue(db.sql, 'cancel', { job_id: head, actor: 'maria' });
      await expect
        .poll(async () => {
          const { rowCount } = await db.pool.query(
            `select from pg_locks where not granted
             and database = (select oid from pg_database where datname = current_database())`,
          );
          return rowCount;
        })
        .toBe(1);
      await producer.query('commit');
      expect(await calledOff).toBe('cancelled');
    } finally {
      producer.release();
    }
    expect((await claimJob(db.sql, 'called off')).ordering_key).toBe('A');
  });

  test.each(['reap', 'claim'])(
    'a key that is locked by a long transaction does not delay other crashed jobs: %s',
    async (how) => {
      const queue = `busy ${how}`;
      await callValue(db.sql, 'configure_queue', {
        queue,
        settings: { max_attempts: 1 },
        actor: 'test',
      });
      const held = await addKeyedJob(queue, 'A');
      const free = await addJob(db.sql, { queue });
      const { rows } = await db.pool.query(
        'select * from leasehold.claim($1, $2, gen_random_uuid(), 60, null, 10)',
        [queue, 'w'],
      );
      expect(rows).toHaveLength(2);
      await expireLease(db.pool, held);
      await expireLease(db.pool, free);
      const producer = await db.pool.connect();
      try {
        await producer.query('begin');
        await producer.query(
          `select * from leasehold.enqueue(leasehold.new_job_id(), $1, 't', '1', p_ordering_key => 'A')`,
          [queue],
        );
        if (how === 'reap') {
          await db.pool.query('select leasehold.reap($1, 20, $2)', [queue, 'drain']);
        } else {
          await expectEmpty(queue);
          await expectEmpty(queue);
        }
        expect(await callValue(db.sql, 'get_job', { job_id: free })).toMatchObject({
          state: 'dead',
        });
        expect(await callValue(db.sql, 'get_job', { job_id: held })).toMatchObject({
          state: 'pending',
        });
      } finally {
        await producer.query('rollback');
        producer.release();
      }
    },
  );
});

describe('leasehold.lock_keys', () => {
  const batch = (name: string, jobs: number): string[] => [
    JSON.stringify(
      Array.from({ length: jobs }, (_, i) => ({
        id: uuidv7(),
        queue: 'large',
        type: 't',
        payload: i,
        ordering_key: `${name}/${i}`,
      })),
    ),
    'test',
  ];
  const add = 'select count(*) from leasehold.enqueue_batch($1, $2)';

  test('batches with many keys run one at a time, so that the server has enough locks', async () => {
    await callValue(db.sql, 'configure_queue', { queue: 'large', settings: {}, actor: 'test' });
    const [first, second] = [await db.pool.connect(), await db.pool.connect()];
    try {
      await first.query('begin');
      await first.query(add, batch('first', 51));
      const waits = second.query(add, batch('second', 51));
      const granted = async (): Promise<number[]> =>
        (
          await db.pool.query<{ held: number }>(
            `select (count(*) filter (where granted))::int as held from pg_locks
             where locktype = 'advisory' and database = (select oid from pg_database where datname = current_database())
             group by pid order by 1`,
          )
        ).rows.map(({ held }) => held);
      await expect.poll(granted).toEqual([0, 52]);
      await db.pool.query(add, batch('few keys do not wait', 50));
      await first.query('rollback');
      await waits;
    } finally {
      first.release();
      second.release();
    }
  });
});

describe('leasehold.take_key_start: the rate limit of an ordering key', () => {
  const hour = { key_rate_limit_jobs: 1, key_rate_limit_per_ms: 3_600_000, backoff_initial_ms: 0 };
  const waits = async (jobId: string): Promise<unknown> =>
    (
      await db.pool.query(
        `select extract(epoch from run_at - clock_timestamp()) > 3500 as waits from leasehold.job_state
         where job_id = $1 and lane between 1 and 4`,
        [jobId],
      )
    ).rows[0];

  test('S1.14 applies to jobs that have been due for long', async () => {
    await callValue(db.sql, 'configure_queue', {
      queue: 'late',
      settings: { ...hour, key_concurrency: 3, max_attempts: 5 },
      actor: 'test',
    });
    for (let i = 0; i < 3; i += 1) await addKeyedJob('late', 'A');
    const free = await addJob(db.sql, { queue: 'late' });
    const { rows } = await db.pool.query<{ job_id: string }>(
      `select * from leasehold.claim('late', 'w', gen_random_uuid(), 60, null, 10)`,
    );
    expect(rows).toHaveLength(2);
    expect(rows.map(({ job_id: id }) => id)).toContain(free);
    await expectEmpty('late');
  });

  test('a crashed attempt ends once, even while another claim locks the starts of its key', async () => {
    await callValue(db.sql, 'configure_queue', {
      queue: 'crashed',
      settings: { ...hour, key_rate_limit_jobs: 5 },
      actor: 'test',
    });
    const id = await addKeyedJob('crashed', 'A');
    await claimJob(db.sql, 'crashed');
    await expireLease(db.pool, id);
    const other = await db.pool.connect();
    try {
      await other.query('begin');
      await other.query(
        `select pg_advisory_xact_lock(leasehold.key_lock_id('key_starts', 'crashed', 'A'))`,
      );
      await expectEmpty('crashed');
      await expectEmpty('crashed');
    } finally {
      await other.query('rollback');
      other.release();
    }
    expect(await claimJob(db.sql, 'crashed')).toMatchObject({ job_id: id, attempt: 2 });
    expect(await attemptsOf(db.pool, id)).toHaveLength(1);
  });

  test.each(['fail', 'release', 'reap', 'claim', 'edit'])(
    'S1.14 applies to a job that starts again: %s',
    async (how) => {
      const queue = `again ${how}`;
      await callValue(db.sql, 'configure_queue', { queue, settings: hour, actor: 'test' });
      const id = await addKeyedJob(queue, 'A');
      const lease = await claimJob(db.sql, queue);
      const held = [lease.job_id, lease.owner, lease.fencing_token];
      if (how === 'reap' || how === 'claim') await expireLease(db.pool, id);
      if (how === 'reap') {
        await db.pool.query('select leasehold.reap($1, 20, $2)', [queue, 'drain']);
      } else if (how === 'fail') {
        await db.pool.query(`select * from leasehold.fail($1, $2, $3, '{}')`, held);
      } else if (how !== 'claim') {
        await db.pool.query('select * from leasehold.release($1, $2, $3)', held);
      }
      if (how === 'edit') {
        await db.pool.query(`select leasehold.edit_job($1, now(), null, 'maria')`, [id]);
      }
      await expectEmpty(queue);
      expect(await waits(id)).toEqual({ waits: true });
    },
  );
});
