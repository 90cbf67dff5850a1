import { neon } from '@neondatabase/serverless';
import type pg from 'pg';
import { expect, test } from 'vitest';
import { faultyPool } from '../transaction/support/faulty-pool.ts';
import { createNotes, notes } from '../transaction/support/notes.ts';
import { breaksInvariant } from '../../support/audit.ts';
import { useFlowApp } from '../../support/flow-app.ts';
import type { Script } from '../../support/flow-app.ts';

const { add, run, runToEnd, resultOf, app, jobs, pool } = await useFlowApp();
await createNotes(pool);

const INSERT = 'insert into notes (note) values ($1)';
const lose = (): Promise<never> => Promise.reject(new Error('connection lost'));

test.each([
  ['before', '2'],
  ['after', '1'],
])('the rows of a step exist once if the connection breaks %s the commit', async (when, kept) => {
  let runs = 0;
  const breaking = faultyPool(pool, { [when]: async () => runs === 1 && (await lose()) });
  const id = await add(({ transaction }) =>
    transaction('book', breaking, async (tx) => {
      await tx.query(INSERT, [(runs += 1)]);
      return String(runs);
    }),
  );
  expect(await runToEnd()).toEqual(when === 'before' ? ['retrying', 'succeeded'] : ['succeeded']);
  expect(await notes(pool)).toEqual([kept]);
  expect(await resultOf(id)).toBe(kept);
});

test.each(
  ['ctx.transaction', 'ctx.finish', 'jobs.transaction'].flatMap((call) =>
    ['callback', 'before', 'after'].map((when) => ({ call, when })),
  ),
)(
  '$call never repeats its callback in one attempt (cut: $when)',
  { tags: 'slow' },
  async ({ call, when }) => {
    let runs = 0;
    const db = faultyPool(pool, { [when]: async () => runs === 1 && (await lose()) });
    const book = async (tx: pg.PoolClient): Promise<void> => {
      await tx.query(INSERT, [(runs += 1)]);
      if (when === 'callback' && runs === 1)
        await tx.query('select pg_terminate_backend(pg_backend_pid())');
    };
    await add(async (ctx) => {
      if (call === 'ctx.transaction') await ctx.transaction('book', db, book);
      else if (call === 'ctx.finish') await ctx.finish(db, book);
      else await jobs.transaction(db, book);
    });
    await run();
    expect(runs).toBe(1);
    expect(await notes(pool)).toEqual(when === 'after' ? ['1'] : []);
  },
);

test('a worker that has lost its lease commits no rows', async () => {
  await add((ctx) =>
    ctx.transaction('book', pool, async (tx) => {
      await tx.query(INSERT, ['late']);
      breaksInvariant('log_rebuilds_state');
      await pool.query('update leasehold.job_state set fencing_token = 9');
    }),
  );
  expect(await run()).toMatchObject({ outcome: 'lease_lost' });
  expect(await notes(pool)).toEqual([]);
});

test('over HTTP, each iteration of a loop commits once, although an answer is lost', async () => {
  const sql = neon(app.http.connectionString);
  await add((ctx) =>
    ctx.loop('rows', 1, async (at, iteration) => {
      await iteration.transaction('book', sql, [sql.query(INSERT, [at])]);
      return at < 2 ? at + 1 : undefined;
    }),
  );
  const lost = app.http.endpoint.faults.next(
    { kind: 'drop_after_commit' },
    { match: /insert into notes/ },
  );
  expect(await run()).toMatchObject({ outcome: 'succeeded' });
  await lost.fired;
  expect(await notes(pool)).toEqual(['1', '2']);
});

const http = neon(app.http.connectionString);
test.each<[string, Script]>([
  [
    'transaction',
    (ctx) =>
      ctx.transaction('book', pool, async (tx) => {
        await tx.query(INSERT, ['late']);
      }),
  ],
  [
    'transaction with a list',
    (ctx) => ctx.transaction('book', http, [http.query(INSERT, ['late'])]),
  ],
  [
    'finish',
    (ctx) =>
      ctx.finish(pool, async (tx) => {
        await tx.query(INSERT, ['late']);
      }),
  ],
  ['finish with a list', (ctx) => ctx.finish(http, [http.query(INSERT, ['late'])])],
])('%s commits no rows after a cancel is committed, and the job ends at once', async (_, write) => {
  const id = await add(async (ctx) => {
    await jobs.cancel(ctx.lease.jobId);
    await write(ctx);
  });
  expect(await run()).toMatchObject({ outcome: 'cancelled' });
  expect(await notes(pool)).toEqual([]);
  expect(await jobs.get(id)).toMatchObject({ state: 'cancelled' });
  const { rows } = await pool.query(
    'select e::text from leasehold.job_events e where job_id = $1',
    [id],
  );
  expect(JSON.stringify(rows)).not.toContain('was not saved');
});
