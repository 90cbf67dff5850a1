import { uuidv7 } from 'uuidv7';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import { callRow, callValue } from '../../../shared/database/call-sql.ts';
import type { Args } from '../../../shared/database/call-sql.ts';
import type { QueueSettings } from '../../../shared/queues/schemas.ts';
import { createTestDatabase } from '../../support/database.ts';
import type { TestDatabase } from '../../support/database.ts';
import {
  addJob,
  attemptsOf,
  claimJob,
  eventTypes,
  expireLease,
  getNextJob,
  snapshot,
} from '../support/lease-core.ts';

let db: TestDatabase;
beforeAll(async () => {
  db = await createTestDatabase();
});
afterAll(() => db.drop());

const CALL = 'select * from leasehold.complete_and_claim($1, $2, $3, $4, $5)';

const updateQueue = (queue: string, settings: QueueSettings) =>
  callValue(db.sql, 'configure_queue', { queue, settings, actor: 'test' });

/** Adds this many jobs to a queue, and takes the first. */
async function addAndClaim(queue: string, jobs: number, more = {}) {
  const ids: string[] = [];
  for (let i = 0; i < jobs; i += 1) ids.push(await addJob(db.sql, { queue, ...more }));
  const lease = await claimJob(db.sql, queue);
  const next: Args<'complete_and_claim'> = { ...lease, queue, claim_id: uuidv7() };
  return { ids, lease, next };
}

