import type pg from 'pg';
import { uuidv7 } from 'uuidv7';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { advanceClock } from '../../support/clock.ts';
import { createTestDatabase, type OwnDatabase } from '../../support/database.ts';
import { fillQueue } from '../../support/sql/backlog.ts';
import { buffers, explain, nodes, type ExplainedStatement } from '../../support/sql/explained.ts';
import { newJob } from '../../support/sql/lease-core.ts';
import {
  holdSnapshot,
  leaveDeadEntries,
  removeDeadEntries,
} from '../../support/sql/old-snapshot.ts';
import {
  claimFaults,
  LONG_CLAIM,
  MAX_CLAIM_BUFFERS,
  pagesOf,
  planFaults,
} from '../../support/sql/plan-rules.ts';
import { steadyPages } from '../../support/sql/steady-pages.ts';

/** `npm run prove -- plans` does the same with 1,000, 100,000 and 1,000,000 rows. */
const ROWS = 50_000;

let db: OwnDatabase;
let client: pg.PoolClient;
beforeAll(async () => {
  db = await createTestDatabase({ clock: 'real' });
  // A running analyze keeps dead entries, which would cost pages.
  await db.pool.query('alter table leasehold.job_state set (autovacuum_enabled = off)');
  await fillQueue(db.pool, 'deep', ROWS);
  await fillQueue(db.pool, 'other', 1_000);
  client = await db.pool.connect();
});
afterAll(async () => {
  client.release();
  await db.drop();
});

const claimPlans = async (queue: string): Promise<readonly ExplainedStatement[]> => {
  // The first calls of a session read the catalogs of Postgres, so they are not measured.
  await client.query(LONG_CLAIM, [queue, 'warm-up', uuidv7()]);
  await explain(client, LONG_CLAIM, [queue, 'warm-up', uuidv7()]);
  return explain(client, LONG_CLAIM, [queue, 'worker', uuidv7()]);
};

