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

test('a test adds jobs, skips time and runs what is due, without a server', LONG, async () => {
  const { files } = readRecipe('guides/testing.md', 'Test your app with its queue');
  // The job of that guide doesn't sleep.
  const jobs = readJobsFile('start-frameworks.md').replace(/.*ctx\.sleep.*/, '');
  const app = await installRecipe({ ...files, 'src/jobs.js': jobs, 'test/more.test.js': MORE }, [
    'vitest@5.1.2',
    '@electric-sql/pglite@0.6.4',
    'drizzle-orm@0.45.4',
  ]);
  expect(await app.run('npx', ['vitest', 'run'], { NO_COLOR: '1' })).toMatch(/Tests +2 passed/);
});
