import { randomBytes } from 'node:crypto';
import { uuidv7 } from 'uuidv7';
import { afterAll, expect, test, vi } from 'vitest';

import { callValue } from '../../../shared/database/call-sql.ts';
import { enqueue } from '../../../shared/jobs/enqueue.ts';
import type { Job, JobSearchPage } from '../../../shared/jobs/schemas.ts';
import { tryClaim } from '../../support/sql/lease-core.ts';
import { createHttpSql } from '../../support/http-sql.ts';
import { useDatabase } from '../../support/fixture.ts';

const ROLE = `kolkata_${randomBytes(4).toString('hex')}`;
vi.stubEnv('TZ', 'America/New_York');
const db = await useDatabase({ changesSchema: true });
await db.pool.query(`create role ${ROLE} login superuser password 'secret'`);
await db.pool.query(`alter role ${ROLE} set timezone = 'Asia/Kolkata'`);
const url = new URL(db.pgUrl);
url.username = ROLE;
url.password = 'secret';
/** Connects as a role whose sessions use the time zone of Kolkata (UTC+5:30). */
const kolkata = await createHttpSql({ sqlUrl: url.href });
const utc = db.http;
afterAll(async () => {
  await kolkata.close();
  await db.pool.query(`drop role ${ROLE}`);
});

test('each request uses the time zone of its role, even after another request changed it', async () => {
  for (let request = 0; request < 3; request += 1) {
    expect(await kolkata.sql.query(`select current_setting('timezone') as zone`, [])).toEqual([
      { zone: 'Asia/Kolkata' },
    ]);
    await kolkata.sql.query(`select set_config('timezone', 'Asia/Tokyo', false)`, []);
  }
});

test('an instant stays the same in every time zone', async () => {
  const now = 'select clock_timestamp() as at, now()::date as day, clock_timestamp()::text as text';
  const [[here], [there]] = [await kolkata.sql.query(now, []), await utc.sql.query(now, [])];
  const [kolkataAt, utcAt] = [here?.['at'] as Date, there?.['at'] as Date];
  expect(Math.abs(utcAt.getTime() - kolkataAt.getTime())).toBeLessThan(5_000);
  expect(here?.['text']).toMatch(/\+05:30$/);
});

test('an instant stays the same when the offset of its zone has seconds', async () => {
  const rows = await kolkata.sql.query(`select '1860-01-01T00:00:00Z'::timestamptz as at`, []);
  expect(rows).toEqual([{ at: new Date('1860-01-01T00:00:00Z') }]);
});

test('jobs are due at the same instant in every time zone, and answers use UTC', async () => {
  const enqueueAt = async (runAt?: string) => {
    const job = { id: uuidv7(), queue: 'h7', type: 't', payload: {} };
    return enqueue(kolkata.sql, {
      job: runAt === undefined ? job : { ...job, run_at: runAt },
      actor: 'shop',
    });
  };
  const first = await enqueueAt();
  const inAMinute = new Date(first.created_at.getTime() + 60_000);
  const later = await enqueueAt(inAMinute.toISOString());
  expect(later.run_at).toEqual(inAMinute);
  expect(first.run_at.getTime() - first.created_at.getTime()).toBeLessThan(1_000);

  for (const { job_id: jobId } of [first, later]) {
    const seen = await callValue<'get_job', Job | null>(kolkata.sql, 'get_job', { job_id: jobId });
    expect(seen).toEqual(
      await callValue<'get_job', Job | null>(utc.sql, 'get_job', { job_id: jobId }),
    );
    expect(seen?.run_at).toMatch(/T[\d:.]+Z$/);
    expect(seen?.created_at).toMatch(/T[\d:.]+Z$/);
  }
  const page = await callValue<'list_jobs', JobSearchPage>(kolkata.sql, 'list_jobs', {
    filter: { queue: 'h7' },
    limit: 10,
    before: null,
  });
  expect(page).toEqual(
    await callValue<'list_jobs', JobSearchPage>(utc.sql, 'list_jobs', {
      filter: { queue: 'h7' },
      limit: 10,
      before: null,
    }),
  );

  const taken = await tryClaim(kolkata.sql, { queue: 'h7', owner: 'w', claim_id: uuidv7() });
  if (taken === undefined) throw new Error('the job of now was not due');
  expect(taken.job_id).toBe(first.job_id);
  const leaseMs = taken.lease_expires_at.getTime() - first.created_at.getTime();
  expect(leaseMs).toBeGreaterThan(taken.lease_seconds * 1000 - 1);
  expect(leaseMs).toBeLessThan(taken.lease_seconds * 1000 + 10_000);
  const second = await tryClaim(kolkata.sql, { queue: 'h7', owner: 'w', claim_id: uuidv7() });
  expect(second).toBeUndefined();
});
