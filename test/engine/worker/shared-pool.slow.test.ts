/** Handlers use the same pool as Leasehold, and hold all of its connections. */
import { drizzle } from 'drizzle-orm/node-postgres';
import { drizzle as drizzle1 } from 'drizzle-orm-1/node-postgres';
import { Kysely, PostgresDialect } from 'kysely';
import pg from 'pg';
import { expect, onTestFinished, test } from 'vitest';

import { problemResponse } from '../../../functions/http/problems.ts';
import { defineJob } from '../../../functions/package/index.ts';
import type { Enqueued } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { createFullClient, work } from '../../../functions/package/pull.ts';
import type { PullContext } from '../../../functions/package/pull.ts';
import { freePort } from '../../../infra/dev/processes.ts';
import { createOpener } from '../../../shared/database/adapters.ts';
import { createPrisma8Client } from '../transaction/support/prisma-8-client.ts';
import { useDatabase } from '../../support/fixture.ts';
import { ManualClock } from '../../support/manual-clock.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const db = await useDatabase({ clock: 'running' });

const POLLING = { timeout: 20_000 };
const EXHAUSTED = {
  code: 'database_unavailable',
  message: expect.stringContaining('no free connection') as string,
};

test('heartbeats, output, steps and reports get through, over connections like those of the pool', async () => {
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

  const beats = 'select 1 from leasehold.job_state where heartbeat_step > 0 and attempt = 1';
  await expect.poll(() => select(beats), POLLING).toHaveLength(1);
  mayEnd.resolve();
  await expect
    .poll(() => select('select job_id, attempt from leasehold.finished_jobs'), POLLING)
    .toEqual([{ job_id: id, attempt: 1 }]);
  expect(await select(`select 1 from leasehold.output_chunks where kind = 'log'`)).toHaveLength(1);
  const sessions = await select(`select 1 from pg_stat_activity where application_name = 'shop'`);
  expect(sessions.length).toBeOneOf([3, 4, 5]);
});

test('jobs.transaction gives up on a full pool as enqueue does', async () => {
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
  ['Drizzle 1.0', (client: pg.Pool) => drizzle1({ client })],
  ['Prisma 8', (pool: pg.Pool) => createPrisma8Client({ pg: pool })],
  ['Kysely', (pool: pg.Pool) => new Kysely({ dialect: new PostgresDialect({ pool }) })],
])('a transaction of %s gives up after 15 s, and never runs later', async (_name, wrap) => {
  const pool = new pg.Pool({ connectionString: db.pgUrl, max: 1 });
  onTestFinished(() => pool.end());
  const held = await pool.connect();
  const time = new ManualClock();
  const open = createOpener(wrap(pool), { timer: time.timer, log: new RecordingLog() });
  let runs = 0;
  const failed = open(async () => (runs += 1)).catch((error: unknown) => error);
  await time.advance(15_000);
  held.release();
  expect(await failed).toMatchObject(EXHAUSTED);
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
    {
      error: {
        code,
        message: expect.stringContaining(
          `(ECONNREFUSED). Check that it is running at 127.0.0.1:${away.options.port}.`,
        ) as string,
      },
      events: [code],
    },
  ]);
});

test('a wrong port is named with its host, without the login, and not over HTTP', async () => {
  const mail = defineJob({ type: 'mail' });
  const address = `localhost:${await freePort()}`;
  const database = new pg.Pool({ connectionString: `postgres://ada:secret@${address}/shop` });
  const adding = leasehold({ jobs: [mail], database, logger: new RecordingLog() }).enqueue(mail);
  const error: unknown = await adding.catch((thrown: unknown) => thrown);
  expect(String(error)).toContain(`is running at ${address}.`);
  expect(String(error)).not.toMatch(/ada|secret/);
  expect(await problemResponse(error, 'id').text()).not.toContain(address);
});

/** Starts a worker on a small pool. Its jobs end when the test says so. */
async function startJobs(type: string, options: { maxAttempts?: number } = {}) {
  const mayEnd = Promise.withResolvers<void>();
  const runs: string[] = [];
  const job = defineJob({ ...options, type, run: ({ id }) => (runs.push(id), mayEnd.promise) });
  const pool = new pg.Pool({ connectionString: db.pgUrl, max: 2 });
  const jobs = leasehold({ jobs: [job], database: pool, logger: new RecordingLog() });
  const running = await jobs.start({ concurrency: 20 });
  onTestFinished(async () => {
    mayEnd.resolve();
    await running.stop();
    await pool.end();
  });
  const read = (added: readonly Enqueued[]) =>
    Promise.all(added.map(async ({ id }) => (await jobs.get(id))?.state));
  return { job, jobs, runs, read, end: () => mayEnd.resolve() };
}

