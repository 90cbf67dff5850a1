import { expect, test } from 'vitest';

import { useDatabase } from '../../../support/fixture.ts';
import { raceThrough } from './racing-claimers.ts';

const db = await useDatabase();
const { http } = db;

test('S3.2 over HTTP, 8 workers and 2,000 jobs: each job is taken and completed exactly once', async () => {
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
}, 120_000);

test('S3.2 over TCP, 16 workers and 5,000 jobs: none taken twice, none lost', async () => {
  const race = await raceThrough({ sql: db.sql, queue: 'direct', jobs: 5000, claimers: 16 });
  expect(new Set(race.claims).size).toBe(race.claims.length);
  expect(new Set(race.completions)).toEqual(race.added);
  expect(race.completions).toHaveLength(5000);
}, 120_000);
