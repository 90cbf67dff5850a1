/** An agent that wakes up in other code. */
import { createAnthropic } from '@ai-sdk/anthropic';
import { generateText, isStepCount, tool } from 'ai';
import { expect, onTestFinished, test } from 'vitest';
import { z } from 'zod';

import { durable } from '../../../functions/package/ai.ts';
import { webTimer } from '../../../shared/lib/web-ports.ts';
import type { Script } from '../../support/flow-app.ts';
import { startModelServer } from '../output/support/anthropic.ts';
import { rest, SUSPENDED, useDeploys } from '../steps/support/deploys.ts';

const { start, deploy, runLater, ran, jobs, stored, resultOf } = await useDeploys();

test('a deploy may add an approval to a tool that has already run', async () => {
  const replies = [{ calls: [{ name: 'refund', input: {} }] }, { text: 'It is refunded.' }];
  const server = await startModelServer(() => replies.shift() ?? { status: 400 });
  onTestFinished(() => server.close());
  const model = createAnthropic({ apiKey: 'test', baseURL: server.url })('claude-sonnet-4-5');
  const refund = tool({ inputSchema: z.object({}), execute: () => ran.push('refund') });
  const agent =
    (ask: 'refund'[]): Script =>
    async (ctx) => {
      const ai = durable(ctx);
      const tools = ai.tools({ refund }, { ask });
      const call = { model: ai.model(model), tools, prompt: 'Refund.', stopWhen: isStepCount(3) };
      const { text } = await generateText(call);
      await rest(ctx);
      return text;
    };
  const id = await start(agent([]));
  deploy(agent(['refund']));
  expect(await runLater({ timer: webTimer })).toMatchObject(SUSPENDED);
  const question = (await stored(id))?.steps.find(({ kind }) => kind === 'question');
  await jobs.answer(id, question?.name ?? '', 'yes');
  await runLater({ timer: webTimer });
  expect([await resultOf(id), ran]).toEqual(['It is refunded.', ['refund']]);
});
