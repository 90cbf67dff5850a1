import { defineJob } from '../../../functions/package/index.ts';
import type { Duration } from '../../../functions/package/index.ts';
import { z } from 'zod';
import { bank, mail, shop } from './services.ts';

export const notify = defineJob({
  type: 'order.notify',
  schema: z.object({ to: z.string(), orderId: z.string() }),
  run: ({ payload }, ctx) =>
    ctx.step('send', (step) => mail(ctx.env).send(payload, step.idempotencyKey), {
      check: (step) => mail(ctx.env).find(step.idempotencyKey),
    }),
});

export const fulfilOrder = defineJob({
  type: 'order.fulfil',
  schema: z.object({ orderId: z.string(), cents: z.int() }),
  run: async ({ payload }, ctx) => {
    const { orderId } = payload;

    // If the function dies in this step, the next attempt asks the bank before it charges again.
    const charge = await ctx.step(
      'charge',
      (step) => bank(ctx.env).charge(payload, step.idempotencyKey),
      {
        check: (step) => bank(ctx.env).find(step.idempotencyKey),
      },
    );

    await ctx.sleep('cool off', (ctx.env['COOL_OFF'] ?? '3 days') as Duration);

    const verdict = await ctx.askPerson('approve', `Ship order ${orderId}?`, {
      choices: ['ship', 'refund'],
      timeout: '7 days',
    });
    if (verdict?.answer !== 'ship') {
      await ctx.step('refund', () => bank(ctx.env).refund(charge.id), { check: 'person' });
      return { shipped: false, notified: 0 };
    }

    const people = await ctx.step('list recipients', () => shop(ctx.env).recipients(orderId));
    await ctx.spawn(
      'notify',
      people.map((to) => notify.job({ to, orderId })),
    );
    // The order has shipped, so a mail that can't be sent must not fail it.
    const mails = await ctx.join('notify', { onDeadChild: 'continue' });
    return { shipped: true, notified: mails.filter(({ state }) => state === 'succeeded').length };
  },
});
