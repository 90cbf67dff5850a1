import { describe, expect, test } from 'vitest';

import { callValue } from '../../../../shared/database/call-sql.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { raceThrough } from './racing-claimers.ts';

const db = await useDatabase();
const { http } = db;

describe('many workers at one queue', () => {
  test(
    'S3.2 over HTTP, 8 workers and 80 jobs: each job is taken and completed exactly once; crash test (a)',
    { tags: 'slow' },
    async () => {
      const race = await raceThrough({ sql: http.sql, queue: 'http', jobs: 80, claimers: 8 });
      expect(race.claims).toHaveLength(80);
      expect(new Set(race.claims).size).toBe(80);
      expect(new Set(race.completions)).toEqual(race.added);
      expect(race.completions).toHaveLength(80);
      const { rows } = await db.pool.query(
        `select
         (select count(*)::int from leasehold.job_state where queue = 'http') as left_over,
         (select count(*)::int from leasehold.finished_jobs) as finished,
         (select count(*)::int from leasehold.attempts) as attempts,
         (select count(*)::int from leasehold.job_events where type = 'claimed') as claimed`,
      );
      expect(rows).toEqual([{ left_over: 0, finished: 80, attempts: 80, claimed: 80 }]);
    },
  );

  test(
    'with ordering keys and a concurrency limit: no deadlock, none lost',
    { tags: 'slow' },
    async () => {
      const queue = 'limited';
      await callValue(db.sql, 'configure_queue', {
        queue,
        settings: { concurrency: 4 },
        actor: 'test',
      });
      const input = { sql: db.sql, queue, jobs: 48, keys: 16 };
      const first = await raceThrough({ ...input, claimers: 8 });
      // Workers that met the limit have stopped. One more worker takes the rest.
      const rest = await raceThrough({ ...input, jobs: 0, claimers: 1 });
      const claims = [...first.claims, ...rest.claims];
      expect(new Set(claims).size).toBe(48);
      expect(claims).toHaveLength(48);
      expect(new Set([...first.completions, ...rest.completions])).toEqual(first.added);
    },
  );

  test('S1.1 two claims at the same time take two different jobs, and the second does not wait', async () => {
    await raceThrough({ sql: db.sql, queue: 'overlap', jobs: 2, claimers: 0 });
    const first = await db.pool.connect();
    const second = await db.pool.connect();
    try {
      await first.query('begin');
      const a = await first.query(
        `select job_id from leasehold.claim('overlap', 'a', gen_random_uuid())`,
      );
      await second.query(`set lock_timeout = '1s'`);
      const b = await second.query(
        `select job_id from leasehold.claim('overlap', 'b', gen_random_uuid())`,
      );
      await first.query('commit');
      expect(a.rows).toHaveLength(1);
      expect(b.rows).toHaveLength(1);
      expect(a.rows).not.toEqual(b.rows);
    } finally {
      await second.query('reset lock_timeout');
      first.release();
      second.release();
    }
  });

  test('a claim that is rolled back leaves its job to the next worker', async () => {
    await raceThrough({ sql: db.sql, queue: 'rolled-back', jobs: 1, claimers: 0 });
    const client = await db.pool.connect();
    const call = `select job_id, attempt from leasehold.claim('rolled-back', 'a', gen_random_uuid())`;
    try {
      await client.query('begin');
      expect((await client.query(call)).rows).toMatchObject([{ attempt: 1 }]);
      await client.query('rollback');
      expect((await client.query(call)).rows).toMatchObject([{ attempt: 1 }]);
    } finally {
      client.release();
    }
  });

  test('two calls that add the same id at the same time create one job', async () => {
    const first = await db.pool.connect();
    const second = await db.pool.connect();
    const call = `select outcome from leasehold.enqueue($1::uuid, 'same-id', 't', '1')`;
    try {
      const { rows } = await first.query('select leasehold.new_job_id()::text as id');
      const jobId = (rows[0] as { id: string }).id;
      await first.query('begin');
      const a = await first.query(call, [jobId]);
      const b = second.query(call, [jobId]);
      await first.query('commit');
      expect([a.rows, (await b).rows]).toEqual([[{ outcome: 'created' }], [{ outcome: 'exists' }]]);
    } finally {
      first.release();
      second.release();
    }
  });
});

test(
  'S3.2 over HTTP, 8 workers and 2,000 jobs: each job is taken and completed exactly once',
  { tags: 'release', timeout: 120_000 },
  async () => {
    const race = await raceThrough({ sql: http.sql, queue: 'http', jobs: 2000, claimers: 8 });
    expect(race.claims).toHaveLength(2000);
    expect(new Set(race.claims).size).toBe(2000);
    expect(new Set(race.completions)).toEqual(race.added);
    expect(race.completions).toHaveLength(2000);
    const { rows } = await db.pool.query(
      `select
         (select count(*)::int from leasehold.job_state where queue = 'http') as left_over,
         (select count(*)::int from leasehold.finished_jobs) as finished,
         (select count(*)::int from leasehold.attempts) as attempts,
         (select count(*)::int from leasehold.job_events where type = 'claimed') as claimed`,
    );
    expect(rows).toEqual([{ left_over: 0, finished: 2000, attempts: 2000, claimed: 2000 }]);
  },
);

test(
  'S3.2 over TCP, 16 workers and 5,000 jobs: none taken twice, none lost',
  { tags: 'release', timeout: 120_000 },
  async () => {
    const race = await raceThrough({ sql: db.sql, queue: 'direct', jobs: 5000, claimers: 16 });
    expect(new Set(race.claims).size).toBe(race.claims.length);
    expect(new Set(race.completions)).toEqual(race.added);
    expect(race.completions).toHaveLength(5000);
  },
);
