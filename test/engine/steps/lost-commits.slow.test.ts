/** What a holder does when the database lacks what it has written. `npm run prove -- chaos` has the real standby. */
import pg from 'pg';
import { drizzle } from 'drizzle-orm/node-postgres';
import { drizzle as drizzle1 } from 'drizzle-orm-1/node-postgres';
import { describe, expect, onTestFinished, test, vi } from 'vitest';

import { Escalate, Snooze } from '../../../functions/package/index.ts';
import type { JobContext } from '../../../functions/package/index.ts';
import { completeStatement, stepStatement } from '../../../shared/transaction/commit.ts';
import { webClock } from '../../../shared/lib/web-ports.ts';
import { breaksInvariant } from '../../support/audit.ts';
import { expireLease } from '../../support/sql/lease-core.ts';
import { readClock } from '../../support/clock.ts';
import { useFlowApp, double } from '../../support/flow-app.ts';
import type { Script } from '../../support/flow-app.ts';

const { add, run, runToEnd, app, jobs, pool, errors } = await useFlowApp();
await pool.query('create table ledger (entry text)');

const write = (entry: string) => async (tx: pg.ClientBase) => {
  await tx.query('insert into ledger values ($1)', [entry]);
};
const book = (ctx: JobContext, entry: string) => ctx.transaction(entry, pool, write(entry));
const column = async (text: string, ...values: string[]) =>
  (await pool.query<[unknown]>({ text, values, rowMode: 'array' })).rows.flat();
const LOSE_STEPS = 'delete from leasehold.steps; delete from ledger';

describe.each([
  ['its debit', LOSE_STEPS],
  [
    'its debit, whose position another step has taken',
    `update leasehold.steps set name = 'other ' || id; delete from ledger`,
  ],
  [
    'its claim, whose token it has given out again',
    'update leasehold.job_state set claim_id = gen_random_uuid(); delete from ledger',
  ],
])('if the database has lost %s', (_, loss) => {
  test.each<[string, Script]>([
    ['finish', (ctx) => ctx.finish(pool, write('credit'))],
    ['commit a step', (ctx) => book(ctx, 'credit')],
    ['save a step', (ctx) => ctx.step('next', () => 1)],
    ['wait', (ctx) => ctx.sleep('next', '1 day')],
    ['add a child', (ctx) => ctx.spawn('next', [double.job(1)])],
    ['end an iteration', (ctx) => ctx.loop('next', 0, () => undefined)],
    ['end a race', (ctx) => ctx.race('next', { only: () => 1 })],
    ['succeed', () => 1],
    ['fail', () => Promise.reject(new Error('No.'))],
    ['snooze', () => Promise.reject(new Snooze('1 min'))],
    ['ask a person', () => Promise.reject(new Escalate('Well?'))],
  ])('a holder cannot %s', async (_what, next) => {
    const id = await add(async (ctx) => {
      await book(ctx, 'debit');
      await pool.query(loss);
      return await next(ctx);
    });
    expect(await run()).toMatchObject({ outcome: 'lease_lost' });
    expect(
      await column(
        `table ledger union all select name from leasehold.steps where job_id = $1 and name = 'next'`,
        id,
      ),
    ).toEqual([]);
  });
});

test('a transaction that is lost before the worker reads its step runs again', async () => {
  const { sql } = app.deps();
  const query = sql.query.bind(sql);
  const spy = vi.spyOn(sql, 'query').mockImplementation(async (text, values) => {
    if (text.includes('save_step')) await pool.query(LOSE_STEPS);
    return await query(text, values);
  });
  const id = await add((ctx) => book(ctx, 'debit').then(() => ctx.finish(pool, write('credit'))));
  expect(await run()).toMatchObject({ outcome: 'lease_lost' });
  spy.mockRestore();
  await expireLease(pool, id);
  await run();
  await runToEnd();
  expect(await column('table ledger order by 1')).toEqual(['credit', 'debit']);
});

test('the report of the worker does not stand in for a finish that was lost', async () => {
  const id = await add(async (ctx) => {
    await pool.query('create table standby as table leasehold.job_state');
    await ctx.finish(pool, write('credit'));
    breaksInvariant('ends_once', 'log_rebuilds_state');
    await pool.query('insert into leasehold.job_state table standby; delete from ledger');
  });
  expect(await run()).toMatchObject({ outcome: 'lease_lost' });
  expect(await column('select job_id from leasehold.job_state')).toEqual([id]);
});

