/** Also covers leasehold.debounce_problem and leasehold.debounce_dedup_key. */
import { expect, test } from 'vitest';
import * as z from 'zod';

import { defineJob } from '../../../functions/package/index.ts';
import { callRow } from '../../../shared/database/call-sql.ts';
import { enqueueBatch } from '../../../shared/jobs/enqueue.ts';
import { addJob, claimJob, makeDue, newJob } from '../../support/sql/lease-core.ts';
import { callStep } from '../../support/sql/step-calls.ts';
import { useApp } from '../../support/app.ts';
import { advanceClock } from '../../support/clock.ts';
import { untilBlocked } from '../../support/locks.ts';
import { withJobs } from '../../support/with-jobs.ts';

const schema = z.object({ id: z.string(), n: z.number() });
const sync = defineJob({
  type: 'sync',
  schema,
  debounce: { key: ({ id }) => id, wait: '1 h', maxWait: '2 h' },
  run: ({ payload }) => payload.n,
});
const steady = defineJob({ type: 'steady', schema: z.number(), run: () => null });
const { app, jobs, work } = withJobs(await useApp({ jobs: [sync, steady] }));
const { pool, sql } = app.database;

const read = async (id: unknown) => (await app.call('GET', `/v1/jobs/${String(id)}`)).body;
const latestOf = async (id: unknown) =>
  ((await read(id))['debounce'] as { latest_at: string }).latest_at;

test('the last payload wins, from code, HTTP or SQL, and the longest wait counts from the first', async () => {
  const first = await jobs.enqueue(sync, { id: 'a', n: 1 });
  const createdAt = Date.parse(String((await read(first.id))['created_at']));
  expect(first.runAt.getTime() - createdAt).toBe(3_600_000);
  const second = await app.call('POST', '/v1/jobs', {
    body: { type: 'sync', payload: { id: 'a', n: 2 } },
  });
  const { rows } = await pool.query<{ job_id: string }>(
    `select job_id from leasehold.enqueue(leasehold.new_job_id(), 'sync', 'sync', '{"id": "a", "n": 3}',
       p_debounce_key => 'a', p_debounce_seconds => 3600, p_max_wait_seconds => 7200)`,
  );
  const last = rows[0]?.job_id ?? '';
  await jobs.enqueue(sync, { id: 'b', n: 4 });
  await addJob(sql, { queue: 'sync', type: 'other', debounce_key: 'a', debounce_seconds: 3600 });

  expect(await read(first.id)).toMatchObject({
    state: 'cancelled',
    reason: `replaced by ${String(second.body['id'])}`,
  });
  expect(await read(second.body['id'])).toMatchObject({ reason: `replaced by ${last}` });
  expect(Date.parse(await latestOf(last)) - createdAt).toBe(7_200_000);
  expect((await work('sync')).body).toMatchObject({ outcome: 'empty' });
  await makeDue(pool, last);
  await work('sync');
  expect(await jobs.get(last)).toMatchObject({ state: 'succeeded', result: 3 });
});

test.each([{}, { orderingKey: 'o' }])(
  'under steady input, a job is due by maxWait and keeps its position in a busy queue: %o',
  async (options) => {
    const debounce = { key: 'k', wait: '30 s', maxWait: '40 s' } as const;
    let n = 0;
    const add = () => jobs.enqueue(steady, ++n, { ...options, debounce });
    const latest = await latestOf((await add()).id);
    for (let seconds = 12; seconds < 40; seconds += 12) {
      await advanceClock(pool, '12 s');
      expect(await read((await add()).id)).toMatchObject({ run_at: latest });
    }
    await advanceClock(pool, '12 s');
    const later = await jobs.enqueue(steady, 0);
    const last = await add();
    const running = await claimJob(sql, 'steady');
    expect(running).toMatchObject({ job_id: last.id, payload: n });

    // Input during the run begins a new wait.
    const next = await add();
    expect((await latestOf(next.id)) > latest).toBe(true);
    expect(await callRow(sql, 'complete', running)).toMatchObject({ outcome: 'succeeded' });
    await jobs.cancel(next.id);
    await jobs.cancel(later.id);
  },
);

test('in a batch, the last job of a key stays, and long keys stay apart', async () => {
  const batch = ['a', 'b', 'a'].map((end) =>
    newJob({ queue: 'batch', debounce_key: end.padStart(200, 'x'), debounce_seconds: 60 }),
  );
  await enqueueBatch(sql, { jobs: batch, actor: 'test' });
  expect(await Promise.all(batch.map(({ id }) => read(id)))).toMatchObject([
    { state: 'cancelled' },
    { waiting_for: 'time' },
    { waiting_for: 'time', debounce: { latest_at: null } },
  ]);
});

test('an add that waits for an open transaction replaces its job, and keeps its longest wait', async () => {
  const other = await pool.connect();
  try {
    await other.query('begin');
    const { rows } = await other.query<{ job_id: string }>(
      `select job_id from leasehold.enqueue(leasehold.new_job_id(), 'sync', 'sync', '{}',
         p_debounce_key => 'race', p_debounce_seconds => 60, p_max_wait_seconds => 60)`,
    );
    const adding = jobs.enqueue(sync, { id: 'race', n: 2 });
    await untilBlocked(pool);
    await other.query('commit');
    const { runAt } = await adding;
    expect(await read(rows[0]?.job_id)).toMatchObject({
      state: 'cancelled',
      debounce: { latest_at: runAt.toISOString() },
    });
  } finally {
    other.release(true);
  }
});

test.each([
  [{ debounce_key: 'k' }, 'debounce_seconds'],
  [{ max_wait_seconds: 5 }, 'debounce_key'],
  [{ debounce_key: 'k', debounce_seconds: 5, max_wait_seconds: 4 }, 'max_wait_seconds'],
  [{ debounce_key: 'k', debounce_seconds: 5, dedup_key: 'd' }, 'debounce_key'],
])('%o is rejected, and the error names %s', async (options, path) => {
  await expect(addJob(sql, options)).rejects.toMatchObject({ problems: [{ path }] });
});

test('a child cannot be debounced', async () => {
  await addJob(sql, { queue: 'parent' });
  const child = newJob({ debounce_key: 'k', debounce_seconds: 5 });
  await expect(
    callStep(sql, await claimJob(sql, 'parent'), 'spawn', 'children', [child]),
  ).rejects.toThrow('a child cannot be debounced');
});
