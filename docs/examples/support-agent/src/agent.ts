import { createAnthropic } from '@ai-sdk/anthropic';
import { isStepCount, streamText, tool } from 'ai';
import { defineJob } from 'leasehold';
import { durable, getStep } from 'leasehold/ai';
import { z } from 'zod';

import { scriptedModel } from './scripted-model.ts';

export const assistant = defineJob({
  type: 'support.answer',
  schema: z.object({ customer: z.string(), question: z.string().min(1).max(2000) }),
  timeout: '10 min',
  lease: '10 s', // after a crash, another function continues this soon
  run: async ({ payload: { customer, question } }, ctx) => {
    const tools = {
      findOrder: tool({
        description: 'Finds an order of this customer.',
        inputSchema: z.object({ order: z.string() }),
        execute: ({ order }) => {
          ctx.progress(`Looking at order ${order}`);
          ctx.log.info('Found the order', { customer, order });
          return { order, item: 'Blue teapot', cents: 3400 }; // your database goes here
        },
      }),
      refund: tool({
        description: 'Pays money back. A colleague must agree first.',
        inputSchema: z.object({ order: z.string(), cents: z.int().positive() }),
        execute: ({ order, cents }, call) => {
          const { idempotencyKey, log } = getStep(call);
          // Your payment service goes here. Give it the key, in case of a crash during the call.
          log.info('Refunded', { order, cents, idempotencyKey });
          ctx.progress('Refunded');
          return { refunded: cents };
        },
      }),
    };

    const ai = durable(ctx); // each call of the model or of a tool becomes a step
    const answer = streamText({
      model: ai.model(chooseModel(ctx.env as Keys)),
      tools: ai.tools(tools, {
        ask: { refund: ({ order, cents }) => `Refund ${cents / 100} € for order ${order}?` },
        askTimeout: '1 day',
      }),
      instructions: 'You help the customers of a tea shop. Look an order up before you refund it.',
      prompt: question,
      stopWhen: isStepCount(10),
    });
    return { answer: await answer.text };
  },
});

type Keys = { ANTHROPIC_API_KEY?: string; ANTHROPIC_BASE_URL?: string };

function chooseModel({ ANTHROPIC_API_KEY: apiKey, ANTHROPIC_BASE_URL: baseURL }: Keys) {
  if (!apiKey) return scriptedModel;
  return createAnthropic({ apiKey, ...(baseURL && { baseURL }) })('claude-sonnet-5-5');
}
