import { createServer } from 'node:http';
import { json } from 'node:stream/consumers';
import { defineEvent, defineJob } from 'leasehold';
import { leasehold } from 'leasehold/node';
import pg from 'pg';
import { z } from 'zod';

const pool = new pg.Pool({ connectionString: process.env['DATABASE_URL'] });
await pool.query(
  'create table if not exists payments (customer text, cents int, paid_at timestamptz)',
);

const payment = z.object({ customer: z.string(), cents: z.int(), paidAt: z.date() });
const delivery = payment.extend({ id: z.string().min(1).max(200), paidAt: z.coerce.date() });

const paymentBooked = defineEvent({ type: 'payment.booked', schema: payment });

const bookPayment = defineJob({
  type: 'payment.book',
  schema: payment.extend({ id: z.string() }),
  uniqueKey: ({ id }) => id,
  // The row, the event and the end of this job are one commit, so a crash cannot book twice.
  run: ({ payload: { customer, cents, paidAt } }, ctx) =>
    ctx.finish(pool, async (tx) => {
      await tx.query('insert into payments values ($1, $2, $3)', [customer, cents, paidAt]);
      await ctx.publish(paymentBooked, { customer, cents, paidAt }, { tx });
    }),
});

const sendReceipt = defineJob({
  type: 'receipt.send',
  on: [paymentBooked],
  run: ({ payload }) =>
    console.log(`Receipt of ${payload.paidAt.toISOString()} for ${payload.customer}`),
});

const extendPlan = defineJob({
  type: 'plan.extend',
  on: [paymentBooked],
  run: ({ payload }) => console.log(`Extended the plan of ${payload.customer}`),
});

const jobs = leasehold({ jobs: [bookPayment, sendReceipt, extendPlan], database: pool });
await jobs.start();

createServer(async (request, response) => {
  const { data } = delivery.safeParse(await json(request).catch(() => undefined));
  if (data === undefined) return void response.writeHead(400).end();
  try {
    const { outcome } = await jobs.enqueue(bookPayment, data);
    response.end(outcome);
  } catch (error) {
    console.error(error);
    response.writeHead(503).end(); // the provider will deliver it again
  }
}).listen(Number(process.env['PORT'] ?? 3000), '127.0.0.1', () => console.log('listening'));
