/** Plays a model, so that the example runs without an API key. It always finds an order, and refunds it if it may. */
import { simulateReadableStream } from 'ai';
import { MockLanguageModelV4 } from 'ai/test';

export const scriptedModel = new MockLanguageModelV4({
  doStream: async ({ prompt }) => {
    const order = /\d{3,}/.exec(JSON.stringify(prompt[1]?.content))?.[0] ?? '1042';
    const results = prompt.filter(({ role }) => role === 'tool');
    if (results.length === 0)
      return say('I am sorry to hear that. Let me look at your order.', 'findOrder', { order });
    if (results.length === 1) {
      const text = `Order ${order} was a blue teapot for 34 €. I will ask a colleague to refund it.`;
      return say(text, 'refund', { order, cents: 3400 });
    }
    return JSON.stringify(results).includes('refunded')
      ? say('Done: 34 € are on their way to your card. You need not send the teapot back.')
      : say('I cannot refund this one myself. A colleague will write to you today.');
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
