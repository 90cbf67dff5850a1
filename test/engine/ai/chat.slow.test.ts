/** The core of a chat: what travels in and out, and what a crash leaves of it. `test/engine/output/` has the slower tests. */
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { createAnthropic } from '@ai-sdk/anthropic';
import {
  consumeStream,
  createUIMessageStream,
  isStepCount,
  streamText,
  tool,
  toUIMessageStream,
} from 'ai';
import type { ToolSet, UIMessage } from 'ai';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { z } from 'zod';

import { defineChat } from '../../../functions/package/ai.ts';
import type { ChatOptions, ChatWriter, StoredChat } from '../../../functions/package/ai.ts';
import type { OpenChatOptions } from '../../../functions/package/chat.ts';
import { defineJob } from '../../../functions/package/index.ts';
import type { JobContext } from '../../../functions/package/index.ts';
import { startModelServer } from '../output/support/anthropic.ts';
import type { Reply } from '../output/support/anthropic.ts';
import { createGates, QUICK_RETRY, retryAsNewProcess, startApp } from '../../support/node-app.ts';
import { openPage } from '../output/support/page.ts';
import { expireLease } from '../../support/sql/lease-core.ts';

interface Script {
  baseURL?: string;
  verdict?: false | Response;
  ui?: ReturnType<NonNullable<ChatOptions['ui']>>;
  sdk?: object;
  /** Runs at the start of `answer`, and returns the tools. */
  prepare?: (writer: ChatWriter, ctx?: JobContext) => ToolSet | Promise<ToolSet>;
  afterLoad?: (() => Promise<unknown>) | undefined;
  contexts?: unknown[];
}

const scripts = new Map<string, Script>();
const toModel = (baseURL = '') => createAnthropic({ apiKey: 'test', baseURL })('claude-sonnet-4-5');
const SDK = { stopWhen: isStepCount(9), onError: () => undefined };
const chat = defineChat({
  type: 'chat',
  ...QUICK_RETRY,
  body: z.object({ model: z.enum(['small', 'large']).default('small') }),
  attachmentHosts: ['files.test'],
  maxHistoryBytes: 100_000,
  access: ({ chatId, request, body }) =>
    scripts.get(chatId)?.verdict ?? {
      context: { user: request.headers.get('x-user') ?? 'ada', ...body },
    },
  fairShare: ({ context }) => context.user,
  load: async ({ chatId }): Promise<StoredChat | undefined> => {
    const { rows } = await db.pool.query<StoredChat>('select * from chats where id = $1', [chatId]);
    await scripts.get(chatId)?.afterLoad?.();
    return rows[0];
  },
  save: ({ chatId, messages, version }): Promise<unknown> =>
    db.pool.query(
      'insert into chats values ($1, $2, $3) on conflict (id) do update set messages = $2, version = $3 where chats.version < $3',
      [chatId, JSON.stringify(messages), version],
    ),
  ui: ({ chatId }) => scripts.get(chatId)?.ui ?? {},
  answer: async ({ chatId, context, messages, ai, writer, ctx }) => {
    const { baseURL, prepare, sdk, contexts } = scripts.get(chatId) ?? {};
    contexts?.push(context);
    const tools = ai.tools((await prepare?.(writer, ctx)) ?? {});
    return streamText({ ...SDK, ...sdk, model: ai.model(toModel(baseURL)), tools, messages });
  },
});
const mail = defineJob({ type: 'mail', run: () => 'sent' });
// The settings of the guide.
const { db, jobs, url } = await startApp([chat.job, mail], {}, { queues: { chat: 50, mail: 10 } });
retryAsNewProcess();
await db.pool.query('create table chats (id text primary key, messages json, version int)');

const inputSchema = z.object({});
const never = () => new Promise<never>(() => undefined);
const calling = (...names: string[]): Reply => ({
  text: 'I will do that for you now.',
  calls: names.map((name) => ({ name, id: name, input: {} })),
});
const heldBy = (wait: () => Promise<void>): Reply => ({
  text: 'One two',
  beforeWord: (at) => (at === 1 ? wait() : undefined),
});
/** With its buffer, the SDK starts tools long before the reader has their calls. */
const delay = () =>
  new TransformStream(
    { transform: async (part, controller) => controller.enqueue(await sleep(10, part)) },
    { highWaterMark: 100 },
  );
const readData = ({ lastMessage }: { lastMessage: UIMessage | undefined }) =>
  lastMessage?.parts.flatMap((part) => ('data' in part ? [part.data] : []));
const post = (more: object = {}, user = 'ada'): RequestInit => ({
  method: 'POST',
  headers: { 'content-type': 'application/json', 'x-user': user },
  body: JSON.stringify({ id: 'hi', role: 'user', parts: [{ type: 'text', text: 'Hi' }], ...more }),
});
const toFile = (address: string) =>
  ({ type: 'file', mediaType: 'image/png', url: address }) as const;