describe('leasehold.complete_and_claim', () => {
  test('B.6 completes one job and takes the next, in one statement and one commit', async () => {
    const { ids, next } = await addAndClaim('fused', 3);
    const end = await callRow(db.sql, 'complete_and_claim', { ...next, result: { sent: true } });
    expect(end).toMatchObject({
      outcome: 'succeeded',
      more_due: true,
      job_id: ids[1],
      queue: 'fused',
      fencing_token: '1',
      attempt: 1,
    });
    expect(await callValue(db.sql, 'get_job', { job_id: ids[0] ?? '' })).toMatchObject({
      state: 'succeeded',
      result: { sent: true },
    });
    expect(await attemptsOf(db.pool, ids[0] ?? '')).toMatchObject([{ outcome: 'succeeded' }]);
    const { rows } = await db.pool.query(
      `select array_agg(e.type order by e.id) as types, count(distinct e.xact_id)::int as commits
       from leasehold.job_events e
       where e.type = 'completed' and e.job_id = $1 or e.type = 'claimed' and e.job_id = $2`,
      [ids[0], ids[1]],
    );
    expect(rows).toEqual([{ types: ['completed', 'claimed'], commits: 1 }]);
  });

  test('the next job can come from another queue, with its own lease time', async () => {
    const { ids, next } = await addAndClaim('from', 1);
    const other = await addJob(db.sql, { queue: 'to' });
    const end = await callRow(db.sql, 'complete_and_claim', {
      ...next,
      queue: 'to',
      lease_seconds: 300,
      lease_at_most: 120,
    });
    expect(end).toMatchObject({
      outcome: 'succeeded',
      job_id: other,
      lease_seconds: 120,
    });
    expect(await callValue(db.sql, 'get_job', { job_id: ids[0] ?? '' })).toMatchObject({
      state: 'succeeded',
    });
  });

  test('stores why a result is missing', async () => {
    const { lease, next } = await addAndClaim('no result', 1);
    await callRow(db.sql, 'complete_and_claim', { ...next, result_problem: 'result_not_json' });
    const { rows } = await db.pool.query(
      'select result, result_problem from leasehold.finished_jobs where job_id = $1',
      [lease.job_id],
    );
    expect(rows).toEqual([{ result: null, result_problem: 'result_not_json' }]);
  });

  test('B.3 a repeat after a lost answer returns the same outcome and the same next job', async () => {
    const { ids, next } = await addAndClaim('repeat', 3);
    const first = await callRow(db.sql, 'complete_and_claim', { ...next, result: 1 });
    const before = await Promise.all(ids.map((id) => snapshot(db.pool, id)));
    const again = await callRow(db.sql, 'complete_and_claim', { ...next, result: 2 });
    expect(again).toMatchObject({
      outcome: 'succeeded',
      more_due: true,

      job_id: ids[1],
      fencing_token: '1',
      lease_expires_at:
        first.outcome === 'succeeded' ? getNextJob(first)?.lease_expires_at : undefined,
    });
    expect(await Promise.all(ids.map((id) => snapshot(db.pool, id)))).toEqual(before);
  });

  test('a cancelled job ends as cancelled, and the next job is still returned', async () => {
    const { ids, lease, next } = await addAndClaim('called off', 2);
    await callValue(db.sql, 'cancel', { job_id: lease.job_id, actor: 'maria' });
    const end = { outcome: 'cancelled', job_id: ids[1] };
    expect(await callRow(db.sql, 'complete_and_claim', next)).toMatchObject(end);
    expect(await callRow(db.sql, 'complete_and_claim', next)).toMatchObject(end);
    expect(await callValue(db.sql, 'get_job', { job_id: lease.job_id })).toMatchObject({
      state: 'cancelled',
    });
  });

  test.each<[string, (next: Args<'complete_and_claim'>) => Args<'complete_and_claim'>]>([
    ['another owner', (next) => ({ ...next, owner: 'worker-b' })],
    ['an old token', (next) => ({ ...next, fencing_token: '0' })],
    ['a token that is too high', (next) => ({ ...next, fencing_token: '2' })],
    ['a job that does not exist', (next) => ({ ...next, job_id: uuidv7() })],
    ['an expired lease', (next) => next],
  ])('S1.3 %s: lease_lost, nothing changes and no job is taken', async (what, change) => {
    const { ids, next } = await addAndClaim(what, 2);
    if (what === 'an expired lease') await expireLease(db.pool, String(next.job_id));
    const before = await Promise.all(ids.map((id) => snapshot(db.pool, id)));
    expect(await callRow(db.sql, 'complete_and_claim', change(next))).toMatchObject({
      outcome: 'lease_lost',
    });
    const { rows } = await db.pool.query(CALL, [
      change(next).job_id,
      change(next).owner,
      change(next).fencing_token,
      what,
      next.claim_id,
    ]);
    expect(rows).toMatchObject([{ outcome: 'lease_lost', job_id: null, more_due: false }]);
    expect(await Promise.all(ids.map((id) => snapshot(db.pool, id)))).toEqual(before);
  });

  test.each<[string, (queue: string) => Promise<unknown>]>([
    ['empty', () => Promise.resolve()],
    [
      'paused',
      (queue) => callValue(db.sql, 'set_queue_paused', { queue, paused: true, actor: 'maria' }),
    ],
    [
      'at its rate limit',
      (queue) => updateQueue(queue, { rate_limit: 1, rate_interval_ms: 86_400_000 }),
    ],
    [
      'at its concurrency limit',
      async (queue) => {
        await claimJob(db.sql, queue, 'worker-b');
        await updateQueue(queue, { concurrency_limit: 1 });
      },
    ],
  ])('the queue is %s: the job completes, and no next job is returned', async (what, make) => {
    const { lease, next } = await addAndClaim(what, what === 'empty' ? 1 : 3);
    await make(what);
    if (what === 'at its rate limit') {
      await db.pool.query('insert into leasehold.rate_starts (queue, at) values ($1, now())', [
        what,
      ]);
    }
    expect(await callRow(db.sql, 'complete_and_claim', next)).toMatchObject({
      outcome: 'succeeded',
      more_due: what !== 'empty', // jobs are due, but cannot start yet
      job_id: null,
    });
    expect(await callValue(db.sql, 'get_job', { job_id: lease.job_id })).toMatchObject({
      state: 'succeeded',
    });
    expect(await eventTypes(db.pool, lease.job_id)).toEqual(['created', 'claimed', 'completed']);
  });

  test('S1.15 under a concurrency limit, the completed job makes room for the next', async () => {
    const { ids, next } = await addAndClaim('one place', 2);
    await updateQueue('one place', { concurrency_limit: 1 });
    expect(await callRow(db.sql, 'complete_and_claim', next)).toMatchObject({ job_id: ids[1] });
  });

  test('S1.14 the next job of the same ordering key is freed and taken in the same call', async () => {
    const { ids, next } = await addAndClaim('keyed', 3, { ordering_key: 'k' });
    expect(await callRow(db.sql, 'complete_and_claim', next)).toMatchObject({
      job_id: ids[1],
      ordering_key: 'k',
    });
    expect(await eventTypes(db.pool, ids[1] ?? '')).toEqual(['created', 'unparked', 'claimed']);
    expect(await eventTypes(db.pool, ids[2] ?? '')).toEqual(['created']);
  });

  test.each<[string, Partial<Args<'complete_and_claim'>>]>([
    ['lease_seconds', { lease_seconds: 0 }],
    ['lease_seconds', { lease_seconds: 3601 }],
    ['lease_at_most', { lease_at_most: 0 }],
  ])(
    'an invalid %s is refused by name, and the job is not completed: %o',
    async (field, change) => {
      const queue = JSON.stringify(change);
      const { ids, next } = await addAndClaim(queue, 2);
      const before = await Promise.all(ids.map((id) => snapshot(db.pool, id)));
      await expect(callRow(db.sql, 'complete_and_claim', { ...next, ...change })).rejects.toThrow(
        new RegExp(`${field}: must be between 1 and 3600`),
      );
      expect(await Promise.all(ids.map((id) => snapshot(db.pool, id)))).toEqual(before);
    },
  );

  test.each([
    ['queue', 3],
    ['claim_id', 4],
  ])('a missing %s is refused by name, and the job is not completed', async (field, at) => {
    const { lease, next } = await addAndClaim(`no ${field}`, 1);
    const before = await snapshot(db.pool, lease.job_id);
    const values = [lease.job_id, lease.owner, lease.fencing_token, next.queue, next.claim_id];
    await expect(db.pool.query(CALL, values.with(at, null as never))).rejects.toMatchObject({
      code: 'LH001',
      message: expect.stringMatching(`^${field}: `) as string,
    });
    expect(await snapshot(db.pool, lease.job_id)).toBe(before);
  });

  test('leasehold.end_succeeded tells a repeat from a lost lease', async () => {
    const { lease } = await addAndClaim('ended', 1);
    const end = async (token: string): Promise<unknown> => {
      const { rows } = await db.pool.query<Record<string, unknown>>(
        'select outcome, keyed_queue from leasehold.end_succeeded($1, $2, $3, null, null, false, 0)',
        [lease.job_id, lease.owner, token],
      );
      return rows;
    };
    expect(await end('1')).toMatchObject([{ outcome: 'succeeded', keyed_queue: null }]);
    expect(await end('1')).toMatchObject([{ outcome: 'succeeded', keyed_queue: null }]);
    expect(await end('2')).toMatchObject([{ outcome: 'lease_lost' }]);
  });
});
