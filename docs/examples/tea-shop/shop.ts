/** The jobs of the tea shop. They are real jobs; the bank, the carrier, the mail server and the supplier are played by `work`. */
import { defineEvent, defineJob, defineLimit, PermanentError, TransientError } from 'leasehold';
import { z } from 'zod';

const CUSTOMERS = ['ada', 'grace', 'alan', 'edsger', 'barbara', 'donald', 'radia', 'leslie'];
const CAFES = ['cafe-central', 'grand-hotel', 'tea-room'];
const TEAS = ['assam', 'sencha', 'oolong', 'rooibos', 'earl-grey', 'pu-erh'];
/** A person must agree to larger orders. */
const MAX_UNCHECKED_CENTS = 50_000;

/** Each wholesale customer gets two packers, so that a large order leaves some for the others. */
const packers = defineLimit({ name: 'packers', concurrency: 2 });
const customs = defineLimit({ name: 'customs-api', rate: { units: 1, per: '3 s' } });

const sendMail = defineJob({
  type: 'mail.send',
  queue: 'mails',
  schema: z.object({ to: z.string(), subject: z.string() }),
  backoff: { initial: '5 s', max: '1 min' },
  run: async ({ payload: { to }, attempt }, ctx) => {
    await work(150);
    if (to.endsWith('.invalid'))
      throw new PermanentError(`No mailbox ${to}.`, { code: 'no_mailbox' });
    if (attempt === 1 && to.startsWith('alan'))
      throw new TransientError('The mail server is busy (421).', { code: 'smtp_busy' });
    ctx.log.info('Sent', { to });
    return { messageId: ctx.idempotencyKey };
  },
});

const syncStock = defineJob({
  type: 'stock.sync',
  queue: 'stock',
  schema: z.object({ tea: z.string() }),
  orderingKey: ({ tea }) => tea,
  maxAttempts: 2,
  run: async ({ payload: { tea } }) => {
    await work(400);
    // The supplier sends no `stock` for a tea that it does not know. This is the shop's bug, for you to find on the dashboard.
    const response = JSON.stringify(TEAS.includes(tea) ? { stock: { grams: 1200 } } : {});
    return { grams: (JSON.parse(response) as { stock: { grams: number } }).stock.grams };
  },
});

// A real shop gives each undo a `find`, for a step whose response was lost. Without one, a person is asked.
const releaseStock = defineJob({ type: 'stock.release', queue: 'stock', run: () => work(200) });
const refund = defineJob({
  type: 'order.refund',
  queue: 'orders',
  schema: z.object({ cents: z.int() }),
  run: async ({ payload }, ctx) => {
    await work(300);
    ctx.log.info('Refunded the card', payload);
  },
});

/** It leaves through the outbox, and loyalty.ts consumes it. */
const orderPaid = defineEvent({
  type: 'order.paid',
  schema: z.object({ order: z.string(), customer: z.string(), cents: z.int() }),
  outbox: { aggregateType: 'order', aggregateId: ({ order }) => order },
});

/** The first job that a visitor opens, so it is a plain workflow. `fulfilWholesale` shows a saga. */
const fulfilOrder = defineJob({
  type: 'order.fulfil',
  queue: 'orders',
  schema: z.object({ customer: z.string(), tea: z.string(), cents: z.int().positive() }),
  run: async ({ id, payload: { customer, tea, cents } }, ctx) => {
    if (cents > MAX_UNCHECKED_CENTS) {
      const question = `${customer} wants ${tea} for ${cents / 100} €. Ship it?`;
      const verdict = await ctx.askPerson('approve', question, { choices: ['ship', 'decline'] });
      if (verdict?.answer !== 'ship') return { shipped: false };
    }
    await ctx.step('reserve', () => work(200));
    const charge = await ctx.step('charge', async ({ idempotencyKey }) => {
      await work(300);
      ctx.log.info('Charged the card', { cents });
      return { id: idempotencyKey };
    });
    await ctx.publish('paid', orderPaid, { order: `${customer}-${id.slice(-8)}`, customer, cents });
    await ctx.sleep('pack', '5 s');
    await ctx.step('ship', () => ship(customer));
    await ctx.spawn('finish', [
      sendMail.job({ to: `${customer}@example.com`, subject: `Your ${tea} is on its way` }),
      syncStock.job({ tea }),
    ]);
    // The order has shipped, so a mail that can't be sent must not fail it.
    await ctx.join('finish', { onDeadChild: 'continue' });
    return { shipped: true, charge: charge.id };
  },
});

