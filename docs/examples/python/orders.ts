// The app's side of the examples for events. Add `orderJobs` to `leasehold({ jobs })`.
import { z } from 'zod';

import { defineEvent, defineJob } from '../../../functions/package/index.ts'; // in your app: 'leasehold'

const schema = z.object({ orderId: z.string() });
const key = ({ orderId }: z.output<typeof schema>): string => orderId;

const placed = defineEvent({ type: 'order.placed', schema });
const paid = defineEvent({ type: 'order.paid', schema, key });

/** The payment starts this job. */
const sendReceipt = defineJob({
  type: 'order.receipt',
  on: [paid],
  run: ({ payload }) => console.log(`Receipt for order ${payload.orderId}.`),
});

/** The payment wakes this job. */
const ship = defineJob({
  type: 'order.ship',
  on: [placed],
  run: async ({ payload }, ctx) => {
    await ctx.waitFor(paid, { key: payload.orderId });
    await ctx.step('ship', () => console.log(`Shipping order ${payload.orderId}.`));
  },
});

/** The payment cancels this job. */
const remind = defineJob({
  type: 'order.remind',
  on: [placed],
  cancelOn: [{ event: paid, key }],
  run: async ({ payload }, ctx) => {
    await ctx.sleep('grace', '3 days');
    await ctx.step('remind', () => console.log(`Please pay for order ${payload.orderId}.`));
  },
});

export const orderJobs = [sendReceipt, ship, remind];
