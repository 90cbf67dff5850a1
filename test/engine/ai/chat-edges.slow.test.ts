/** Where a chat meets outputs, transforms, stalled workers and what a browser may send. The SDK's own client plays the page. */
import { createAnthropic } from '@ai-sdk/anthropic';
import { AbstractChat, isStepCount, isToolUIPart, Output, streamText, tool } from 'ai';
import type { ChatState, UIMessage } from 'ai';
import { expect, onTestFinished, test } from 'vitest';
import { z } from 'zod';

import { defineChat } from '../../../functions/package/ai.ts';
import type { ChatOptions, StoredChat } from '../../../functions/package/ai.ts';
import { openChat } from '../../../functions/package/chat.ts';
import { expireLease } from '../../support/sql/lease-core.ts';
import { startModelServer } from '../output/support/anthropic.ts';
import type { Reply } from '../output/support/anthropic.ts';
import { createGates, QUICK_RETRY, retryAsNewProcess, startApp } from '../../support/node-app.ts';
import { redact } from '../output/support/redact.ts';

interface Script {
  readonly sdk?: Pick<Parameters<typeof streamText>[0], 'output' | 'experimental_transform'>;
  readonly save?: (chat: StoredChat, write: (condition?: string) => Promise<unknown>) => unknown;
}

const inputSchema = z.object({});
const TOOLS = {
  find: tool({ inputSchema, execute: () => ({ pin: 'secret' }) }),
  dump: tool({ inputSchema, execute: () => 'x'.repeat(900_000) }),
  pay: tool({ inputSchema, execute: () => 'paid' }),
  locate: tool({ inputSchema, outputSchema: z.string() }),
};
const calling = (...names: (keyof typeof TOOLS)[]): Reply => ({
  calls: names.map((name) => ({ name, input: {} })),
});

const scripts = new Map<string, Script & { readonly baseURL: string }>();
const options: ChatOptions = {
  type: 'chat',
  ...QUICK_RETRY,
  access: ({ chatId }) => scripts.has(chatId),
  load: async ({ chatId }) =>
    (await db.pool.query<StoredChat>('select * from chats where id = $1', [chatId])).rows[0],
  save: (stored) => {
    const upsert =
      'insert into chats values ($1, $2, $3) on conflict (id) do update set messages = $2, version = $3';
    const write = (condition = 'chats.version < $3') =>
      db.pool.query(`${upsert} where ${condition}`, [
        stored.chatId,
        JSON.stringify(stored.messages),
        stored.version,
      ]);
    return scripts.get(stored.chatId)?.save?.(stored, write) ?? write();
  },
  answer: ({ chatId, messages, ai }) => {
    const { baseURL = '', sdk } = scripts.get(chatId) ?? {};
    const model = ai.model(createAnthropic({ apiKey: 'test', baseURL })('claude-sonnet-4-5'));
    return streamText({
      model,
      tools: ai.tools(TOOLS),
      toolApproval: { pay: 'user-approval' },
      stopWhen: isStepCount(9),
      messages,
      ...(sdk as object),
    });
  },
  check: (message) => {
    if (JSON.stringify(message).includes('rude')) throw new Error('That is rude.');
  },
};
const chat = defineChat(options);
const { db, jobs, url, select } = await startApp([chat.job]);
retryAsNewProcess();
await db.pool.query(
  'create table chats (id text primary key, messages json not null, version int not null)',
);

class Page extends AbstractChat<UIMessage> {}

async function setUp(replies: Reply[], script: Script = {}) {
  const server = await startModelServer(() => replies.shift() ?? { status: 400 });
  onTestFinished(() => server.close());
  const id = crypto.randomUUID();
  scripts.set(id, { ...script, baseURL: server.url });
  const send = (init: RequestInit) => chat.serve(jobs, id, new Request(url, init));
  const open = () => openChat(url, { fetch: (_url, init) => send(init) });
  const state: ChatState<UIMessage> = {
    status: 'ready',
    error: undefined,
    messages: [],
    pushMessage: (message) => state.messages.push(message),
    popMessage: () => state.messages.pop(),
    replaceMessage: (at, message) => (state.messages[at] = message),
    snapshot: (value) => structuredClone(value),
  };
  const page = new Page({ state, transport: (await open()).transport });
  const parts = () => page.lastMessage?.parts ?? [];
  return {
    server,
    page,
    send,
    parts,
    saved: async () => (await open()).messages,
    words: () =>
      parts()
        .map((part) => (part.type === 'text' ? part.text : ''))
        .join(''),
    lastJobId: async () => (await jobs.list(chat.job, { dedupKey: id })).jobs[0]?.id ?? '',
    lastPrompt: () => JSON.stringify(server.requests.at(-1)?.messages),
    approve: async () => {
      const asking = parts()
        .filter(isToolUIPart)
        .find((part) => part.approval);
      await page.addToolApprovalResponse({ id: asking?.approval?.id ?? '', approved: true });
      await page.sendMessage();
    },
  };
}