async function begin(replies: Reply[], script: Script = {}) {
  const model = await startModelServer(() => replies.shift() ?? { status: 400 });
  onTestFinished(() => model.close());
  const id = crypto.randomUUID();
  scripts.set(id, Object.assign(script, { baseURL: model.url }));
  const send = (address: string, init?: RequestInit) =>
    chat.serve(jobs, id, new Request(address, init));
  const open = (options?: OpenChatOptions) => openPage(url, { fetch: send, ...options });
  const findTurn = async () => (await jobs.list({ dedupKey: id })).jobs[0]?.id ?? '';
  return {
    script,
    send,
    open,
    findTurn,
    page: await open(),
    lastPrompt: () => JSON.stringify(model.requests.at(-1)),
    crash: async () => {
      await expireLease(db.pool, await findTurn());
      await jobs.wake();
    },
  };
}

test('a page that opens while the turn ends gets its answer', async () => {
  const gates = createGates();
  const { page, send, script } = await begin([
    heldBy(() => (gates.open('asked'), gates.wait('end'))),
  ]);
  const answered = page.sendMessage({ text: 'Hi' });
  await gates.wait('asked');
  // The history has no answer yet. If the job were read after it, there would be no turn either.
  script.afterLoad = () => (gates.open('end'), answered);
  expect(await (await send(url)).json()).toMatchObject({
    messages: [{ role: 'user' }],
    turn: { version: 2 },
  });
});

describe('the context of a turn', () => {
  test('the body and the headers become a context, which each attempt of the turn gets', async () => {
    const broken: Reply = { text: 'One two', beforeWord: (at) => (at === 1 ? 'close' : undefined) };
    const { open, script } = await begin([broken, { text: 'A.' }, { text: 'B.' }], {
      contexts: [],
    });
    const page = await open({
      headers: () => ({ 'X-User': 'bob' }),
      body: () => ({ model: 'large' }),
    });
    await page.sendMessage({ text: 'Hi' });
    await page.regenerate({
      headers: new Headers({ 'x-user': 'cy' }),
      body: { model: 'small', user: 'root' },
    });
    const bob = { user: 'bob', model: 'large' };
    expect(script.contexts).toEqual([bob, bob, { user: 'cy', model: 'small' }]);
  });

  test('a response of access reaches the page, and adds no job', async () => {
    const { page, script, findTurn } = await begin([]);
    script.verdict = new Response('Enough for today.', { status: 429 });
    await page.sendMessage({ text: 'Hi' });
    expect([page.error, await findTurn()]).toMatchObject([
      { status: 429, message: 'Enough for today.' },
      '',
    ]);
  });
});

