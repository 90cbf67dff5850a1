/** Keys beside open transactions. A call that waited for one would not return, so each test would time out. */
import { uuidv7 } from 'uuidv7';
import { beforeEach, describe, expect, test } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import { readPoll, runDeferredWork } from '../../../../shared/dispatch/poll.ts';
import { enqueue, enqueueBatch } from '../../../../shared/jobs/enqueue.ts';
import type { NewJob } from '../../../../shared/jobs/options.ts';
import type { Sql } from '../../../../shared/lib/ports.ts';
import { addJob, expireLease, newJob, tryClaim } from '../../../support/sql/lease-core.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';
import { useDatabase } from '../../../support/fixture.ts';

const lab = withQueue(await useDatabase({ changesSchema: true }));
const { sql, pool } = lab.db;

const add = (on: Sql, job: Partial<NewJob>) => addJob(on, { queue: lab.queue, ...job });
const nextId = async () =>
  (await tryClaim(sql, { queue: lab.queue, owner: 'w', claim_id: uuidv7() }))?.job_id;

/** Does what the dispatcher does for keys that a commit has left to it. */
async function dispatch(): Promise<void> {
  const work = await readPoll(sql, { limit: 10, perQueue: 1 });
  expect(work.has_deferred_work).toBe(true);
  expect((await runDeferredWork(sql)).keys_to_free).toContain(lab.queue);
  expect(Number(work.next_at) - Number(work.now)).toBeLessThanOrEqual(500);
  await callRow(sql, 'free_keys', { queue: lab.queue, limit: 200, actor: 'tick' });
}

