/** Tests of a user's app, with PGlite. */
import { expect, test } from 'vitest';
import { installRecipe, LONG, readJobsFile, readRecipe } from './support/recipe.ts';

const MORE = `
import { PGlite } from '@electric-sql/pglite';
import { drizzle } from 'drizzle-orm/pglite';
import { defineJob } from 'leasehold';
import { leasehold } from 'leasehold/cloudflare';
import { createTestQueue } from 'leasehold/pglite';
import { expect, test } from 'vitest';

test('a transaction, a retry, a sleep and a cron, on the entry for Workers', { timeout: 60_000 }, async () => {
  const seen = [];
  const order = defineJob({ type: 'order', run: async (job, ctx) => {
    await ctx.step('charge', () => void seen.push(ctx.env.SHOP));
    if (seen.push('try') === 2) throw new Error('Busy.');
    await ctx.sleep('wait', '2 h');
    return Date.now();
  } });
  const yearly = defineJob({ type: 'yearly', cron: '0 0 1 1 *', run: () => 'reported' });
  const jobs = leasehold({ jobs: [order, yearly], schema: 'shop_jobs' });
  const pglite = new PGlite();
  const before = Date.now();
  const queue = await createTestQueue(jobs, pglite, { env: { SHOP: 'shop' } });
  const db = drizzle(pglite);
  await expect(jobs.transaction(db, (tx) => jobs.enqueue(order, undefined, { tx }).then(() => Promise.reject(new Error('No.'))))).rejects.toThrow('No.');
  await pglite.transaction((tx) => jobs.enqueue(order, undefined, { tx }).then(() => tx.rollback()));
  await jobs.transaction(db, (tx) => jobs.enqueue(order, undefined, { tx }));
  expect(seen).toEqual([]);

  const { failed } = await queue.runDue();
  expect(failed).toBe(1);
  queue.skip('1 min');
  await queue.runDue();
  expect(seen).toEqual(['shop', 'try', 'try']);
  queue.skip('2 h');
  await queue.runDue();
  expect((await queue.list())[0].result).toBeGreaterThan(before + 7_200_000);
  queue.skip('366 days');
  await queue.runDue();
  expect((await queue.list()).at(-1)).toMatchObject({ type: 'yearly', result: 'reported' });
  await queue.close();
  expect(Date.now()).toBeLessThan(before + 60_000);
});`;

const ON_NEON = `
import { PGlite } from '@electric-sql/pglite';
import { neon } from '@neondatabase/serverless';
import { defineJob } from 'leasehold';
import { leasehold } from 'leasehold/node';
import { createTestQueue } from 'leasehold/pglite';
import { createRequire } from 'node:module';
import { expect, test, vi } from 'vitest';

const url = process.env.DATABASE_URL;
const sql = neon(url);

test('the driver gets the values, errors and sessions that Neon would give it', async () => {
  const seen = [];
  const book = defineJob({ type: 'book', run: async (job, ctx) => {
    const [rows] = await ctx.transaction('book', sql, [sql.query('insert into notes values (7) returning n')]);
    await ctx.sleep('wait', '1 day');
    throw new Error('No seat ' + rows[0].n);
  } });
  const jobs = leasehold({ jobs: [book], onError: (error) => seen.push(error.message) });
  const pglite = new PGlite();
  await pglite.exec('create table notes (n int primary key); create role tenant');
  const outerFetch = fetch;
  const queue = await createTestQueue(jobs, pglite);

  const values = [true, [1, 2], { a: 1 }, new Date(0), Buffer.from('hi'), null, 2n ** 60n];
  const typed = 'select $1::bool, $2::int[], $3::jsonb, $4::timestamptz, $5::bytea, $6::text, $7::bigint';
  expect(await sql.query(typed, values, { arrayMode: true })).toEqual([[...values.slice(0, -1), String(2n ** 60n)]]);
  const twice = [book.job(), sql.query('insert into notes values (1), (1)')];
  await expect(jobs.transaction(sql, twice)).rejects.toMatchObject({ code: '23505', constraint: 'notes_pkey' });
  expect(await queue.list()).toEqual([]);
  const [level] = await sql.transaction([sql.query('show transaction_isolation'), sql.query('set role tenant')], { isolationLevel: 'Serializable' });
  expect(level).toEqual([{ transaction_isolation: 'serializable' }]);
  const otherCopy = createRequire(import.meta.url)('@neondatabase/serverless').neon;
  expect(otherCopy).not.toBe(neon);
  expect(await otherCopy(url).query('insert into notes values (1)', [], { fullResults: true })).toMatchObject({ command: 'INSERT', rowCount: 1 });

  const printed = vi.spyOn(console, 'error').mockImplementation(() => {});
  await jobs.enqueue(book);
  await queue.runDue();
  queue.skip('1 day');
  await queue.runDue();
  expect(seen).toEqual(['No seat 7']);
  expect(printed).toHaveBeenCalledWith(expect.stringContaining('"book"'), expect.objectContaining({ message: 'No seat 7' }));
  const [{ now }] = await sql.query('select now()');
  expect(Math.abs(now - Date.now())).toBeLessThan(3_600_000);
  await queue.close();
  expect(fetch).toBe(outerFetch);
});`;