describe('data parts and metadata', () => {
  const ui: Script['ui'] & object = {
    sendReasoning: false,
    onError: () => 'Sorry.',
    messageMetadata: ({ part }) => ({
      [part.type]: part.type === 'finish' ? part.totalUsage.totalTokens : true,
    }),
  };

  test.for([false, true])(
    'after a crash beside finished tools, the page and the saved message are those of the plain SDK (slow transform: %s)',
    async (isSlow) => {
      let hangs = true;
      const prepare = (writer: ChatWriter): ToolSet => {
        const gates = createGates();
        const note = (data: string) => writer.write({ type: 'data-note', data });
        note('before');
        writer.write({ type: 'data-toast', data: 'once', transient: true });
        // The one that writes first ends last.
        const early = async () => (note('early'), await gates.wait('failed'), 'ok');
        const broken = () => {
          note('broken');
          throw new Error('db.internal is down');
        };
        async function* draft() {
          note(hangs ? 'lost' : 'kept');
          yield 'half';
          gates.open('failed');
          writer.write({ type: 'data-text', id: 'a', data: 'Dear \ud83d' });
          if (hangs) await never();
          writer.write({ type: 'data-text', id: 'a', data: 'Dear 😀\0' });
          yield 'whole';
        }
        return {
          early: tool({ inputSchema, execute: early }),
          broken: tool({ inputSchema, execute: broken as () => string }),
          draft: tool({ inputSchema, execute: draft }),
        };
      };
      const replies = [
        { ...calling('early', 'broken', 'draft', 'unknown'), reasoning: 'Hm.' },
        { text: 'Done.' },
      ];
      const sdk = isSlow ? { experimental_transform: delay } : {};
      const { page, open, script, crash } = await begin([...replies, ...replies], {
        prepare,
        ui,
        sdk,
      });
      const answered = page.sendMessage({ text: 'Hi' });
      await expect
        .poll(() => page.calls)
        .toMatchObject([
          { output: 'ok' },
          { errorText: 'Sorry.' },
          { output: 'half', preliminary: true },
          {},
        ]);
      expect(readData(page)).toContain('lost');
      const reloaded = await open();
      hangs = false;
      await Promise.all([answered, reloaded.resumeStream(), crash()]);
      expect(readData(page)).toEqual(['before', 'early', 'broken', 'kept', 'Dear 😀\0']);
      expect([page.error, page.transients]).toEqual([undefined, ['once']]);
      expect(await page.loadMessages()).toEqual(page.messages);
      expect(reloaded.messages).toEqual(page.messages);

      let plain: UIMessage | undefined;
      const stream = createUIMessageStream({
        onEnd: ({ responseMessage }) => void (plain = responseMessage),
        execute: ({ writer }) => {
          const tools = prepare(writer);
          // Otherwise the parts of tools would race the SDK's own.
          const read = createGates();
          const result = streamText({
            ...SDK,
            model: toModel(script.baseURL),
            tools,
            prompt: 'Hi',
            onChunk: ({ chunk }) => {
              if (chunk.type === 'tool-error') setImmediate(() => read.open('calls'));
            },
            onToolExecutionStart: () => read.wait('calls'),
          });
          writer.merge(toUIMessageStream({ ...ui, stream: result.stream, tools }));
        },
      });
      await consumeStream({ stream });
      const { id, parts, metadata } = page.lastMessage ?? {};
      expect([parts, metadata]).toEqual([
        plain?.parts,
        { ...(plain?.metadata as object), turn: id },
      ]);
    },
  );

  test('an approved tool that runs again loses its parts, also in a tab that still shows the question', async () => {
    let runs = 0;
    const prepare = (writer: ChatWriter) => {
      const execute = async () => {
        writer.write({ type: 'data-run', data: (runs += 1) });
        return runs === 1 ? await never() : 'paid';
      };
      return { pay: tool({ inputSchema, execute }), find: tool({ inputSchema, execute: () => 7 }) };
    };
    const { page, open, crash } = await begin(
      [calling('find'), { ...calling('pay'), reasoning: 'Hm.' }, { text: 'Paid.' }],
      {
        prepare,
        sdk: { toolApproval: { pay: 'user-approval' } },
        ui: { messageMetadata: ({ part }) => (part.type === 'start' ? { runs } : undefined) },
      },
    );
    await page.sendMessage({ text: 'Pay.' });
    const other = await open();
    const approved = page.approve();
    await expect.poll(() => readData(page)).toEqual([1]);
    const resumed = other.resumeStream();
    await expect.poll(() => readData(other)).toEqual([1]);
    await Promise.all([approved, resumed, crash()]);
    const saved = await page.loadMessages();
    expect([readData(page), page.messages, other.messages]).toEqual([[2], saved, saved]);
  });

  test('500 versions of a document of 50 KB fit into the stream, and a stop keeps the last', async () => {
    const prepare = (writer: ChatWriter) => ({
      draft: tool({
        inputSchema,
        async *execute(_input, { abortSignal }) {
          for (let at = 1; at <= 500; at += 1)
            writer.write({ type: 'data-text', id: 'a', data: 'word '.repeat(20 * at) });
          yield 'half';
          await once(abortSignal as AbortSignal, 'abort');
          abortSignal?.throwIfAborted();
        },
      }),
    });
    const { page, lastPrompt } = await begin([calling('draft'), { text: 'Fine.' }], { prepare });
    const answered = page.sendMessage({ text: 'Hi' });
    await expect.poll(() => page.calls).toMatchObject([{ output: 'half' }]);
    await Promise.all([answered, page.stopTurn()]);
    expect(String(readData(page))).toHaveLength(50_000);
    await page.sendMessage({ text: 'And?' });
    expect(lastPrompt()).toContain('It may have run.');
    expect(await page.loadMessages()).toEqual(page.messages);
  });

  test.for<[string, Script]>([
    ['model_rejected', {}],
    [
      'invalid_step',
      {
        prepare: (writer, ctx) =>
          ctx?.step('own', () => (writer.write({ type: 'data-lost', data: 1 }), {})) ?? {},
      },
    ],
  ])('onError words the death of a turn by %s', async ([code, script]) => {
    const { page, findTurn } = await begin([], { ...script, ui });
    await page.sendMessage({ text: 'Hi' });
    expect(page.error?.message).toBe('Sorry.');
    await expect(jobs.result(await findTurn())).rejects.toMatchObject({ code });
  });
});