describe('leasehold.check_key_at_commit, leasehold.check_keys and leasehold.check_keys_now', () => {
  test.each(['select', 'set constraints all immediate'])(
    'producers that add two keys in opposite order do not wait for each other, after "%s"',
    async (first) => {
      await lab.configure({});
      const ids = await lab.inTransaction(async (one) => {
        await one.query(first, []);
        const a1 = await add(one, { ordering_key: 'a' });
        return await lab.inTransaction(async (two) => {
          const b1 = await add(two, { ordering_key: 'b' });
          const b2 = await add(one, { ordering_key: 'b' });
          const a2 = await add(two, { ordering_key: 'a' });
          expect(await lab.value(ADVISORY_LOCKS)).toBe(0);
          return { a1, a2, b1, b2 };
        });
      });
      // The inner transaction has committed first.
      for (const expected of [
        [ids.a2, ids.b1],
        [ids.a1, ids.b2],
      ]) {
        const leases = [await lab.claim(), await lab.claim()];
        expect(await nextId()).toBeUndefined();
        expect(new Set(leases.map(({ job_id: id }) => id))).toEqual(new Set(expected));
        for (const lease of leases) await callRow(sql, 'complete', lease);
      }
    },
  );

  type Lease = Awaited<ReturnType<typeof lab.start>>;
  const ENDS: Record<string, (lease: Lease) => Promise<unknown>> = {
    succeeds: (lease) => callRow(sql, 'complete', lease),
    'succeeds in a batch': (lease) =>
      callRow(sql, 'complete_batch', { owner: lease.owner, reports: [lease], wait: false }),
    dies: (lease) => lab.kill(lease),
    'is cancelled': async (lease) => {
      await callValue(sql, 'cancel', { job_id: lease.job_id, actor: 'maria' });
      await callRow(sql, 'release', lease);
    },
    'crashes for the last time': async (lease) => {
      await expireLease(pool, lease.job_id);
      await callValue(sql, 'reap', { queue: lab.queue, limit: 10, actor: 'tick' });
    },
  };
  const KEYS: Record<string, Partial<NewJob>> = {
    'ordering key': { ordering_key: 'a' },
    'dedup key, to replace it': { dedup_key: 'd', on_duplicate: 'replace' },
    'debounce key and ordering key': {
      ordering_key: 'a',
      debounce_key: 'd',
      debounce_seconds: 0.001,
    },
  };

  describe.each(Object.entries(KEYS))('while a producer has added a job with its %s', (_, keys) => {
    test.each(Object.entries(ENDS))(
      'a running job %s at once, and the new job starts after the commit',
      async (__, end) => {
        await lab.configure({ max_attempts: 1, key_after_death: 'continue' });
        await add(sql, keys);
        await pool.query(`select test_clock.advance('1 s')`);
        const lease = await lab.claim();
        const next = await lab.inTransaction(async (producer) => {
          const id = await add(producer, keys);
          await callRow(sql, 'heartbeat', { ...lease, step: 1 });
          await end(lease);
          expect(await lab.stateOf(lease)).toMatch(/succeeded|dead|cancelled/);
          return id;
        });
        await pool.query(`select test_clock.advance('1 s')`);
        expect(await nextId()).toBe(next);
      },
    );
  });

  test('a job that a savepoint has taken back does not hold up its key', async () => {
    const kept = await lab.inTransaction(async (producer) => {
      await producer.query('savepoint first', []);
      await add(producer, { ordering_key: 'a' });
      await producer.query('rollback to savepoint first', []);
      return await add(producer, { ordering_key: 'a' });
    });
    expect(await nextId()).toBe(kept);
    expect(await lab.value('select count(*)::int from leasehold.keys_to_check')).toBe(0);
  });

  test('at serializable, transactions with different unique keys can conflict, as the guide warns', async () => {
    const addAround = (unique_key: string, meanwhile?: () => Promise<unknown>) =>
      lab.inTransaction(async (on) => {
        await on.query('set transaction isolation level serializable', []);
        await add(on, { unique_key });
        await meanwhile?.();
      });
    await expect(addAround('a', () => addAround('b'))).rejects.toThrow('could not serialize');
  });

  test.each(['repeatable read', 'serializable'])(
    'at %s, a producer and a handler leave the key to the dispatcher',
    async (level) => {
      const atLevel = <Result>(unseen: () => Promise<unknown>, run: (on: Sql) => Promise<Result>) =>
        lab.inTransaction(async (on) => {
          await on.query(`set transaction isolation level ${level}`, []);
          await on.query('select from leasehold.queues', []); // takes the snapshot
          await unseen();
          return await run(on);
        });
      const first = await lab.start({ ordering_key: 'a' });
      await atLevel(
        () => callRow(sql, 'complete', first),
        (on) => add(on, { ordering_key: 'a' }),
      );
      await dispatch();
      const second = await lab.claim();
      await atLevel(
        () => add(sql, { ordering_key: 'a' }),
        (on) => callRow(on, 'complete', second),
      );
      await dispatch();
      expect(await nextId()).toBeDefined();
    },
  );

  test('a report does not wait for the row of the next job, and the dispatcher releases that later', async () => {
    const head = await lab.start({ ordering_key: 'a' });
    const next = await add(sql, { ordering_key: 'a', dedup_key: 'd' });
    await lab.inTransaction(async (producer) => {
      await add(producer, { ordering_key: 'a', dedup_key: 'd', on_duplicate: 'replace' });
      expect(await callRow(sql, 'complete', head)).toMatchObject({ outcome: 'succeeded' });
      await dispatch();
      await producer.query('rollback', []);
    });
    expect(await nextId()).toBeUndefined();
    await dispatch();
    expect(await nextId()).toBe(next);
  });

  test(
    'leasehold.lock_ordering_key: a commit gives up on a key that stays locked',
    { tags: 'slow' },
    async () => {
      await lab.configure({});
      const waiting = await lab.inTransaction(async (holder) => {
        await add(holder, { ordering_key: 'a' });
        await holder.query('set constraints all immediate', []);
        const id = await add(sql, { ordering_key: 'a' });
        await holder.query('rollback', []);
        return id;
      });
      await dispatch();
      expect(await nextId()).toBe(waiting);
    },
  );
});

