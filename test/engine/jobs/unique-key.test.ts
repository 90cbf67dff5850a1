import { expect, test } from 'vitest';
import * as z from 'zod';

import { defineJob } from '../../../functions/package/index.ts';
import { enqueueBatch } from '../../../shared/jobs/enqueue.ts';
import type { NewJob } from '../../../shared/jobs/options.ts';
import { newJob } from '../../support/sql/lease-core.ts';
import { useApp } from '../../support/app.ts';
import { untilBlocked } from '../../support/locks.ts';
import { withJobs } from '../../support/with-jobs.ts';

const schema = z.object({ event: z.string(), cents: z.number().optional() });
const book = defineJob({
  type: 'book',
  schema,
  uniqueKey: ({ event }) => event,
  run: () => 'booked',
});
const refund = defineJob({ type: 'refund', queue: 'book', schema, run: () => null });
const parent = defineJob({
  type: 'parent',
  run: (_job, ctx) =>
    ctx.spawn(
      'children',
      ['old', 'new', 'new'].map((event) => book.job({ event })),
    ),
});
const { app, jobs, work } = withJobs(await useApp({ jobs: [book, refund, parent] }));
const { pool, sql } = app.database;

const ADD = `select job_id, outcome from leasehold.enqueue(leasehold.new_job_id(), 'sql', 't', '1', p_unique_key => $1)`;
type Row = { job_id: string; outcome: string };

test('a repeat gets the first job, also after its end and with another payload, in code, over HTTP and in SQL', async () => {
  const event = `any text\n${'🔑'.repeat(191)}`;
  const first = await jobs.enqueue(book, { event });
  await work('book');
  expect(await jobs.get(first.id)).toMatchObject({ state: 'succeeded' });

  const duplicate = { id: first.id, outcome: 'duplicate' };
  expect(await jobs.enqueue(book, { event, cents: 5 })).toMatchObject(duplicate);
  expect(await jobs.enqueue(book, { event: 'other' }, { uniqueKey: event })).toMatchObject(
    duplicate,
  );
  for (const body of [
    { payload: { event } },
    { payload: { event, cents: 5 }, unique_key: event },
  ]) {
    const response = await app.call('POST', '/v1/jobs', { body: { type: 'book', ...body } });
    expect(response).toMatchObject({ status: 200, body: duplicate });
  }
  const { rows } = await pool.query(ADD.replace(`'sql', 't'`, `'book', 'book'`), [event]);
  expect(rows).toEqual([{ job_id: first.id, outcome: 'duplicate' }]);

  expect(await jobs.enqueue(book, { event }, { id: first.id })).toMatchObject({
    outcome: 'exists',
  });
  expect(await jobs.enqueue(refund, { event }, { uniqueKey: event })).toMatchObject({
    outcome: 'created',
  });
  expect((await app.call('GET', `/v1/jobs/${first.id}`)).body).toMatchObject({ unique_key: event });
  await expect(jobs.enqueue(book, { event: `${event}x` })).rejects.toThrow(/unique_key.*200/);
});

test('a batch has the result of adding its jobs one after another', async () => {
  const options: Partial<NewJob>[] = [
    { unique_key: 'a', dedup_key: 'd' },
    { unique_key: 'a', dedup_key: 'd', on_duplicate: 'replace' },
    { unique_key: 'b', dedup_key: 'd' },
    { unique_key: 'b' },
    { unique_key: 'b' },
    { unique_key: 'b', queue: 'elsewhere' },
  ];
  const batch = options.map((option) => newJob({ queue: 'batch', ...option }));
  const added = await enqueueBatch(sql, { jobs: batch, actor: 'test' });
  expect(added.map(({ job_id }) => batch.findIndex(({ id }) => id === job_id))).toEqual([
    0, 0, 0, 3, 3, 5,
  ]);
  expect(await jobs.get(batch[0]?.id ?? '')).toMatchObject({ state: 'queued' });
});

test('50 parallel adds make one job', async () => {
  const added = await Promise.all(
    Array.from({ length: 50 }, (_, cents) => jobs.enqueue(book, { event: 'parallel', cents })),
  );
  expect(new Set(added.map(({ id }) => id)).size).toBe(1);
  expect(added.filter(({ outcome }) => outcome === 'created')).toHaveLength(1);
});

test.each([
  ['commit', 'duplicate'],
  ['rollback', 'created'],
])(
  'a transaction waits for an open one with its key, and goes on after its %s',
  async (end, outcome) => {
    const other = await pool.connect();
    try {
      await other.query('begin');
      const [first] = (await other.query<Row>(ADD.replace(`'sql', 't'`, `'book', 'book'`), [end]))
        .rows;
      const second = jobs.transaction(pool, async (tx) => {
        const added = await jobs.enqueue(book, { event: end }, { tx });
        await tx.query('select 1');
        return added;
      });
      await untilBlocked(pool);
      await other.query(end);
      const added = await second;
      expect([added.outcome, added.id === first?.job_id]).toEqual([outcome, end === 'commit']);
      expect(await jobs.get(added.id)).toMatchObject({ state: 'queued' });
    } finally {
      other.release(true);
    }
  },
);

test('at repeatable read, a job in the snapshot is a duplicate, and a later one asks for another try', async () => {
  const client = await pool.connect();
  try {
    await pool.query(ADD, ['before']);
    await client.query('begin isolation level repeatable read');
    expect((await client.query(ADD, ['before'])).rows).toMatchObject([{ outcome: 'duplicate' }]);
    const [first] = (await pool.query<Row>(ADD, ['after'])).rows;
    await expect(client.query(ADD, ['after'])).rejects.toMatchObject({ code: '40001' });
    await client.query('rollback; begin isolation level repeatable read');
    expect((await client.query(ADD, ['after'])).rows).toEqual([{ ...first, outcome: 'duplicate' }]);
  } finally {
    client.release(true);
  }
});

test('a child whose key is taken is a duplicate', async () => {
  const old = await jobs.enqueue(book, { event: 'old' });
  const { id } = await jobs.enqueue(parent);
  await work('parent');
  const fresh = await jobs.enqueue(book, { event: 'new' });
  const { rows } = await pool.query(
    'select child_id, is_own from leasehold.children where parent_id = $1 order by position',
    [id],
  );
  expect(rows).toEqual([
    { child_id: old.id, is_own: false },
    { child_id: fresh.id, is_own: true },
    { child_id: fresh.id, is_own: false },
  ]);
});