const packCrate = defineJob({
  type: 'crate.pack',
  queue: 'stock',
  schema: z.object({ customer: z.string(), tea: z.string() }),
  limit: ({ customer }) => packers.for(customer),
  // Pu-erh comes from the cellar, so its crate is the slow child in the timeline of an order.
  run: ({ payload: { tea } }) => work(tea === 'pu-erh' ? 9000 : 2500),
});

/**
 * A saga with children and limits. `npm start` adds one for Robinson, which also has a retry, and is undone because the
 * carrier rejects it.
 */
const fulfilWholesale = defineJob({
  type: 'order.wholesale',
  queue: 'wholesale',
  schema: z.object({ customer: z.string(), crates: z.int().min(1).max(200) }),
  backoff: { initial: '2 s', max: '1 min' },
  run: async ({ payload: { customer, crates }, attempt }, ctx) => {
    await ctx.step('check credit', async () => {
      await work(600);
      if (attempt === 1 && customer === 'robinson')
        throw new TransientError('The bank is busy (503).', { code: 'bank_busy' });
    });
    await ctx.step('reserve', () => work(400), { undo: releaseStock.job() });
    await ctx.step('charge', () => work(600), { undo: refund.job({ cents: crates * 9000 }) });
    const teas = Array.from({ length: crates }, (_, index) => TEAS[index % TEAS.length] ?? '');
    await ctx.spawn(
      'crates',
      teas.map((tea) => packCrate.job({ customer, tea })),
    );
    await ctx.join('crates');
    await ctx.step('declare', () => work(300), { limit: customs });
    await ctx.step('pay duty', () => work(300), { limit: customs });
    await ctx.step('ship', () => ship(customer), { pivot: true, check: 'person' });
    return { shipped: crates };
  },
});

const exportSales = defineJob({
  type: 'sales.export',
  queue: 'reports',
  timeout: '1 min',
  cron: '*/5 * * * *',
  run: async (_job, ctx) => {
    for (const [index, tea] of TEAS.entries()) {
      ctx.progress(index / TEAS.length, `Counting ${tea}`);
      await work(2000);
      ctx.log.info('Counted', { tea });
    }
    return { rows: TEAS.length };
  },
});

/** A task without a `run`: an agent or a person takes it. `npm start` adds five, and its agents leave the last one for you. */
const answerCustomer = defineJob({
  type: 'support.answer',
  queue: 'support',
  schema: z.object({ title: z.string(), text: z.string().optional() }),
});

/** Orders for the next minute, one every 4 seconds, and a large one that waits for its packers. */
function nextOrders() {
  const orders = Array.from({ length: 15 }, (_, index) => {
    const cents = 500 + 50 * Math.floor(Math.random() * 100);
    const order = { customer: pick(CUSTOMERS), tea: pick(TEAS), cents };
    return fulfilOrder.job(order, { delay: `${index * 4} s` });
  });
  return [...orders, fulfilWholesale.job({ customer: pick(CAFES), crates: 12 })];
}

const takeOrders = defineJob({
  type: 'shop.take-orders',
  queue: 'shop',
  cron: '* * * * *',
  run: (_job, ctx) => ctx.spawn('orders', nextOrders()),
});

/** `npm start` adds this job once. It makes sure that there is something to see at once. */
const openShop = defineJob({
  type: 'shop.open',
  queue: 'shop',
  run: (_job, ctx) =>
    ctx.spawn('first jobs', [
      fulfilOrder.job({ customer: 'grace', tea: 'pu-erh', cents: 98_000 }),
      exportSales.job(),
      ...['matcha', 'chai'].map((tea) => syncStock.job({ tea })),
      ...[...CUSTOMERS.map((name) => `${name}@example.com`), 'tom@old.invalid'].map((to) =>
        sendMail.job({ to, subject: 'We are open' }),
      ),
      ...nextOrders(),
    ]),
});

export const SHOP_LIMITS = [packers, customs];
export const SHOP_JOBS = [
  openShop,
  takeOrders,
  fulfilOrder,
  fulfilWholesale,
  packCrate,
  refund,
  releaseStock,
  sendMail,
  syncStock,
  exportSales,
  answerCustomer,
];

async function ship(customer: string): Promise<void> {
  await work(200);
  if (customer === 'robinson')
    throw new PermanentError('The carrier does not deliver to this island.', { code: 'no_route' });
}

/** Takes about this long. */
function work(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms * (0.5 + Math.random())));
}

function pick(names: readonly string[]): string {
  return names[Math.floor(Math.random() * names.length)] ?? '';
}
