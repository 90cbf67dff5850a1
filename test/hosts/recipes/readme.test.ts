/** What the README says first, on the packed package. */
import { afterAll, expect, test } from 'vitest';
import { samplesOf } from '../../repo/docs/support/pages.ts';
import { advanceClock } from '../../support/clock.ts';
import { createTestDatabase } from '../../support/database.ts';
import { readIfPresent } from '../../../infra/generate/source-files.ts';
import { startDevServer } from './support/dev-server.ts';
import { expectOutput, installRecipe, LONG } from './support/recipe.ts';
import { WRANGLER } from './support/templates.ts';

const readme = readIfPresent('README.md') ?? '';
const read = (language: string) => samplesOf({ text: readme }, language).map(({ text }) => text);
const [worker = '', transaction = ''] = read('ts');
const db = await createTestDatabase();
afterAll(() => db.drop());

const SHOP = `
import { drizzle } from 'drizzle-orm/node-postgres';
import { pgTable, text } from 'drizzle-orm/pg-core';
const db = drizzle(process.env.DATABASE_URL);
const orders = pgTable('orders', { id: text() });
`;

/** Calls the route with the request context that Vercel provides, and exits when nothing keeps the invocation alive. */
const INVOKE = `
const tasks = [];
process.env.VERCEL_REGION = 'fra1';
globalThis[Symbol.for('@vercel/request-context')] = { get: () => ({ waitUntil: (task) => tasks.push(task) }) };
const { POST } = await import('./route.ts');
const body = JSON.stringify({ id: 'a' });
await POST(new Request('https://shop.example/orders', { method: 'POST', body }));
for (const task of tasks) await task;
process.exit();
`;

test('the Worker runs on workerd as printed, with the printed curl', LONG, async () => {
  const commands = read('sh').find((text) => text.includes('wrangler dev')) ?? '';
  const [install, dev, curl = ''] = commands.split('\n');
  expect(install).toBe('npm i zod wrangler');
  // In an empty folder, npm writes a package.json without "type".
  const files = {
    'package.json': '{ "allowScripts": { "esbuild": true, "workerd": true } }',
    'src/index.ts': worker,
    'wrangler.jsonc': read('jsonc')[0] ?? '',
  };
  const app = await installRecipe(files, [WRANGLER]);
  const { served, db: own } = await startDevServer(app, dev);

  const address = new URL(served.url).host;
  const answer = await app.run('sh', ['-c', curl.replace('localhost:8787', `-s ${address}`)]);
  const [, first = '', second = ''] = /You should see `(.+?)`, .*? `(.+?)`/.exec(readme) ?? [];
  expect([first, second]).toEqual(['Charged 1200 cents', 'Shipped order 42']);
  await expectOutput(served, first);
  await expectOutput(served, second);
  const listSucceeded = async () =>
    (await own.pool.query(`select job_id as id from leasehold.job_events where type = 'completed'`))
      .rows;
  await expect.poll(listSucceeded, { timeout: 30_000 }).toEqual([JSON.parse(answer)]);
  expect(served.output().split(first)).toHaveLength(2);
});

test(
  'the job commits with its order, charges once in a function, and ships three days later in another process',
  LONG,
  async () => {
    await db.pool.query('create table orders (id text unique deferrable initially deferred)');
    const jobs = worker
      .replaceAll(/^export \{.*|^export default[^]*/gm, '')
      .replace('leasehold/cloudflare', 'leasehold/serverless')
      .replace("'5 s'", "'3 days'");
    const route = `export async function POST(request) { const order = await request.json(); ${transaction} }`;
    const files = {
      'route.ts': `${SHOP}${jobs}${route}`,
      'order.js': INVOKE,
      'work.js': `${jobs}await jobs.runDue(); process.exit();`,
    };
    const app = await installRecipe(files, ['drizzle-orm', 'pg']);
    // The app has no URL at which it could call itself, and logs a warning about that.
    const run = async (file: string) =>
      (await app.run('node', [file], { DATABASE_URL: db.pgUrl })).replaceAll(
        /^.*"(?:cannot_call_itself|outside_of_request)".*\n/gm,
        '',
      );

    expect(await run('order.js')).toBe('Charged 1200 cents\n');
    // The constraint is deferred, so this transaction fails after it has enqueued its job.
    await expect(run('order.js')).rejects.toThrow('duplicate key');
    expect(await run('work.js')).toBe('');
    await advanceClock(db.pool, '3 days');
    expect(await run('work.js')).toBe('Shipped order a\n');
  },
);
