/** Handlers use the same pool as Leasehold, and hold all of its connections. */
import { drizzle } from 'drizzle-orm/node-postgres';
import { Kysely, PostgresDialect } from 'kysely';
import pg from 'pg';
import { afterAll, expect, onTestFinished, test } from 'vitest';

import { defineJob } from '../../functions/package/index.ts';
import type { Enqueued } from '../../functions/package/index.ts';
import { leasehold } from '../../functions/package/node.ts';
import { freePort } from '../../infra/dev/processes.ts';
import { createOpener } from '../../shared/database/transaction.ts';
import { createTestDatabase } from '../support/database.ts';
import { ManualClock } from '../unit/support/manual-clock.ts';
import { RecordingLog } from '../unit/support/recording-log.ts';

const db = await createTestDatabase({ clock: 'running' });
afterAll(() => db.drop());

const PATIENCE = { timeout: 20_000 };
const EXHAUSTED = {
  code: 'database_unavailable',
  message: expect.stringContaining('no free connection') as string,
};

test('K.4 heartbeats, output, steps and reports get through, over connections like those of the pool', async () => {
  const { hostname: host, port, username: user, password } = new URL(db.pgUrl);
  const pool = new pg.Pool({ host, port: Number(port), user, password, database: db.name, max: 1 });
  pool.on('connect', (client) => void client.query(`set application_name = 'shop'`));
  const mayEnd = Promise.withResolvers<void>();
  let held: pg.PoolClient | undefined;
  const report = defineJob({
    type: 'report',
    lease: '3 s',
    run: async (_, ctx) => {
      held ??= await pool.connect();
      await mayEnd.promise;
      await ctx.step('save', () => 1);
      ctx.log.info('Saved');
    },
  });
  const jobs = leasehold({ jobs: [report], database: pool, logger: new RecordingLog() });
  const running = await jobs.start();
  onTestFinished(async () => {
    held?.release();
    await running.stop();
    await pool.end();
  });
  const { id } = await jobs.enqueue(report);
  const select = async (text: string) => (await db.pool.query<object>(text)).rows;

  const beats = 'select 1 from leasehold.job_state where step > 0 and attempt = 1';
  await expect.poll(() => select(beats), PATIENCE).toHaveLength(1);
  mayEnd.resolve();
  await expect
    .poll(() => select('select job_id, attempt from leasehold.finished_jobs'), PATIENCE)
    .toEqual([{ job_id: id, attempt: 1 }]);
  expect(await select(`select 1 from leasehold.output_chunks where kind = 'log'`)).toHaveLength(1);
  const sessions = await select(`select 1 from pg_stat_activity where application_name = 'shop'`);
  expect(sessions.length).toBeOneOf([2, 3]);
});

test('K.4 jobs.transaction gives up on a full pool as enqueue does', async () => {
  const pool = new pg.Pool({ connectionString: db.pgUrl, max: 1 });
  const held = await pool.connect();
  pool.options.connectionTimeoutMillis = 50;
  onTestFinished(async () => {
    held.release();
    await pool.end();
  });
  const log = new RecordingLog();
  const jobs = leasehold({ jobs: [], database: pool, logger: log });
  await expect(jobs.transaction(pool, async () => 1)).rejects.toMatchObject(EXHAUSTED);
  expect(log.events).toEqual(['pool_exhausted']);
});

test.each([
  ['pg', (pool: pg.Pool) => pool],
  ['Drizzle', (pool: pg.Pool) => drizzle(pool)],
  ['Kysely', (pool: pg.Pool) => new Kysely({ dialect: new PostgresDialect({ pool }) })],
])('K.4 a transaction of %s gives up after 15 s, and never runs later', async (_name, wrap) => {
  const pool = new pg.Pool({ connectionString: db.pgUrl, max: 1 });
  onTestFinished(() => pool.end());
  const held = await pool.connect();
  const time = new ManualClock();
  const open = createOpener(wrap(pool), { timer: time.timer, log: new RecordingLog() });
  let runs = 0;
  const failed = expect(open(async () => (runs += 1))).rejects.toMatchObject(EXHAUSTED);
  await time.advance(15_000);
  held.release();
  await failed;
  // This one gets the connection after the first has given it back, and may take its time.
  await open(() => time.advance(60_000));
  expect(runs).toBe(0);
});

test('a pool without a free connection is not taken for a database that is away', async () => {
  const mail = defineJob({ type: 'mail' });
  const addOver = async (pool: pg.Pool) => {
    const log = new RecordingLog();
    const adding = leasehold({ jobs: [mail], database: pool, logger: log }).enqueue(mail);
    return { error: await adding.catch((error: unknown) => error), events: log.events };
  };
  const options = { max: 1, connectionTimeoutMillis: 1000 };
  const busy = new pg.Pool({ connectionString: db.pgUrl, ...options });
  const held = await busy.connect();
  onTestFinished(async () => {
    held.release();
    await busy.end();
  });
  const away = new pg.Pool({ host: '127.0.0.1', port: await freePort(), ...options });

  const code = 'database_unavailable';
  expect(await Promise.all([addOver(busy), addOver(away)])).toMatchObject([
    {
      error: { code, message: expect.stringContaining('no free connection') as string },
      events: ['pool_exhausted'],
    },
    { error: { code, message: expect.stringContaining('ECONNREFUSED') as string }, events: [code] },
  ]);
});

test('W.3 a transaction that holds ordering keys delays only the reports of their jobs', async () => {
  const mayEnd = Promise.withResolvers<void>();
  let started = 0;
  const run = () => ((started += 1), mayEnd.promise);
  const [sync, mail] = [defineJob({ type: 'sync', run }), defineJob({ type: 'bystander', run })];
  const pool = new pg.Pool({ connectionString: db.pgUrl, max: 2 });
  const jobs = leasehold({ jobs: [sync, mail], database: pool, logger: new RecordingLog() });
  const running = await jobs.start({ concurrency: 20 });
  const mayCommit = Promise.withResolvers<void>();
  onTestFinished(async () => {
    mayCommit.resolve();
    await running.stop();
    await pool.end();
  });
  const keys = ['a', 'b', 'c', 'd', 'e', 'f'];
  const held = await jobs.enqueueAll(
    keys.map((orderingKey) => sync.job(undefined, { orderingKey })),
  );
  const free = await jobs.enqueueAll([mail.job(), sync.job(undefined, { orderingKey: 'free' })]);
  await expect.poll(() => started, PATIENCE).toBe(8);
  const read = (added: readonly Enqueued[]) =>
    Promise.all(added.map(async ({ id }) => (await jobs.get(id))?.state));

  const open = jobs.transaction(db.pool, async (_, enqueue) => {
    for (const orderingKey of keys) await enqueue(sync, undefined, { orderingKey });
    mayEnd.resolve();
    await mayCommit.promise;
  });
  await expect.poll(() => read(free), { timeout: 10_000 }).toEqual(['succeeded', 'succeeded']);
  expect(await read(held)).toEqual(keys.map(() => 'running'));
  mayCommit.resolve();
  await open;
  await expect.poll(() => read(held), PATIENCE).toEqual(keys.map(() => 'succeeded'));
  await expect.poll(() => started, PATIENCE).toBe(14);
});
