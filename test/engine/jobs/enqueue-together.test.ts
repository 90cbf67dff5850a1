/** Concurrent calls of `enqueue` in a process with a worker share a statement, and still succeed or fail one by one. */
import { afterAll, expect, test } from 'vitest';

import { defineJob, unchecked } from '../../../functions/package/index.ts';
import type { Enqueued, EnqueueOptions } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { webIds } from '../../../shared/lib/web-ports.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const db = await useDatabase({ clock: 'running', resetPer: 'file' });
const mail = defineJob({ type: 'mail', schema: unchecked<unknown>() });
const sms = defineJob({ type: 'sms', schema: unchecked<unknown>() });
/** Hands its `ctx.enqueue` to the test, and runs until that call has settled. */
const adders = new Map<string, () => Promise<Enqueued>>();
const adder = defineJob({
  type: 'adder',
  run: ({ id }, ctx) =>
    new Promise((resolve) => {
      adders.set(id, () => {
        const call = ctx.enqueue(mail, id);
        resolve(call);
        return call;
      });
    }),
});
const jobs = leasehold({ jobs: [mail, sms, adder], database: db.pool, logger: new RecordingLog() });
const running = await jobs.start();
afterAll(async () => {
  await running.stop();
});

/** Returns each job's payload, and how many of these jobs its transaction has added. */
async function readAdded(calls: Promise<Enqueued>[]) {
  const { rows } = await db.pool.query<{ payload: unknown; together: number }>(
    `select payload, count(*) over (partition by xmin::text)::int as together
     from leasehold.jobs where id = any ($1) order by array_position($1, id)`,
    [(await Promise.all(calls)).map(({ id }) => id)],
  );
  return rows;
}

test('up to 100 jobs share a commit, and each caller gets its own job', async () => {
  const numbers = Array.from({ length: 103 }, (_, n) => n);
  expect(await readAdded(numbers.map((n) => jobs.enqueue(mail, n)))).toEqual(
    numbers.map((n) => ({ payload: n, together: n < 100 ? 100 : 3 })),
  );
});

test('a job goes alone with another queue, an ordering key, an exact time or a large payload', async () => {
  const added = await readAdded([
    jobs.enqueue(mail, 1),
    jobs.enqueue(mail, 2),
    jobs.enqueue(sms, 3),
    jobs.enqueue(mail, 4, { orderingKey: 'a' }),
    jobs.enqueue(mail, 5, { runAt: new Date() }),
    jobs.enqueue(mail, 'x'.repeat(70_000)),
  ]);
  expect(added.map(({ together }) => together)).toEqual([2, 2, 1, 1, 1, 1]);
});

test('a job that the database rejects fails alone, with its own message', async () => {
  const good = jobs.enqueue(mail, 1);
  await expect(jobs.enqueue(mail, 2, { maxAttempts: 101 })).rejects.toThrow(
    /^max_attempts: must be between 1 and 100/,
  );
  expect(await good).toMatchObject({ outcome: 'created' });
});

test.each<[string, EnqueueOptions]>([
  ['id', { id: webIds.uuidv7() }],
  ['dedup key', { dedupKey: 'a' }],
  ['unique key', { uniqueKey: 'a' }],
  ['debounce key', { debounce: { key: 'a', wait: '1 min' } }],
])('a job whose %s an open transaction holds keeps no other job waiting', async (_, options) => {
  let blocked: Promise<Enqueued> | undefined;
  await jobs.transaction(db.pool, async (tx) => {
    await jobs.enqueue(mail, 1, { ...options, tx });
    blocked = jobs.enqueue(mail, 1, { ...options, tx: null });
    const first = await Promise.race([
      blocked,
      jobs.enqueue(mail, 2, { tx: null }).then(() => 'free'),
    ]);
    expect(first).toBe('free');
  });
  await blocked;
});

async function startAdder() {
  const { id } = await jobs.enqueue(adder);
  await expect.poll(() => adders.has(id), { interval: 5 }).toBe(true);
  return { id, add: adders.get(id) as () => Promise<Enqueued> };
}

test('running jobs share a commit for their ctx.enqueue, and each is recorded as the adder of its job', async () => {
  const all = await Promise.all([startAdder(), startAdder(), startAdder()]);
  expect(await readAdded(all.map(({ add }) => add()))).toEqual(
    all.map(({ id }) => ({ payload: id, together: 3 })),
  );
  const { rows } = await db.pool.query(
    'select from leasehold.jobs where added_by = any ($1) and payload = to_jsonb(added_by)',
    [all.map(({ id }) => id)],
  );
  expect(rows).toHaveLength(3);
});

test.each(['cancel', 'cancel_at_commit'])(
  'after leasehold.%s, a job adds nothing, but its neighbour does',
  async (routine) => {
    const [cancelled, other] = await Promise.all([startAdder(), startAdder()]);
    await db.pool.query(`select leasehold.${routine}($1, 'test')`, [cancelled.id]);
    expect(await Promise.allSettled([cancelled.add(), other.add()])).toMatchObject([
      { reason: { why: 'cancelled' } },
      { value: { outcome: 'created' } },
    ]);
    const { rows } = await db.pool.query('select from leasehold.jobs where added_by = $1', [
      cancelled.id,
    ]);
    expect(rows).toEqual([]);
  },
);

test('a job waits for a cancel that has locked it, and keeps no other job waiting', async () => {
  const [locked, other] = await Promise.all([startAdder(), startAdder()]);
  const tx = await db.pool.connect();
  let blocked: Promise<unknown> | undefined;
  try {
    await tx.query('begin');
    await tx.query('select from leasehold.job_state where job_id = $1 for update', [locked.id]);
    await tx.query(`select leasehold.cancel($1, 'test')`, [locked.id]);
    blocked = locked.add().catch((error: unknown) => error);
    expect(await other.add()).toMatchObject({ outcome: 'created' });
  } finally {
    await tx.query('commit');
    tx.release();
  }
  expect(await blocked).toMatchObject({ why: 'cancelled' });
});