describe('leasehold.check_deferred_tenants and leasehold.claims_check_tenants', () => {
  const setKeyWait = (time: string) =>
    pool.query(`alter function leasehold.lock_ordering_key set lock_timeout = '${time}'`);
  beforeEach(async () => {
    await lab.configure({ key_mode: 'fair', key_concurrency: 2 });
    await setKeyWait('1h');
    return () => setKeyWait('500ms');
  });

  /** Runs `during` while the tenant is locked, as by a commit that is not yet on disk. */
  const whileLocked = <Result>(during: () => Promise<Result>) =>
    lab.inTransaction(async (holder) => {
      await holder.query(`select leasehold.lock_ordering_key($1, 'a', false)`, [lab.queue]);
      return await during();
    });
  const addOne = (more?: Partial<NewJob>) => add(sql, { ordering_key: 'a', ...more });

  test('producers do not wait for a locked tenant; a claim does, and fills its places', async () => {
    const { urgent, claiming } = await whileLocked(async () => {
      const id = await addOne({ priority: 'urgent' });
      await addOne();
      await addOne();
      const started = nextId();
      await lab.untilBlocked(() => 1);
      return { urgent: id, claiming: started };
    });
    expect(await claiming).toBe(urgent);
    expect(await nextId()).toBeDefined();
    expect(await nextId()).toBeUndefined();
    expect(await lab.value('select count(*)::int from leasehold.keys_to_check')).toBe(0);
  });

  test('a claim gets the job to which another claim is just giving a place', async () => {
    await whileLocked(() => Promise.all([addOne(), addOne()]));
    const { second } = await lab.inTransaction(async (first) => {
      await tryClaim(first, { queue: lab.queue, owner: 'w', claim_id: uuidv7() });
      const started = nextId();
      await lab.untilBlocked(() => 1);
      return { second: started };
    });
    expect(await second).toBeDefined();
  });

  test('without a claim, the dispatcher checks the tenant', async () => {
    await whileLocked(addOne);
    await dispatch();
    expect(await callValue(sql, 'has_due', { queue: lab.queue })).toBe(true);
  });

  test('a tenant that stays locked delays only one claim', async () => {
    const waiting = await whileLocked(async () => {
      const id = await addOne();
      await setKeyWait('1ms');
      expect(await nextId()).toBeUndefined();
      await setKeyWait('1h');
      expect(await nextId()).toBeUndefined();
      return id;
    });
    await dispatch();
    expect(await nextId()).toBe(waiting);
  });

  test('in a queue with a limit, the producer checks its tenant itself', async () => {
    await lab.configure({ concurrency: 5 });
    const { adding } = await whileLocked(async () => {
      const started = addOne();
      await lab.untilBlocked(() => 1);
      return { adding: started };
    });
    await adding;
    expect(await callValue(sql, 'has_due', { queue: lab.queue })).toBe(true);
  });
});

