import { createAnthropic } from '@ai-sdk/anthropic';
import { simulateReadableStream } from 'ai';
import { MockLanguageModelV4 } from 'ai/test';

type Keys = { ANTHROPIC_API_KEY?: string; ANTHROPIC_BASE_URL?: string };

const MODELS = { Fast: 'claude-haiku-4-5', Thorough: 'claude-sonnet-5-5' };

export function chooseModel(env: unknown, choice: keyof typeof MODELS = 'Fast') {
  const { ANTHROPIC_API_KEY: apiKey, ANTHROPIC_BASE_URL: baseURL } = env as Keys;
  if (!apiKey) return scriptedModel;
  return createAnthropic({ apiKey, ...(baseURL && { baseURL }) })(MODELS[choice]);
}

/** Plays a model, so that the example runs without an API key. It finds the order that you name, and offers a refund or writes a letter. */
const scriptedModel = new MockLanguageModelV4({
  supportedUrls: { 'image/*': [/^https:/] },
  doGenerate: async ({ prompt }) => {
    const order = findOrder(JSON.stringify(prompt));
    const text = order ? `Help with order ${order}` : 'A question';
    return { content: [{ type: 'text', text }], warnings: [], ...finish(text, 'stop') };
  },
  doStream: async ({ prompt, tools }) => {
    const turn = prompt.slice(prompt.findLastIndex(({ role }) => role === 'user'));
    const question = JSON.stringify(turn[0]?.content);
    const order = findOrder(question);
    if (order === undefined)
      return say('I am only a script. Ask for a refund or a letter, for order 1042 or 2001.');
    if (!tools) return say(writeLetter(order));
    const [found, refund] = turn.filter(({ role }) => role === 'tool');
    if (/letter/i.test(question)) {
      const letter = { subject: `Damage report for order ${order}`, facts: 'It arrived broken.' };
      return found
        ? say('Your letter is ready.')
        : say('I will write it now.', 'writeLetter', letter);
    }
    if (found === undefined)
      return say('I am sorry to hear that. Let me look at your order.', 'findOrder', { order });
    const cents = Number(/"cents":(\d+)/.exec(JSON.stringify(found))?.[1]);
    if (refund === undefined) {
      const colleague = cents > 10_000 ? ' A colleague must then agree, on the dashboard.' : '';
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
    { type: 'finish', ...finish(text, toolName ? 'tool-calls' : 'stop') } as const,
  ];
  return { stream: simulateReadableStream({ chunks, chunkDelayInMs: 80 }) };
}

/** Counts four characters as a token. */
function finish(text: string, unified: 'stop' | 'tool-calls') {
  const none = { total: 0, noCache: 0, cacheRead: 0, cacheWrite: 0, text: 0, reasoning: 0 };
  const outputTokens = { ...none, total: Math.ceil(text.length / 4) };
  return { finishReason: { unified, raw: undefined }, usage: { inputTokens: none, outputTokens } };
}

function findOrder(json: string) {
  return /"text":"[^"]*?(\d{3,})/.exec(json)?.[1];
}

function writeLetter(order: string) {
  return [
    'Dear customer,',
    `We confirm that your order ${order} was damaged on its way to you. It left our shop whole, and we have reported the damage to the carrier.`,
    'You need not send anything back. Please keep this letter and a photo of the parcel for thirty days, in case the carrier or your insurer asks for them.',
    'With kind regards,\nThe tea shop',
  ].join('\n\n');
}