test.each([completeStatement, stepStatement])(
  'Postgres ends a transaction whose commit never comes, after %o',
  async (toStatement) => {
    let code: unknown;
    await add(async ({ lease }) => {
      await pool.query('update leasehold.job_state set lease_seconds = 1');
      const client = await pool.connect();
      const ended = new Promise<pg.DatabaseError | Error>((resolve) => client.on('error', resolve));
      const { text, values } = toStatement(lease, 'book');
      await client.query('begin');
      await client.query(text, [...values]);
      ({ code } = (await ended) as pg.DatabaseError);
      client.release(true);
    });
    expect(await run()).toMatchObject({ outcome: 'succeeded' });
    expect(code).toBe('25P03');
  },
);

test.each([
  ['pg', (own: pg.Pool) => own],
  ['Drizzle', (own: pg.Pool) => drizzle(own) as unknown as pg.Pool],
  ['Drizzle 1.0', (client: pg.Pool) => drizzle1({ client }) as unknown as pg.Pool],
])('transactions of %s leave connections that have become read-only', async (_, wrap) => {
  const own = new pg.Pool({ connectionString: pool.options.connectionString, max: 5 });
  onTestFinished(() => own.end());
  await Promise.all(
    Array.from({ length: 5 }, () => own.query('set default_transaction_read_only = on')),
  );
  const added = await Promise.all(
    Array.from({ length: 20 }, () =>
      jobs.transaction(wrap(own), (tx) => jobs.enqueue(double, 1, { tx })),
    ),
  );
  expect(new Set(added.map(({ outcome }) => outcome))).toEqual(new Set(['created']));
});

const CHUNKS = `select coalesce(value ->> 'message', value #>> '{}') from leasehold.output_chunks where job_id = $1 order by position`;

test('a success that overtakes its last words is marked as truncated', async () => {
  const { sql } = app.deps();
  const query = sql.query.bind(sql);
  vi.spyOn(sql, 'query').mockImplementation((text, values) =>
    String(values).includes('world') ? new Promise(() => undefined) : query(text, values),
  );
  const id = await add(async (ctx) => {
    await ctx.step('greet', ({ stream }) => stream('Hello '));
    ctx.stream('world');
  });
  expect(await run({ clock: webClock, invocationMs: 8000 })).toMatchObject({
    outcome: 'succeeded',
  });
  let last: unknown;
  for await (const watched of jobs.watch(id)) last = watched;
  expect(last).toMatchObject({ text: 'Hello ', truncated: true });
});

test('a hand-over repeats no log line', async () => {
  const id = await add(async (ctx) => {
    for (const name of ['a', 'b', 'c']) {
      await ctx.step(name, () => 1);
      ctx.log.info('One more.');
    }
  });
  expect(await runToEnd(9, { platform: { maxSteps: 1 } })).toHaveLength(3);
  expect(await column(CHUNKS, id)).toEqual(['One more.', 'One more.', 'One more.']);
});

test('a rejected result leaves no words behind, also if a step beside it ends later', async () => {
  const rejected = Promise.withResolvers<void>();
  const id = await add(async (ctx) => {
    const beside = ctx.step('beside', () => rejected.promise);
    const draft = await ctx.step('draft', ({ attempt }) => attempt, { provisional: true });
    ctx.stream(`draft ${draft}`);
    rejected.resolve();
    if (draft === 1) throw new Error('No good.');
    await beside;
  });
  await runToEnd();
  expect(await column(CHUNKS, id)).toEqual(['draft 2']);
});

const hang = (): Promise<never> => new Promise(() => undefined);

test.each<[string, Script]>([
  ['handler', hang],
  ['step', (ctx) => ctx.step('hangs', hang)],
])(
  'a %s that hangs reaches onError, and its retry waits beyond the longest backoff',
  async (_, script) => {
    await add(script);
    await jobs.queues.configure('flow', { backoff: { initial: '1 s', max: '1 s' } });
    const { run_at: runAt } = await run({ clock: webClock, invocationMs: 5000 });
    expect(errors).toMatchObject([{ code: 'run_deadline_exceeded' }]);
    expect(Date.parse(String(runAt)) - Number(await readClock(pool))).toBeGreaterThan(29_000);
  },
);
