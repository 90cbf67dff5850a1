import { streamText, tool, type LanguageModel, type UIMessage } from 'ai';
import { getStep, type ChatWriter } from 'leasehold/ai';
import { z } from 'zod';

import { findOrder, payBack } from './shop.ts';

type Data = { title: string; letter: { subject: string; text: string } };
export type Message = UIMessage<{ model?: string; tokens?: number | undefined }, Data>;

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

/** Each part replaces the last one with its id, so the page shows the letter as it grows. */
export const createLetterTool = (model: LanguageModel, writer: ChatWriter<Message>) =>
  tool({
    description: 'Writes a letter, such as a confirmation. The customer sees it beside the chat.',
    inputSchema: z.object({ subject: z.string(), facts: z.string() }),
    execute: async ({ subject, facts }, { toolCallId: id, abortSignal }) => {
      const prompt = `Write a letter from the tea shop, in plain text. ${subject}: ${facts}`;
      const { stream } = streamText({ model, prompt, ...(abortSignal && { abortSignal }) });
      let text = '';
      for await (const part of stream) {
        if (part.type === 'error') throw part.error;
        if (part.type !== 'text-delta') continue;
        text += part.text;
        writer.write({ type: 'data-letter', id, data: { subject, text } });
      }
      return { item: subject };
    },
  });

/** Above 100 €, a colleague must agree too, on the dashboard. */
export const ask = {
  refund: ({ order, cents }: { order: string; cents: number }) =>
    cents > 10_000 ? `Refund ${cents / 100} € for order ${order}?` : undefined,
};
