import { tool } from 'ai';
import { getStep } from 'leasehold/ai';
import { z } from 'zod';

import { findOrder, payBack } from './shop.ts';

export const tools = {
  findOrder: tool({
    description: 'Finds an order of this customer.',
    inputSchema: z.object({ order: z.string() }),
    execute: async ({ order }, call) => {
      const found = await findOrder(order);
      getStep(call).log.info('Found the order', { order });
      return found;
    },
  }),
  refund: tool({
    description: 'Pays money back. The page asks the customer first.',
    inputSchema: z.object({ order: z.string(), cents: z.int().positive() }),
    execute: async ({ order, cents }, call) => {
      const { idempotencyKey, log } = getStep(call);
      await payBack({ order, cents, idempotencyKey });
      log.info('Refunded', { order, cents });
      return { refunded: cents };
    },
  }),
};

/** Above 100 €, a colleague must agree too, on the board. */
export const ask = {
  refund: ({ order, cents }: { order: string; cents: number }) =>
    cents > 10_000 ? `Refund ${cents / 100} € for order ${order}?` : undefined,
};