describe('limits of a chat', () => {
  test('what misses the schema, a limit or the listed hosts is rejected', async () => {
    const { send, findTurn } = await begin([]);
    const addresses = [
      'http://files.test/',
      'https://files.test.evil.test/',
      'https://files.test@evil.test/',
      'https://files.test:444/',
      'https://evil.test/https://files.test/',
    ];
    const cases: (readonly [object, string])[] = [
      [{ body: { model: 'huge' } }, '400 body.model'],
      [{ body: { more: 'x'.repeat(16_000) } }, `413 A message's "body"`],
      [{ metadata: 'x'.repeat(16_000) }, `413 A message's "metadata"`],
      [{ parts: [{ type: 'text', text: 'x'.repeat(100_000) }] }, '413 This chat is full'],
      ...addresses.map((address) => [{ parts: [toFile(address)] }, '400 An attachment'] as const),
    ];
    for (const [fields, wanted] of cases) {
      const response = await send(url, post(fields));
      expect(`${response.status} ${await response.text()}`).toContain(wanted);
    }
    expect(await findTurn()).toBe('');
  });

  test('the model gets an attachment by URL, until a later turn dies', async () => {
    const { page, lastPrompt } = await begin([
      { text: 'Nice.' },
      { status: 400 },
      { text: 'Back.' },
    ]);
    await page.sendMessage({ files: [toFile('https://files.test/a.png')] });
    await page.sendMessage({ text: 'It has expired.' });
    expect(lastPrompt()).toContain('https://files.test/a.png');
    await page.sendMessage({ text: 'Hello?' });
    expect(lastPrompt()).not.toContain('files.test');
  });

  test("while one user holds 50 slow answers, another's answer and an ordinary job run", async () => {
    const gates = createGates();
    const slow = await startModelServer(() => heldBy(() => gates.wait('end')));
    onTestFinished(async () => {
      await jobs.cancelMany({ where: { queue: 'chat' } });
      gates.open('end');
      await expect
        .poll(async () => (await jobs.list({ queue: 'chat', state: 'running' })).jobs)
        .toEqual([]);
      slow.close();
    });
    for (let at = 0; at < 50; at += 1) {
      scripts.set(`slow ${at}`, { baseURL: slow.url });
      expect((await chat.serve(jobs, `slow ${at}`, new Request(url, post({}, 'eve')))).status).toBe(
        200,
      );
    }
    await expect.poll(() => slow.requests.length).toBe(10);
    const { page } = await begin([{ text: 'At once.' }]);
    await page.sendMessage({ text: 'Hi' });
    expect([
      page.texts[1],
      await jobs.result(await jobs.enqueue(mail)),
      slow.requests.length,
    ]).toEqual(['At once.', 'sent', 10]);
  });
});

describe('resumed streams and watch tokens', () => {
  test.for(['runs', 'has ended'])(
    'after a lost response, and in a second tab, resumeStream finds a turn that %s',
    async (when) => {
      const gates = createGates();
      const {
        page: second,
        open,
        send,
        findTurn,
      } = await begin([heldBy(() => gates.wait('end')), { text: 'Again.' }]);
      let posts = 0;
      const page = await open({
        fetch: async (address, init) => {
          const response = await send(address, init);
          if (init.method === 'POST' && (posts += 1) === 1) throw new TypeError('fetch failed');
          return response;
        },
      });
      await page.sendMessage({ text: 'Hi' });
      expect(page.status).toBe('error');
      await second.catchUp();
      if (when === 'has ended') await (gates.open('end'), jobs.result(await findTurn()));
      const resumed = Promise.all([page.resumeStream(), second.resumeStream()]);
      await expect.poll(() => page.texts[1]).toContain('One');
      gates.open('end');
      await resumed;
      const saved = await page.loadMessages();
      expect([page.texts, page.messages, second.messages]).toEqual([
        ['Hi', 'One two'],
        saved,
        saved,
      ]);
      await page.regenerate();
      expect(page.texts).toEqual(['Hi', 'Again.']);
    },
  );

  test.for([true, false])(
    'after a minute, a page reads on only if it still has access: %s',
    async (hasAccess) => {
      const gates = createGates();
      const { page, script, findTurn } = await begin([heldBy(() => gates.wait('end'))]);
      const { watchToken } = jobs;
      // The first token is a minute old when the page uses it.
      vi.spyOn(jobs, 'watchToken').mockImplementationOnce(async (...args) => {
        gates.open('end');
        await jobs.result(await findTurn());
        if (!hasAccess) script.verdict = false;
        vi.useFakeTimers({ toFake: ['Date'], now: Date.now() - 62_000 });
        return await watchToken(...args).finally(() => vi.useRealTimers());
      });
      await page.sendMessage({ text: 'Hi' });
      expect([page.status, page.texts[1]]).toEqual(
        hasAccess ? ['ready', 'One two'] : ['error', ''],
      );
    },
  );

  test('a chat gives no token for a job of another chat or type', async () => {
    const [ada, eve] = [await begin([{ text: 'Secret.' }]), await begin([])];
    await ada.page.sendMessage({ text: 'Hi' });
    for (const id of [await ada.findTurn(), (await jobs.enqueue(mail)).id, 'x', ''])
      expect((await eve.send(`${url}?turn=${id}`)).status).toBe(404);
  });
});
