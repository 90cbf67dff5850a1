import { and, eq, isNull, sql } from 'drizzle-orm';
import { defineJob, Snooze } from 'leasehold';
import { leasehold } from 'leasehold/cloudflare';
import { z } from 'zod';
import { connect, customers, invoices, tenants } from './db';
import { sendMail } from './mail';

// Payloads have only ids, so the dashboard shows no addresses.
const aboutInvoice = z.object({ tenant: z.string(), customer: z.string(), invoice: z.string() });
const tags = ({ tenant, customer }: z.infer<typeof aboutInvoice>) => [
  `tenant:${tenant}`,
  `customer:${customer}`,
];

/** Each tenant has a schedule for this job. */
export const billTenant = defineJob({
  type: 'tenant.bill',
  schema: z.object({ tenant: z.string() }),
  tags: ({ tenant }) => [`tenant:${tenant}`],
  run: async ({ payload: { tenant }, scheduledAt = new Date() }, ctx) => {
    const db = connect();
    const [{ timeZone }] = await db.select().from(tenants).where(eq(tenants.id, tenant));
    const month = scheduledAt.toLocaleDateString('sv', { timeZone }).slice(0, 7); // 2027-02
    const invoice = sql<string>`${month}::text || '-' || ${customers.id}`;
    const unbilled = await db
      .select({ id: invoice, customer: customers.id, cents: customers.cents })
      .from(customers)
      .leftJoin(invoices, eq(invoices.id, invoice))
      .where(and(eq(customers.tenant, tenant), isNull(invoices.id)));
    if (unbilled.length === 0) return;

    // The invoices, their mails, their reminders and this job's success are one commit.
    const payloads = unbilled.map(({ id, customer }) => ({ tenant, customer, invoice: id }));
    await ctx.finish(db, [
      db.insert(invoices).values(unbilled),
      ...payloads.map((one) => sendInvoice.job(one, { tags: [`run:${tenant}:${month}`] })),
      ...payloads.map((one) => remind.job(one)),
    ]);
  },
});

export const sendInvoice = defineJob({
  type: 'invoice.send',
  schema: aboutInvoice,
  tags,
  fairShare: ({ tenant }) => tenant, // a large tenant doesn't hold up the others
  run: ({ payload }, ctx) => mail(payload.invoice, 'Your invoice', ctx.idempotencyKey),
});

/** A payment cancels this job by its key. */
export const remind = defineJob({
  type: 'invoice.remind',
  schema: aboutInvoice,
  tags,
  dedupKey: ({ invoice }) => invoice,
  run: async ({ payload }, ctx) => {
    for (const subject of ['Reminder', 'Last reminder']) {
      await ctx.sleep(`before ${subject}`, '7 days');
      await ctx.step(subject, (step) => mail(payload.invoice, subject, step.idempotencyKey));
    }
  },
});

/** Deletes a customer's jobs with their history, whose errors may quote her address. */
export const erase = defineJob({
  type: 'customer.erase',
  schema: z.object({ customer: z.string() }),
  run: async ({ payload }) => {
    const { results } = await jobs.deleteMany({ where: { tag: `customer:${payload.customer}` } });
    if (results.length > 0) throw new Snooze('1 min'); // a cancelled job is still stopping
  },
});

async function mail(invoice: string, subject: string, idempotencyKey: string): Promise<void> {
  const [row] = await connect()
    .select({ email: customers.email, cents: invoices.cents })
    .from(invoices)
    .innerJoin(customers, eq(customers.id, invoices.customer))
    .where(eq(invoices.id, invoice));
  if (row) await sendMail(row.email, `${subject}: ${(row.cents / 100).toFixed(2)}`, idempotencyKey);
}

export const jobs = leasehold({
  jobs: [billTenant, sendInvoice, remind, erase],
  defaults: { retention: '90 days' }, // for so long, a tenant can see and replay a delivery
});