const MANAGING = `
import { PGlite } from '@electric-sql/pglite';
import { defineJob } from 'leasehold';
import { leasehold } from 'leasehold/node';
import { createTestQueue } from 'leasehold/pglite';
import { expect, test } from 'vitest';

test('a schedule runs for a past time, and its job is counted and rerun', { timeout: 60_000 }, async () => {
  const bill = defineJob({ type: 'bill', cron: '0 0 1 1 *', tags: ['billing'], run: (job) => job.scheduledAt });
  const jobs = leasehold({ jobs: [bill] });
  const queue = await createTestQueue(jobs, new PGlite());
  queue.skip('3 days');
  const at = new Date(Date.now() - 86_400_000);
  const { id } = await jobs.schedules.run('bill', { at });
  expect(await jobs.schedules.run('bill', { at })).toEqual({ id, outcome: 'exists' });
  await queue.runDue();
  expect(await jobs.attempts(id)).toMatchObject([{ outcome: 'succeeded' }]);
  const again = await jobs.rerun(id, { state: 'succeeded' });
  expect(await jobs.count({ tag: 'billing' })).toMatchObject({ queued: 1, capped: false });
  await queue.runDue();
  expect(await jobs.result(again)).toEqual(at);
  await queue.close();
});`;

const DAYS = `
import { PGlite } from '@electric-sql/pglite';
import { neon } from '@neondatabase/serverless';
import { defineJob } from 'leasehold';
import { leasehold } from 'leasehold/node';
import { createTestQueue } from 'leasehold/pglite';
import { clearJobs } from 'leasehold/testing';
import { afterAll, beforeEach, expect, test, vi } from 'vitest';
import { z } from 'zod';

const seen = [];
const HOUR = 3_600_000;
const hourly = defineJob({ type: 'hourly', run: () => void seen.push('hourly') });
const note = defineJob({ type: 'note', schema: z.string(), run: (job) => void seen.push(job.payload) });
const drip = defineJob({ type: 'drip', run: async (job, ctx) => {
  for (const day of [1, 2, 3]) {
    await ctx.sleep('until ' + day, '1 day');
    await ctx.step('mail ' + day, () => void seen.push('day ' + day));
  }
} });
const fail = () => {
  seen.push(Date.now());
  throw new Error('Down.');
};
const flaky = defineJob({ type: 'flaky', backoff: '5 h', maxAttempts: 4, run: fail });
const jittery = defineJob({ type: 'jittery', backoff: { initial: '20 h', max: '20 h' }, maxAttempts: 4, run: fail });
const review = defineJob({ type: 'review' });
const publish = defineJob({ type: 'publish', run: async (job, ctx) =>
  [await ctx.call('review', review), (await ctx.askPerson('ok', 'Publish?')).answer] });
const jobs = leasehold({ jobs: [hourly, note, drip, flaky, jittery, review, publish], queues: { review: { delivery: 'pull' } } });
const pglite = new PGlite();
const queue = await createTestQueue(jobs, pglite);
beforeEach(async () => {
  seen.length = 0;
  await clearJobs(pglite);
});
afterAll(queue.close);
const find = async (type) => (await queue.list()).findLast((job) => job.type === type);

test('advance runs what becomes due in order, up to its last moment', async () => {
  await jobs.enqueue([drip.job(), note.job('36 h', { delay: '36 h' }), note.job('73 h', { delay: '73 h' })]);
  const before = Date.now();
  expect(await queue.advance('3 days')).toMatchObject({ succeeded: 2, failed: 0, other: 3 });
  expect(seen).toEqual(['day 1', '36 h', 'day 2', 'day 3']);
  expect(Math.round((Date.now() - before) / HOUR)).toBe(72);
});

test('advance runs each retry after its backoff', async () => {
  vi.spyOn(console, 'error').mockImplementation(() => {});
  await jobs.enqueue(flaky);
  expect(await queue.advance('1 day')).toMatchObject({ failed: 4 });
  expect(seen.map((at) => Math.round((at - seen[0]) / HOUR))).toEqual([0, 5, 10, 15]);
});

test('a retry waits for the midpoint of its jitter', async () => {
  vi.spyOn(console, 'error').mockImplementation(() => {});
  await jobs.enqueue(jittery);
  await queue.advance('2 days');
  expect(seen.map((at) => Math.round((at - seen[0]) / HOUR))).toEqual([0, 10, 20, 30]);
});

test('advance fires each slot of a schedule, and skip only one', async () => {
  const minute = (new Date().getUTCMinutes() + 30) % 60;
  await jobs.schedules.upsert('hourly', hourly, { cron: minute + ' * * * *' });
  expect(await queue.advance('1 day')).toMatchObject({ succeeded: 24 });
  queue.skip('1 day');
  expect(await queue.runDue()).toMatchObject({ succeeded: 1 });
  await jobs.schedules.delete('hourly');
});

test('complete finishes the chosen task and a question, and their parent goes on', async () => {
  const other = await jobs.enqueue(review);
  const parent = await jobs.enqueue(publish);
  await queue.advance('1 day');
  await queue.complete(await find('review'), { at: new Date(0) });
  await queue.runDue();
  await queue.complete(await find('leasehold.question'), 'yes');
  await queue.runDue();
  expect(await jobs.result(parent)).toEqual([{ at: new Date(0) }, 'yes']);
  expect(await jobs.get(other)).toMatchObject({ state: 'queued' });
});

test('complete says why it cannot', async () => {
  const [own, later, done] = await jobs.enqueue([note.job('x'), review.job(undefined, { delay: '1 h' }), review.job()]);
  await queue.complete(done.id);
  await expect(queue.complete(own)).rejects.toThrow('the app runs it');
  await expect(queue.complete(later)).rejects.toThrow('it is scheduled');
  await expect(queue.complete(done)).rejects.toThrow('it is succeeded');
  await expect(queue.complete(crypto.randomUUID())).rejects.toMatchObject({ code: 'not_found' });
});

test("Neon's driver reaches PGlite with the URL of a local database", async () => {
  expect(await neon('postgres://a:b@127.0.0.1:5432/c').query('select 1 as n')).toEqual([{ n: 1 }]);
});`;

test('a test adds jobs, skips time and runs what is due, without a server', LONG, async () => {
  const { files } = readRecipe('guides/testing.md', 'Test your app with its queue');
  const onNeon = readRecipe('reference/testing.md', 'Test an app on Neon').files;
  // The job of that guide doesn't sleep.
  const jobs = readJobsFile('start-frameworks.md').replace(/.*ctx\.sleep.*/, '');
  const app = await installRecipe(
    {
      ...files,
      ...onNeon,
      'src/jobs.js': jobs,
      'test/more.test.js': MORE,
      'test/neon.test.js': ON_NEON,
      'test/managing.test.js': MANAGING,
      'test/days.test.js': DAYS,
    },
    [
      '@neondatabase/serverless@1.2.0',
      'vitest@5.1.2',
      '@electric-sql/pglite@0.6.4',
      'drizzle-orm@0.45.4',
    ],
  );
  expect(await app.run('npx', ['vitest', 'run'], { NO_COLOR: '1' })).toMatch(/Tests +12 passed/);
});