test('Output.object waits for an approval, and rejected answers vanish from the page', async () => {
  const output = Output.object({ schema: z.object({ say: z.string() }) });
  const replies = [
    calling('pay'),
    { text: '{"say":1}' },
    { text: '{"say":"rude"}' },
    { text: '{"say":"Paid."}' },
  ];
  const { page, server, approve, words, saved } = await setUp(replies, { sdk: { output } });
  await page.sendMessage({ text: 'Pay.' });
  expect([page.error, server.turns()]).toEqual([undefined, [1]]);
  await approve();
  expect([page.error, words(), server.turns()]).toEqual([
    undefined,
    '{"say":"Paid."}',
    [1, 2, 2, 2],
  ]);
  expect(await saved()).toEqual(page.messages);
});

test('words and results of tools pass the transform before they are streamed, also in a later attempt', async () => {
  const breaks: Reply = {
    text: 'A secret that breaks',
    beforeWord: (at) => (at === 3 ? 'close' : undefined),
  };
  const { page, parts, words, saved, lastJobId } = await setUp(
    [calling('find'), breaks, { text: 'No secret.' }],
    { sdk: { experimental_transform: redact(20) } },
  );
  await page.sendMessage({ text: 'Find it.' });
  expect([words(), parts().filter(isToolUIPart)]).toMatchObject([
    'No ***.',
    [{ output: { pin: '***' } }],
  ]);
  expect(await saved()).toEqual(page.messages);
  const stored = await select(
    'select value::text from leasehold.output_chunks where job_id = $1',
    await lastJobId(),
  );
  expect(stored.join()).not.toContain('secret');
});

test('a result that was stored but not shown comes with the next attempt', async () => {
  const gates = createGates();
  let results = 0;
  const stallOnce = () =>
    new TransformStream({
      async transform(part: { type: string }, controller) {
        if (part.type === 'tool-result' && (results += 1) === 1)
          await (gates.open('stalled'), gates.wait('never'));
        controller.enqueue(part);
      },
    });
  const { page, saved, parts, lastJobId } = await setUp([calling('find'), { text: 'Found.' }], {
    sdk: { experimental_transform: stallOnce },
  });
  const answered = page.sendMessage({ text: 'Find it.' });
  await gates.wait('stalled');
  await expireLease(db.pool, await lastJobId());
  await jobs.wake();
  await answered;
  expect(parts().filter(isToolUIPart)).toMatchObject([{ state: 'output-available' }]);
  expect(await saved()).toEqual(page.messages);
});

test('a worker that has lost its lease cannot overwrite newer history', async () => {
  const gates = createGates();
  let late: (() => Promise<unknown>) | undefined;
  const { page, saved, lastJobId } = await setUp([{ text: 'First.' }, { text: 'Second.' }], {
    save: ({ messages }, write) => {
      if (messages.length < 2 || late !== undefined) return write();
      late = write;
      gates.open('stalled');
      return gates.wait('end');
    },
  });
  const answered = page.sendMessage({ text: 'One' });
  await gates.wait('stalled');
  await expireLease(db.pool, await lastJobId());
  await jobs.wake();
  await answered;
  await page.sendMessage({ text: 'Two' });
  await late?.();
  gates.open('end');
  expect([page.messages.length, await saved()]).toEqual([4, page.messages]);
});

test('a save that ignores the version fails in the first turn', async () => {
  const { page, lastJobId } = await setUp([{ text: 'Hello.' }], {
    save: (_chat, write) => write('true'),
  });
  await page.sendMessage({ text: 'Hi' });
  await expect(jobs.result(await lastJobId())).rejects.toMatchObject({ code: 'config_invalid' });
});

test('results beyond the stream are saved whole, and their message can still be approved', async () => {
  const { page, approve, words, saved } = await setUp([
    calling('dump', 'dump', 'dump', 'dump', 'dump'),
    calling('pay'),
    { text: 'Done.' },
  ]);
  await page.sendMessage({ text: 'All of it.' });
  await approve();
  expect([page.error, words()]).toEqual([undefined, 'Done.']);
  const states = (await saved())[1]?.parts.filter(isToolUIPart).map(({ state }) => state);
  expect(states).toEqual(Array(6).fill('output-available'));
});

