/** Also covers leasehold.candidate_jobs, leasehold.matches_word, leasehold.payload_path, leasehold.last_error and leasehold.live_state. */
import { beforeAll, describe, expect, test } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import type { JobSearchPage } from '../../../../shared/jobs/schemas.ts';
import { advanceClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { untilBlocked } from '../../../support/locks.ts';
import { addJob, claimJob } from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

const ORDER = '11111111-2222-4333-8444-555555555555';
const refund = await addJob(db.sql, {
  queue: 'billing',
  type: 'Refund.issue',
  tags: ['tenant:7'],
  ordering_key: 'account-1',
  dedup_key: 'once',
  escalate_after: 4,
  payload: {
    order: ORDER,
    customer: { id: 'cus_4711', name: 'Ada L', url: 'https://a.example/\\x' },
    items: [{ amount: 856, sizes: [41, 42], gift: true, zip: '007' }],
  },
});
const running = await addJob(db.sql, { queue: 'runs' });
await db.pool.query(`select leasehold.configure_queue('runs', '{"lease_seconds": 3600}')`);
await claimJob(db.sql, 'runs');
const dead = await addFailed('permanent');
const retrying = await addFailed('transient');
await db.pool.query(`select leasehold.edit_job($1, now() + '1 hour', null, 'test')`, [retrying]);

async function addFailed(failureClass: 'permanent' | 'transient'): Promise<string> {
  const id = await addJob(db.sql);
  const error = { code: failureClass, message: 'm'.repeat(500) };
  await callRow(db.sql, 'fail', { ...(await claimJob(db.sql)), error, class: failureClass });
  return id;
}

/** The ids of each page, up to the last one. */
async function pages(filter: object, cursor?: string): Promise<string[][]> {
  const page = await callValue<'list_jobs', JobSearchPage>(db.sql, 'list_jobs', {
    filter,
    limit: 200,
    before: cursor ?? null,
  });
  expect(page.searched_back_to === null).toBe(page.next_cursor === null);
  const rest = page.next_cursor === null ? [] : await pages(filter, page.next_cursor);
  return [page.jobs.map(({ id }) => id), ...rest];
}

test('finds a job by id, type, tag, key and payload', async () => {
  const words = `${refund} ${refund.slice(-8).toUpperCase()} refund tenant:7 account-1 once ${ORDER} cus_4711 id:cus_4711
    customer.id:cus_4711 856 items.amount:856 sizes:42 gift:true zip:007 https://a.example/\\x`;
  for (const search of [...words.split(/\s+/), 'name:"Ada L"', 'refund 856 once']) {
    expect(await pages({ search }), `search for ${search}`).toEqual([[refund]]);
  }
});

test('every word and every filter must match, and no character is a pattern', async () => {
  const words = String.raw`cus_47 customer name:cus_4711 % *:856 \ a..b: x")||(1==1 1e999999`;
  for (const search of [...words.split(' '), 'refund 857', '857 refund', `${refund} 857`]) {
    expect(await pages({ search }), `search for ${search}`).toEqual([[]]);
  }
  expect(await pages({ search: refund, queue: 'emails' })).toEqual([[]]);
  await expect(pages({ search: 'a b c d e f' })).rejects.toThrow(/5 words/);
});

test('a very large payload is searched at the top level and by whole paths', async () => {
  const payload = { file: 'x'.repeat(140_000), user: { id: 'deep' }, kind: 'top' };
  const id = await addJob(db.sql, { payload });
  await db.pool.query(`select leasehold.cancel($1, 'test')`, [id]);
  expect((await pages({ search: 'top user.id:deep' })).flat()).toEqual([id]);
  expect((await pages({ search: 'deep' })).flat()).toEqual([]);
});

test('a job shows its own options and the start of its last error', async () => {
  expect(await callValue(db.sql, 'get_job', { job_id: refund })).toMatchObject({
    escalate_after: 4,
    retry_for_seconds: null,
    last_error: null,
  });
  expect(await callValue(db.sql, 'get_job', { job_id: retrying })).toMatchObject({
    last_error: { code: 'transient', message: 'm'.repeat(200) },
  });
});

describe('behind many newer jobs', () => {
  // These ids have the time of the database, and must be newer than those from `Date`.
  beforeAll(() => advanceClock(db.pool, '10 min'));

  async function addRows(count: number, numbers: number): Promise<void> {
    await db.pool.query(
      `with first as (
         insert into leasehold.jobs (id, run_at, created_at, max_attempts, home_lane, queue, type, created_by, payload)
         values (leasehold.new_job_id(), now(), now(), 1, 3, 'done', 't', 'test', to_jsonb(array_fill(1, array[$2::int])))
         returning *
       )
       insert into leasehold.jobs (id, run_at, created_at, max_attempts, home_lane, queue, type, created_by, payload)
       select leasehold.new_job_id(), now(), now(), 1, 3, queue, type, created_by, payload from first, generate_series(2, $1)`,
      [count, numbers],
    );
  }

  test('a search through large payloads stops early, and continues by cursor', async () => {
    await addRows(3, 10_000);
    // The search waits for the table, and its time runs out meanwhile.
    const gate = await db.pool.connect();
    await gate.query('begin; lock leasehold.jobs');
    const searching = pages({ search: 'id:cus_4711' });
    await untilBlocked(db.pool);
    await advanceClock(db.pool, '101 ms');
    await gate.query('commit');
    gate.release();
    const found = await searching;
    expect(found[0]).toEqual([]);
    expect(found.flat()).toEqual([refund]);
  });

  test('unfinished jobs and whole ids come on the first page, and others by cursor', async () => {
    await addRows(100_000, 1);
    for (const [filter, id] of [
      [{ state: 'queued' }, refund],
      [{ state: 'scheduled' }, retrying],
      [{ state: 'running' }, running],
      [{ state: 'dead' }, dead],
      [{ fingerprint: 'permanent' }, dead],
      [{ fingerprint: 'transient' }, retrying],
      [{ search: refund }, refund],
    ] as const) {
      expect(await pages(filter)).toEqual([[id]]);
    }
    const found = await pages({ queue: 'billing' });
    expect(found[0]).toEqual([]);
    expect(found.flat()).toEqual([refund]);
  });

  test('a backlog hides no other state, and lists each of its jobs once, newest first', async () => {
    await db.pool.query(
      `insert into leasehold.job_state (job_id, max_attempts, home_lane, lane, run_at, queue)
       select id, 1, 3, 3, run_at, queue from leasehold.jobs where queue = 'done' limit 5100`,
    );
    expect(await pages({ state: 'running' })).toEqual([[running]]);
    expect(await pages({ state: 'scheduled' })).toEqual([[retrying]]);
    expect((await pages({ state: 'queued', type: 'Refund.issue' })).flat()).toEqual([refund]);
    const ids = (await pages({ state: 'queued' })).flat();
    expect(ids).toHaveLength(5101);
    expect(ids).toEqual([...new Set(ids)].sort().reverse());
  });
});
