/** Each provider's way to say "wait", through the real AI SDK and a server on loopback. */
import { createAnthropic } from '@ai-sdk/anthropic';
import { createGoogleGenerativeAI } from '@ai-sdk/google';
import { createOpenAI } from '@ai-sdk/openai';
import { createGateway, generateText, streamText } from 'ai';
import { expect, onTestFinished, test } from 'vitest';

import { durable } from '../../../functions/package/ai.ts';
import { defineJob, defineLimit } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { advanceClock, NO_GRACE } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { startLoopbackServer } from '../../support/loopback-server.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const db = await useDatabase({ clock: 'shared' });
const MODELS = {
  OpenAI: (settings) => createOpenAI(settings).chat('gpt-5'),
  Anthropic: (settings) => createAnthropic(settings)('claude-sonnet-4-5'),
  Google: (settings) => createGoogleGenerativeAI(settings)('gemini-2.5-pro'),
  'the gateway': (settings) => createGateway(settings)('openai/gpt-5'),
};
const error = { type: 'rate_limit_exceeded', message: 'Slow down.' };
const RETRY_INFO = { '@type': 'type.googleapis.com/google.rpc.RetryInfo', retryDelay: '90s' };
const OF_GOOGLE = {
  code: 429,
  message: 'Quota.',
  status: 'RESOURCE_EXHAUSTED',
  details: [RETRY_INFO],
};
const RESETS = {
  'x-ratelimit-remaining-requests': '499',
  'x-ratelimit-reset-requests': '6m0s',
  'x-ratelimit-remaining-tokens': '0',
  'x-ratelimit-reset-tokens': '1m30s',
};

async function createAgent(provider, streams, reply: { status: number; headers?; body: string }) {
  const server = await startLoopbackServer();
  onTestFinished(() => server.close());
  const seen = { requests: 0 };
  server.serve((request, response) => {
    seen.requests += 1;
    request.resume();
    response.writeHead(reply.status, reply.headers).end(reply.body);
  });
  const model = MODELS[provider]({ apiKey: 'test', baseURL: server.url('/v1') });
  const llm = defineLimit({ name: 'llm', rate: { units: 100, per: '1 s', burst: 100 } });
  const agent = defineJob({
    type: 'agent',
    run: async (_, ctx) => {
      const call = { model: durable(ctx).model(model, { limit: llm }), prompt: 'Hi.' };
      return streams ? await streamText(call).text : (await generateText(call)).text;
    },
  });
  const logger = new RecordingLog();
  const jobs = leasehold({ jobs: [agent], limits: [llm], database: db.pool, logger, ...NO_GRACE });
  const ask = async () => {
    const job = await jobs.enqueue(agent);
    await jobs.runDue();
    return await jobs.get(job);
  };
  return { jobs, seen, ask };
}

const WAYS = [
  ['OpenAI', { 'retry-after-ms': '90000' }, { error }],
  ['OpenAI', RESETS, { error }],
  ['OpenAI', { 'retry-after': '89.5' }, { error }],
  ['Anthropic', { 'retry-after': '90, 90' }, { type: 'error', error }],
  ['Google', {}, { error: OF_GOOGLE }],
  ['the gateway', { 'retry-after': '90' }, { error }],
] as const;

test.for(WAYS.flatMap((way) => [false, true].map((streams) => [streams, ...way] as const)))(
  'a 429 pauses the limit for 90 s (stream: %s, %s, %j)',
  async ([streams, provider, headers, body]) => {
    const reply = { status: 429, headers, body: JSON.stringify(body) };
    const { jobs, seen, ask } = await createAgent(provider, streams, reply);
    await ask();
    await advanceClock(db.pool, '88 s');
    await ask();
    expect(seen.requests).toBe(1);
    await advanceClock(db.pool, '4 s');
    await jobs.runDue();
    expect(seen.requests).toBeGreaterThan(1);
  },
);

test.for(
  Object.keys(MODELS).flatMap((provider) =>
    ['', '{"id":'].flatMap((body) =>
      [false, true].map((streams) => [provider, body, streams] as const),
    ),
  ),
)('a 200 of %s with the body %j is retried (stream: %s)', async ([provider, body, streams]) => {
  const { ask } = await createAgent(provider, streams, { status: 200, body });
  expect(await ask()).toMatchObject({ state: 'retrying' });
});

test.for(Object.keys(MODELS))('a 400 of %s is not retried', async (provider) => {
  const body = JSON.stringify({ error: { type: 'invalid_request_error', message: 'No.' } });
  const { ask } = await createAgent(provider, false, { status: 400, body });
  expect(await ask()).toMatchObject({ state: 'dead', error: { code: 'model_rejected' } });
});