describe('query plans of the most frequent calls', () => {
  test.each(['never analyzed', 'analyzed', 'stale'])(
    'S3.5 a claim from a long queue uses one ordered index scan per lane, with statistics %s; crash test (j)',
    async (statistics) => {
      if (statistics === 'analyzed') await db.pool.query('analyze leasehold.job_state');
      // Statistics without this queue: this is usual for a queue that was empty a moment ago.
      if (statistics === 'stale') await fillQueue(db.pool, 'stale', ROWS);
      const queue = statistics === 'stale' ? 'stale' : 'deep';
      const statements = await claimPlans(queue);
      expect(claimFaults(statements)).toEqual([]);
      expect(statements.length).toBeGreaterThan(3);
      const scans = statements
        .flatMap((one) => nodes(one.plan))
        .filter((node) => node['Relation Name'] === 'job_state' && /Scan/.test(node['Node Type']));
      expect(new Set(scans.map((scan) => scan['Index Name']))).toEqual(
        new Set(['job_state_claim', 'job_state_claim_id', undefined]), // undefined: the chosen row is read without an index
      );
    },
  );

  test(`an empty claim beside a long queue reads at most ${MAX_CLAIM_BUFFERS} pages`, async () => {
    const statements = await claimPlans('nothing here');
    expect(claimFaults(statements)).toEqual([]);
  });

  /** Takes a job. Returns the first three parameters of a report. */
  const lease = async (): Promise<[jobId: string, owner: string, token: string]> => {
    const { rows } = await client.query<{ job_id: string; fencing_token: string }>(LONG_CLAIM, [
      'deep',
      'w',
      uuidv7(),
    ]);
    return rows[0] === undefined ? missing() : [rows[0].job_id, 'w', rows[0].fencing_token];
  };

  test.each([
    ['heartbeat', 40, 'select * from leasehold.heartbeat($1, $2, $3, 1)'],
    ['fail', 55, `select * from leasehold.fail($1, $2, $3, '{"code": "x", "message": "X."}')`],
    ['snooze', 50, 'select * from leasehold.snooze($1, $2, $3, 1000)'],
    ['release', 50, 'select * from leasehold.release($1, $2, $3)'],
    ['complete', 50, 'select * from leasehold.complete($1, $2, $3)'],
  ])('%s finds its job by key and reads fewer than %i pages', async (_, bound, call) => {
    // The first call of a session reads the catalogs, so it is not measured. The limits leave room
    // for index pages that are split during the call.
    await client.query(call, await lease());
    await explain(client, call, await lease());
    const statements = await explain(client, call, await lease());
    expect(planFaults(statements)).toEqual([]);
    expect(pagesOf(statements)).toBeLessThan(bound);
  });

  test('a plain job reads no table that it does not need', async () => {
    await removeDeadEntries(db.pool);
    const statements = [
      ...(await claimPlans('other')),
      ...(await explain(client, 'select * from leasehold.complete($1, $2, $3)', await lease())),
    ];
    const tables = statements
      .flatMap(({ plan }) => nodes(plan))
      .flatMap((node) => node['Relation Name'] ?? []);
    // A cancel in the app's transaction may not lock a running job, so each report looks its job up in `jobs_to_cancel`.
    expect(new Set(tables)).toEqual(
      new Set(['queues', 'jobs', 'job_state', 'job_events', 'jobs_to_cancel']),
    );
  });

  test('a batch reads only its own jobs, with statistics from a moment without leases', async () => {
    await fillQueue(db.pool, 'batches', 200);
    const take = `select * from leasehold.claim('batches', 'w', gen_random_uuid(), 60, p_limit => 50)`;
    // The first call of a session makes its plans, so it is not measured.
    const warmUp = JSON.stringify((await client.query(take)).rows);
    await client.query(`select * from leasehold.complete_batch('w', $1)`, [warmUp]);
    const { rows } = await client.query(take);
    const claimed = await explain(client, take, []);
    const completed = await explain(client, `select * from leasehold.complete_batch('w', $1)`, [
      JSON.stringify(rows),
    ]);
    expect(rows).toHaveLength(50);
    expect(planFaults([...claimed, ...completed])).toEqual([]);
    expect(claimed.length + completed.length).toBeLessThanOrEqual(11);
  });

  test('plain steps of 50 jobs are written by one statement, which finds each job by key', async () => {
    await fillQueue(db.pool, 'steps', 50);
    const { rows } = await client.query<object>(
      `select job_id, fencing_token from leasehold.claim('steps', 'w', gen_random_uuid(), 300, p_limit => 50)`,
    );
    const call = `select * from leasehold.save_steps('w', $1)`;
    const named = (name: string) => [
      JSON.stringify(rows.map((job) => ({ ...job, name, state: 'done' }))),
    ];
    await client.query(call, named('warm-up'));
    const statements = await explain(client, call, named('a'));
    expect(rows).toHaveLength(50);
    expect(planFaults(statements, { sortsItsInput: true })).toEqual([]);
    expect(statements.filter(({ text }) => text.includes('insert into'))).toHaveLength(1);
    expect(pagesOf(statements) / rows.length).toBeLessThan(50);
  });

  test.each([1, 1_000])(
    'enqueue_batch of %i jobs with keys scans no whole table, and reads fewer than 45 pages per job',
    async (count) => {
      const call = `select * from leasehold.enqueue_batch($1, 'test')`;
      const batch = (): string[] => [
        JSON.stringify(
          Array.from({ length: count }, (_, i) => ({
            ...newJob({ queue: 'deep' }),
            ...(i % 2 === 1 && { ordering_key: `key ${i}`, dedup_key: uuidv7() }),
          })),
        ),
      ];
      await client.query(call, batch());
      await explain(client, call, batch());
      const statements = await explain(client, call, batch());
      expect(planFaults(statements, { sortsItsInput: true })).toEqual([]);
      expect(pagesOf(statements)).toBeLessThan(count * 45);
    },
  );

  test.each([
    ['dedup_key', 'read committed', {}],
    ['unique_key', 'read committed', {}],
    ['debounce_key', 'read committed', { debounce_seconds: 60 }],
    ['dedup_key', 'repeatable read', {}],
  ])(
    'a list stores the jobs around a repeated %s in bulk, with statistics from before any such key (%s)',
    async (field, level, more) => {
      const call = `select * from leasehold.enqueue_batch($1, 'test')`;
      const list = (length: number): string[] => {
        const keys = Array.from({ length }, () => uuidv7());
        return [
          JSON.stringify(
            keys
              .with(50, keys[0] ?? '')
              .map((key) => newJob({ queue: 'deep', [field]: key, ...more })),
          ),
        ];
      };
      await client.query(
        `begin isolation level ${level}; analyze leasehold.jobs, leasehold.job_state`,
      );
      try {
        await client.query(call, list(2_000));
        const statements = await explain(client, call, list(100));
        expect(planFaults(statements, { sortsItsInput: true })).toEqual([]);
        expect(
          statements.filter(({ text }) => /insert into leasehold\.jobs\b/.test(text)),
        ).toHaveLength(field === 'debounce_key' ? 3 : 2);
        expect(pagesOf(statements)).toBeLessThan(100 * 45);
      } finally {
        await client.query('rollback');
      }
    },
  );

  test('refresh_claim_watermarks reads the claim index, and the listed leases by their key', async () => {
    // Watermarks are only refreshed after some time. The test clock changes no plan here, and this test counts no pages.
    const paused = await createTestDatabase();
    await fillQueue(paused.pool, 'deep', 10_000);
    const session = await paused.pool.connect();
    const old = await holdSnapshot(paused.pool);
    try {
      await leaveDeadEntries(paused.pool, 'held', 500, 50);
      // It is a helper, so it usually has these settings from its entry point.
      await session.query(
        'set plan_cache_mode = force_generic_plan; set enable_seqscan = off; set enable_bitmapscan = off',
      );
      const call = `select leasehold.refresh_claim_watermarks('held', true)`;
      for (let i = 0; i < 3; i += 1) {
        await session.query(call);
        await advanceClock(paused.pool, '1 s');
      }
      const statements = await explain(session, call, []);
      expect(planFaults(statements)).toEqual([]);
      const read = statements
        .flatMap(({ plan }) => nodes(plan))
        .filter((node) => node['Relation Name'] === 'job_state');
      expect(read.map((node) => node['Index Name'])).toEqual([
        'job_state_claim',
        'job_state_pkey',
        'job_state_claim',
      ]);
    } finally {
      await old.release();
      session.release();
      await paused.drop();
    }
  });

  test('due_queues reads a few rows per queue, however long the queues are', async () => {
    await client.query('select * from leasehold.due_queues(10, 10)');
    // The first explanation reads the catalogs, so it is not measured.
    await explain(client, 'select * from leasehold.due_queues(10, 10)', []);
    const statements = await explain(client, 'select * from leasehold.due_queues(10, 10)', []);
    const outer = statements.at(-1);
    // Five queues with 100,000 rows. For each: its name, settings and watermarks, five lanes, and its leases.
    expect(outer && buffers(outer.plan)).toBeLessThan(5 * 36);
  });

  test('S1.14 100,000 jobs behind a blocked ordering key do not make a claim slower', async () => {
    const park = (queue: string): Promise<unknown> =>
      db.pool.query(
        `insert into leasehold.job_state (job_id, run_at, max_attempts, lane, home_lane, queue, ordering_key, key_seq)
         select leasehold.new_job_id(), clock_timestamp() - interval '1 hour', 5, 9, 3, $1, 'blocked', i
         from generate_series(1, 100000) i`,
        [queue],
      );
    const pages = (): Promise<number> =>
      steadyPages(db.pool, async () => {
        const statements = await explain(client, LONG_CLAIM, ['keys', 'worker', uuidv7()]);
        expect(planFaults(statements)).toEqual([]);
        return pagesOf(statements);
      });
    await fillQueue(db.pool, 'keys', 50_000);
    // Add jobs to another queue first, so that the index does not get another level during the test.
    await park('elsewhere');
    const before = await pages();
    await park('keys');
    const after = await pages();
    // The new version of the row may need one page more or less.
    expect(after).toBeLessThanOrEqual(before + 1);
    expect(after).toBeLessThanOrEqual(MAX_CLAIM_BUFFERS);
  }, 60_000);

  test('the rules notice a bad plan: a claim with OR over two columns has to sort', async () => {
    const statements = await explain(
      client,
      `select job_id from leasehold.job_state
       where queue = $1 and (lane = 3 or (lane = 0 and run_at < now()))
       order by home_lane, run_at limit 1 for update skip locked`,
      ['deep'],
    );
    expect(claimFaults(statements).join()).toMatch(/Sort/);
  });
});

function missing(): never {
  throw new Error('no statement ran');
}