describe('leasehold.lock_keys and leasehold.job_of_dedup_key', () => {
  test.each([
    [{}, 'duplicate'],
    [{ ordering_key: 'a' }, 'duplicate'],
    [{ on_duplicate: 'replace' }, 'created'],
    [{ on_duplicate: 'replace', ordering_key: 'a' }, 'created'],
  ] as const)(
    'a producer and a handler that write the same row do not deadlock: %o',
    async (more, outcome) => {
      await pool.query(`drop table if exists carts; create table carts as select 0 as writes`);
      const write = (on: Sql) => on.query('update carts set writes = writes + 1', []);
      const lease = await lab.start({ dedup_key: 'd', ...more });
      const job = newJob({ queue: lab.queue, dedup_key: 'd', ...more });
      await lab.inTransaction(async (producer) => {
        expect(await enqueue(producer, { job, actor: 'app' })).toMatchObject({ outcome });
        await lab.inTransaction(async (handler) => {
          await write(handler);
          await callRow(handler, 'complete', { ...lease, raise: true });
        });
        await write(producer);
      });
      expect(await lab.value('select writes from carts')).toBe(2);
      expect(await nextId()).toBe(outcome === 'created' ? job.id : undefined);
    },
  );

  const addDuplicates = async (producer: Sql, count: number): Promise<void> => {
    for (let i = 0; i < count; i += 1)
      await add(producer, { dedup_key: 'other', delay_ms: 60_000 });
  };

  test.each(['read committed', 'repeatable read'])(
    'at %s, 100 calls with keys keep at most 16 subtransactions',
    { tags: 'slow' },
    async (level) => {
      const keys = Array.from({ length: 20 }, (_, i) => `k${i}`);
      for (const dedup_key of keys) await add(sql, { dedup_key });
      await lab.inTransaction(async (producer) => {
        await producer.query(`set transaction isolation level ${level}`, []);
        const [own] = await producer.query<{ id: string }>(
          'select pg_current_xact_id()::text as id',
          [],
        );
        for (const key of keys) {
          await add(producer, { dedup_key: key });
          await add(producer, { dedup_key: key, on_duplicate: 'replace' });
          await add(producer, { dedup_key: `new ${key}` });
          await add(producer, { unique_key: key, ordering_key: key });
          await add(producer, { debounce_key: 'd', debounce_seconds: 5 });
        }
        // Unlike a transaction, a released subtransaction has no lock on its id.
        const { rows } = await pool.query<{ kept: number }>(
          `select count(*)::int as kept from generate_series($1::bigint, pg_current_xact_id()::text::bigint) id
         where pg_xact_status(id::text::xid8) = 'in progress' and not exists (select from pg_locks where transactionid::text = id::text)`,
          [own?.id],
        );
        expect(rows[0]?.kept).toBeLessThanOrEqual(16);
      });
    },
  );

  test.each([0, 20])(
    'after %i others, a duplicate of a waiting job keeps it from starting before the commit',
    async (others) => {
      const waiting = await add(sql, { dedup_key: 'd' });
      await lab.inTransaction(async (producer) => {
        await addDuplicates(producer, others);
        await add(producer, { dedup_key: 'd' });
        expect(await nextId()).toBeUndefined();
      });
      expect(await nextId()).toBe(waiting);
    },
  );

  test.each([0, 20])(
    'after %i others, a duplicate of a job that starts at that moment leaves it unlocked',
    async (others) => {
      await add(sql, { dedup_key: 'd' });
      await lab.inTransaction(async (producer) => {
        await addDuplicates(producer, others);
        const { lease, adding } = await lab.inTransaction(async (worker) => {
          const claimed = await tryClaim(worker, {
            queue: lab.queue,
            owner: 'w',
            claim_id: uuidv7(),
          });
          const started = add(producer, { dedup_key: 'd' });
          await lab.untilBlocked(() => 1);
          return { lease: claimed!, adding: started };
        });
        expect(await adding).toBe(lease.job_id);
        expect(await callRow(sql, 'complete', { ...lease, owner: 'w' })).toMatchObject({
          outcome: 'succeeded',
        });
      });
    },
  );

  test('at repeatable read, a dedup key that was added after the snapshot asks for a repeat', async () => {
    await lab.configure({});
    await lab.inTransaction(async (producer) => {
      await producer.query('set transaction isolation level repeatable read', []);
      await producer.query('select from leasehold.queues', []);
      await add(sql, { dedup_key: 'd' });
      await expect(add(producer, { dedup_key: 'd' })).rejects.toMatchObject({ code: '40001' });
    });
  });

  test(
    'batches with many keys wait only for one that has the same key',
    { tags: 'slow' },
    async () => {
      await lab.configure({});
      const addMany = (on: Sql, name: string, count: number) =>
        enqueueBatch(on, {
          jobs: Array.from({ length: count }, (_, i) =>
            newJob({ queue: lab.queue, ordering_key: `${i}`, dedup_key: `${name}/${i}` }),
          ),
          actor: 'test',
        });
      const { same } = await lab.inTransaction(async (producer) => {
        await addMany(producer, 'first', 100);
        expect(await lab.value(ADVISORY_LOCKS)).toBe(0);
        await addMany(sql, 'second', 100);
        const waiting = addMany(sql, 'first', 1);
        await lab.untilBlocked(() => 1);
        return { same: waiting };
      });
      expect(await same).toMatchObject([{ outcome: 'duplicate' }]);
    },
  );
});

const ADVISORY_LOCKS = `select count(*)::int from pg_locks
  where locktype = 'advisory' and database = (select oid from pg_database where datname = current_database())`;
