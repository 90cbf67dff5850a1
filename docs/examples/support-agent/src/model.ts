import { createAnthropic } from '@ai-sdk/anthropic';
import { simulateReadableStream } from 'ai';
import { MockLanguageModelV4 } from 'ai/test';

type Keys = { ANTHROPIC_API_KEY?: string; ANTHROPIC_BASE_URL?: string };

export function chooseModel(env: unknown) {
  const { ANTHROPIC_API_KEY: apiKey, ANTHROPIC_BASE_URL: baseURL } = env as Keys;
  if (!apiKey) return scriptedModel;
  return createAnthropic({ apiKey, ...(baseURL && { baseURL }) })('claude-sonnet-5-5');
}

/** Plays a model, so that the example runs without an API key. It finds the order that you name, and offers a refund. */
const scriptedModel = new MockLanguageModelV4({
  doStream: async ({ prompt }) => {
    const turn = prompt.slice(prompt.findLastIndex(({ role }) => role === 'user'));
    const order = /\d{3,}/.exec(JSON.stringify(turn[0]?.content))?.[0];
    if (order === undefined)
      return say('I am only a script, and know nothing but refunds. Ask about order 1042 or 2001.');
    const [found, refund] = turn.filter(({ role }) => role === 'tool');
    if (found === undefined)
      return say('I am sorry to hear that. Let me look at your order.', 'findOrder', { order });
    const cents = Number(/"cents":(\d+)/.exec(JSON.stringify(found))?.[1]);
    if (refund === undefined) {
      const colleague = cents > 10_000 ? ' A colleague must then agree, on the board.' : '';
      const text = `You paid ${cents / 100} €. Would you like your money back?${colleague}`;
      return say(text, 'refund', { order, cents });
    }
    return JSON.stringify(refund).includes('refunded')
      ? say(
          `Done: ${cents / 100} € are on their way to your card. You need not send anything back.`,
        )
      : say('I have not refunded it. A colleague will write to you today.');
  },
});

/** Streams a text word by word, and then perhaps calls a tool. */
function say(text: string, toolName?: string, input?: object) {
  const tokens = { total: 0, noCache: 0, cacheRead: 0, cacheWrite: 0, text: 0, reasoning: 0 };
  const call = {
    type: 'tool-call',
    toolCallId: crypto.randomUUID(),
    input: JSON.stringify(input),
  } as const;
  const chunks = [
    { type: 'text-start', id: 'text' } as const,
    ...text.split(/(?<= )/).map((delta) => ({ type: 'text-delta', id: 'text', delta }) as const),
    { type: 'text-end', id: 'text' } as const,
    ...(toolName ? [{ ...call, toolName }] : []),
    {
      type: 'finish',
      finishReason: { unified: toolName ? 'tool-calls' : 'stop', raw: undefined },
      usage: { inputTokens: tokens, outputTokens: tokens },
    } as const,
  ];
  return { stream: simulateReadableStream({ chunks, chunkDelayInMs: 80 }) };
}
