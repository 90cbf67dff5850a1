/** The recipe for Stripe's webhooks, as its page prints it. Stripe's own SDK signs the requests. */
import { expect, onTestFinished, test } from 'vitest';
import { createTestDatabase } from '../../support/database.ts';
import { installRecipe, LONG, readRecipe } from './support/recipe.ts';

const MAIN = `
import Stripe from 'stripe';
import { jobs, POST } from './src/stripe.js';

const paid = (id) => ({ id: 'evt_' + id, object: 'event', type: 'invoice.paid', data: { object: { id } } });
async function send(event, options) {
  const payload = JSON.stringify(event, null, 2);
  const secret = process.env.STRIPE_WEBHOOK_SECRET;
  const headers = options === null ? {} : { 'stripe-signature': Stripe.webhooks.generateTestHeaderString({ payload, secret, ...options }) };
  return (await POST(new Request('https://shop.test/stripe', { method: 'POST', headers, body: payload }))).status;
}

console.log('together', ...await Promise.all([send(paid('in_1')), send(paid('in_1'))]));
await jobs.runDue();
console.log('again', await send(paid('in_1')));
for (const options of [null, { secret: 'whsec_other' }, { payload: '{}' }, { timestamp: 1 }])
  console.log('forged', await send(paid('in_2'), options));
console.log('no object id', await send({ ...paid(), type: 'balance.available' }));
await jobs.runDue();
process.exit(0);`;

test(
  'an event of Stripe runs once, a forged one never, and one that was not saved is not confirmed',
  LONG,
  async () => {
    const db = await createTestDatabase({ clock: 'running' });
    onTestFinished(() => db.drop());
    const { files } = readRecipe('guides/define-jobs.md', 'Receive Stripe webhooks');
    const app = await installRecipe({ ...files, 'main.js': MAIN }, ['stripe@23.4.0']);
    const env = { DATABASE_URL: db.pgUrl, STRIPE_WEBHOOK_SECRET: 'whsec_test', NO_COLOR: '1' };

    expect((await app.run('node', ['main.js'], env)).trim().split('\n')).toEqual([
      'together 200 200',
      'invoice.paid in_1',
      'again 200',
      ...Array<string>(4).fill('forged 400'),
      'no object id 200',
      'balance.available undefined',
    ]);
    const { rows } = await db.pool.query(
      `select retention_days from leasehold.queues where name = 'stripe.event'`,
    );
    expect(rows).toEqual([{ retention_days: 30 }]);

    const broken = app.start('node', ['main.js'], {
      ...env,
      DATABASE_URL: new URL('/missing', db.pgUrl).href,
    });
    expect(await broken.exit).toBe(1);
    expect(broken.output()).toContain('database_error');
    expect(broken.output()).not.toContain('together');
  },
);
