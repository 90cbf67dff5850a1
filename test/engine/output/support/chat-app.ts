/** A chat on Node, with its history in Postgres. The header `x-user` stands for a session, and a chat's id begins with its owner. */
import { createAnthropic } from '@ai-sdk/anthropic';
import { isStepCount, streamText, tool } from 'ai';
import { onTestFinished } from 'vitest';
import { z } from 'zod';

import { defineChat } from '../../../../functions/package/ai.ts';
import type { StoredChat } from '../../../../functions/package/ai.ts';
import { startModelServer } from './anthropic.ts';
import type { Reply } from './anthropic.ts';
import { QUICK_RETRY, startApp } from '../../../support/node-app.ts';
import { openPage } from './page.ts';

export async function startChatApp() {
  const chats = new Map<string, { readonly baseURL: string; readonly ran: unknown[] }>();
  const chat = defineChat({
    type: 'chat',
    ...QUICK_RETRY,
    access: ({ chatId, request }) => chatId.startsWith(`${request.headers.get('x-user')}:`),
    load: async ({ chatId }): Promise<StoredChat | undefined> =>
      (await db.pool.query<StoredChat>('select * from chats where id = $1', [chatId])).rows[0],
    save: ({ chatId, messages, version }): Promise<unknown> =>
      db.pool.query(
        'insert into chats values ($1, $2, $3) on conflict (id) do update set messages = $2, version = $3 where chats.version < $3',
        [chatId, JSON.stringify(messages), version],
      ),
    answer: ({ chatId, messages, ai }) => {
      const { baseURL = '', ran = [] } = chats.get(chatId) ?? {};
      return streamText({
        model: ai.model(createAnthropic({ apiKey: 'test', baseURL })('claude-sonnet-4-5')),
        tools: ai.tools(createTools(ran)),
        toolApproval: { pay: 'user-approval' },
        stopWhen: isStepCount(9),
        onError: () => undefined,
        messages,
      });
    },
  });
  const { db, jobs, url } = await startApp([chat.job]);
  await db.pool.query(
    'create table chats (id text primary key, messages json not null, version int not null)',
  );

  /** Opens a new chat, whose model gives these replies in their order. */
  const begin = async (replies: Reply[], owner = 'ada') => {
    const model = await startModelServer(() => replies.shift() ?? { status: 400 });
    onTestFinished(() => model.close());
    const id = `${owner}:${crypto.randomUUID()}`;
    const ran: unknown[] = [];
    chats.set(id, { baseURL: model.url, ran });
    // Nobody answers at this address, so the route must not call it.
    const serve = (address: string, init: RequestInit) =>
      chat.serve(jobs, id, new Request(`http://forged.invalid${new URL(address).search}`, init));
    const open = () => openPage(url, { fetch: serve, headers: { 'x-user': owner } });
    return {
      model,
      /** The input of each tool that has run. */
      ran,
      open,
      page: await open(),
      send: (user: string, method: string, body?: unknown) =>
        serve(url, {
          method,
          headers: { 'x-user': user, 'content-type': 'application/json' },
          body: JSON.stringify(body),
        }),
      lastPrompt: () => JSON.stringify(model.requests.at(-1)?.messages),
      /** The newest first. */
      listTurns: async () => (await jobs.list({ dedupKey: id })).jobs,
    };
  };
  return { db, jobs, url, begin };
}

function createTools(ran: unknown[]) {
  return {
    pay: tool({
      inputSchema: z.object({ cents: z.int() }),
      execute: (input) => (ran.push(input), 'paid'),
    }),
    read: tool({
      inputSchema: z.object({ text: z.string(), times: z.int() }),
      execute: (input) => (ran.push(input), input.text.repeat(input.times)),
    }),
    hang: tool({
      inputSchema: z.object({}),
      execute: (input) => new Promise<string>(() => ran.push(input)),
    }),
  };
}