test.each([15, 1])(
  'a job with %i attempts ends once, while two clients add jobs of its tenant in overlapping transactions',
  async (maxAttempts) => {
    const { job, jobs, runs, read, end } = await startJobs(`sync.${maxAttempts}`, { maxAttempts });
    const tenant = { orderingKey: 'acme' };
    const first = await jobs.enqueue(job, undefined, tenant);
    await expect.poll(() => runs, POLLING).toEqual([first.id]);

    const added = await jobs.transaction(db.pool, async (tx) => {
      const one = await jobs.enqueue(job, undefined, { ...tenant, tx });
      return await jobs.transaction(db.pool, async (otherTx) => {
        const other = await jobs.enqueue(job, undefined, { ...tenant, tx: otherTx });
        end();
        await expect.poll(() => read([first]), POLLING).toEqual(['succeeded']);
        return [one, other];
      });
    });
    await expect.poll(() => read(added), POLLING).toEqual(['succeeded', 'succeeded']);
    expect(runs).toHaveLength(3);
  },
);

test('a transaction that has locked running jobs delays no other report, and holds up no connection', async () => {
  const { job, jobs, runs, read, end } = await startJobs('locked');
  const add = (key: string) =>
    jobs.enqueue([job.job(), job.job(), job.job(undefined, { orderingKey: key })]);
  const [held, free] = [await add('a'), await add('b')];
  await expect.poll(() => runs, POLLING).toHaveLength(6);

  const rolledBack = jobs.transaction(db.pool, async (tx) => {
    for (const { id } of held) await tx.query(`select leasehold.cancel($1, 'maria')`, [id]);
    end();
    await expect.poll(() => read(free), POLLING).toEqual(free.map(() => 'succeeded'));
    expect(await read(held)).toEqual(held.map(() => 'running'));
    throw new Error('Maria has changed her mind.');
  });
  await expect(rolledBack).rejects.toThrow('changed her mind');
  await expect.poll(() => read(held), POLLING).toEqual(held.map(() => 'succeeded'));
  expect(runs).toHaveLength(6);
});

test('the output and reports of a pull worker get past a full pool and a locked job', async () => {
  const pool = new pg.Pool({ connectionString: db.pgUrl, max: 1 });
  const access = () => ({ name: 'puller', scopes: 'everything' as const });
  const jobs = leasehold({ jobs: [], database: pool, access, logger: new RecordingLog() });
  const client = createFullClient({ url: 'https://shop.test/leasehold', fetch: jobs.fetch });
  const [locked, free] = await client.enqueue([{ type: 'pulled' }, { type: 'pulled' }]);
  const [mayEnd, stop] = [Promise.withResolvers<void>(), new AbortController()];
  const contexts: PullContext[] = [];
  const working = work(client, 'pulled', (_, ctx) => (contexts.push(ctx), mayEnd.promise), {
    signal: stop.signal,
    concurrency: 2,
  });
  await expect.poll(() => contexts, POLLING).toHaveLength(2);
  stop.abort();
  const held = await pool.connect();
  onTestFinished(async () => {
    held.release();
    await pool.end();
  });
  const select = async (text: string) => (await db.pool.query<object>(text)).rows;
  const finished = () =>
    select(
      `select job_id from leasehold.finished_jobs join leasehold.jobs j on j.id = job_id where j.queue = 'pulled'`,
    );

  for (const { stream } of contexts) stream('Hello');
  const chunks = `select from leasehold.output_chunks where kind = 'stream'`;
  await expect.poll(() => select(chunks), POLLING).toHaveLength(2);
  await held.query('begin');
  await held.query(`select leasehold.cancel($1, 'maria')`, [locked?.id]);
  mayEnd.resolve();
  await expect.poll(finished, POLLING).toEqual([{ job_id: free?.id }]);
  await held.query('rollback');
  await working;
  await expect.poll(finished, POLLING).toHaveLength(2);
});