const IMAGE = {
  type: 'file',
  mediaType: 'image/png',
  url: 'data:image/png;base64,UGljdHVyZQ==',
} as const;

test('the model gets an attachment, but not again after it has killed its turn', async () => {
  const { page, words, saved, lastPrompt } = await setUp([{ status: 400 }, { text: 'Hello.' }]);
  await page.sendMessage({ text: 'Look.', files: [IMAGE] });
  expect([page.status, lastPrompt().includes('UGljdHVyZQ')]).toEqual(['error', true]);
  await page.sendMessage({ text: 'Hi' });
  expect([words(), lastPrompt().includes('UGljdHVyZQ')]).toEqual(['Hello.', false]);
  expect(await saved()).toEqual(page.messages);
});

test('the result of a tool in the browser is rejected, and the chat goes on', async () => {
  const { page, parts, words, lastPrompt } = await setUp([calling('locate'), { text: 'Hello.' }]);
  await page.sendMessage({ text: 'Where am I?' });
  await page.addToolOutput({
    tool: 'locate',
    toolCallId: parts().find(isToolUIPart)?.toolCallId ?? '',
    output: 'Oslo',
  });
  await page.sendMessage();
  expect(page.error?.message).toContain('tools that run in the browser');
  await page.sendMessage({ text: 'Hi' });
  expect([words(), lastPrompt().includes('Oslo')]).toEqual(['Hello.', false]);
});

const toBody = (part: object, more = {}) =>
  JSON.stringify({ id: 'a', role: 'user', parts: [part], ...more });
const HI = { type: 'text', text: 'Hi' };

test.for<[string, number, RequestInit]>([
  [
    'a file that the server would download',
    400,
    { body: toBody({ ...IMAGE, url: 'http://169.254.169.254/' }) },
  ],
  ['a system message', 400, { body: toBody(HI, { role: 'system' }) }],
  ['a part of a tool', 400, { body: toBody({ type: 'tool-pay', state: 'output-available' }) }],
  ['an empty message', 400, { body: toBody({ ...HI, text: ' ' }) }],
  ['a text that Postgres cannot store', 400, { body: toBody({ ...HI, text: 'a\0' }) }],
  [
    'metadata that is too deep for a payload',
    400,
    { body: toBody(HI, { metadata: JSON.parse('['.repeat(62) + ']'.repeat(62)) as unknown }) },
  ],
  [
    'a broken attachment',
    400,
    {
      body: JSON.stringify({
        id: 'a',
        role: 'user',
        parts: [{ type: 'file', mediaType: 'image/png', url: 'data:image/png;base64,%%%' }],
      }),
    },
  ],
  ['a form', 415, { body: toBody(HI), headers: {} }],
  [
    'a body without an end',
    413,
    {
      body: new ReadableStream({ pull: (out) => out.enqueue(new Uint8Array(65_536)) }),
      duplex: 'half',
    },
  ],
])('%s gets a %i, and adds no job', async ([, status, init]) => {
  const { send, lastJobId } = await setUp([]);
  const response = await send({
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    ...init,
  });
  expect([response.status, await lastJobId()]).toEqual([status, '']);
});

test('a chat needs "access", and only true or a context opens it', async () => {
  expect(() => defineChat({ ...options, access: undefined as never })).toThrow(
    'needs the function "access"',
  );
  for (const verdict of [undefined, null, 1, 'yes', [], {}, { owner: 'eve', context: '' }]) {
    const sloppy = defineChat({ ...options, access: () => verdict as never });
    expect((await sloppy.serve(jobs, 'any', new Request(url))).status).toBe(403);
  }
});

test('a transform may hold all parts back until the call has ended', async () => {
  const held: unknown[] = [];
  const holdBack = () =>
    new TransformStream({
      transform(part: { type: string }, controller) {
        held.push(part);
        if (part.type.startsWith('finish'))
          for (const one of held.splice(0)) controller.enqueue(one);
      },
    });
  const { page, words, saved } = await setUp([{ text: 'All at once.' }], {
    sdk: { experimental_transform: holdBack },
  });
  await page.sendMessage({ text: 'Hi' });
  expect([words(), await saved()]).toEqual(['All at once.', page.messages]);
});
