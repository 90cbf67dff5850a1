/** What the README says first, on the packed package. */
import { afterAll, expect, test } from 'vitest';
import { samplesOf } from '../../repo/docs/support/pages.ts';
import { advanceClock } from '../../support/clock.ts';
import { createTestDatabase } from '../../support/database.ts';
import { readIfPresent } from '../../../infra/generate/source-files.ts';
import { installRecipe, LONG } from './support/recipe.ts';

const readme = readIfPresent('README.md') ?? '';
const db = await createTestDatabase();
afterAll(() => db.drop());

const SHOP = `
import { drizzle } from 'drizzle-orm/node-postgres';
import { pgTable, text } from 'drizzle-orm/pg-core';
const db = drizzle(process.env.DATABASE_URL);
const orders = pgTable('orders', { id: text() });
const readOrder = (request) => request.json();
const mailer = { send: (to) => console.log('mail', to) };
const bank = { charge: ({ orderId }) => console.log('charge', orderId) };
const shop = { ship: (orderId) => console.log('ship', orderId) };
`;

/** Calls the route with the request context that Vercel provides, and exits when nothing keeps the invocation alive. */
const INVOKE = `
const tasks = [];
process.env.VERCEL_REGION = 'fra1';
globalThis[Symbol.for('@vercel/request-context')] = { get: () => ({ waitUntil: (task) => tasks.push(task) }) };
const { POST } = await import('./route.ts');
const body = JSON.stringify({ id: 'a', email: 'ada@example.com' });
await POST(new Request('https://shop.example/orders', { method: 'POST', body }));
for (const task of tasks) await task;
process.exit();
`;

test(
  'the job commits with its order and runs in a function, and the workflow charges once and ships three days later in another process',
  LONG,
  async () => {
    await db.pool.query('create table orders (id text unique deferrable initially deferred)');
    const [job = '', workflow = ''] = samplesOf({ text: readme }, 'ts').map(({ text }) => text);
    const both = `${job.replace(/^const jobs[^]*/m, '')}${workflow}const jobs = leasehold({ jobs: [sendReceipt, fulfilOrder] });`;
    const toScript = (code: string) => `${SHOP}${code}await jobs.runDue(); process.exit();`;
    const files = {
      'route.ts': `${SHOP}${job}`,
      'order.js': INVOKE,
      'fulfil.js': toScript(`${both}await jobs.enqueue(fulfilOrder, { orderId: 'b' });`),
      'work.js': toScript(both),
    };
    const app = await installRecipe(files, ['drizzle-orm', 'pg']);
    // The app has no URL at which it could call itself, and logs a warning about that.
    const run = async (file: string) =>
      (await app.run('node', [file], { DATABASE_URL: db.pgUrl })).replaceAll(
        /^.*"(?:cannot_call_itself|outside_of_request)".*\n/gm,
        '',
      );

    expect(await run('order.js')).toBe('mail ada@example.com\n');
    // The constraint is deferred, so this transaction fails after it has enqueued its job.
    await expect(run('order.js')).rejects.toThrow('duplicate key');
    expect(await run('work.js')).toBe('');
    expect(await run('fulfil.js')).toBe('charge b\n');
    await advanceClock(db.pool, '3 days');
    expect(await run('work.js')).toBe('ship b\n');
  },
);
