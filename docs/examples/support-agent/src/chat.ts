import { neon } from '@neondatabase/serverless';
import { generateText, isStepCount, streamText } from 'ai';
import { Hono } from 'hono';
import { parse } from 'hono/utils/cookie';
import type { Jobs } from 'leasehold';
import { defineChat, type StoredChat } from 'leasehold/ai';
import { z } from 'zod';

import { chooseModel } from './model.ts';
import { ask, createLetterTool, tools, type Message } from './tools.ts';

type Row = StoredChat<Message> & { owner: string };

const sql = (env: unknown) => neon((env as { DATABASE_URL: string }).DATABASE_URL);
const load = async ({ chatId, env }: { chatId: string; env: unknown }) =>
  (await sql(env)`select * from chats where id = ${chatId}`)[0] as Row | undefined;
// Your sign-in goes here. This one lets everyone in, under a random name.
const getUser = (request: Request) =>
  parse(request.headers.get('cookie') ?? '')['user'] ?? crypto.randomUUID();

export const chat = defineChat({
  type: 'support.chat',
  timeout: '10 min',
  body: z.object({ model: z.enum(['Fast', 'Thorough']).default('Fast') }),
  attachmentHosts: ['upload.wikimedia.org'], // in your app, the host of your uploads
  access: async ({ chatId, env, request, body }) => {
    const user = getUser(request);
    if ((await load({ chatId, env }))?.owner !== user) return false;
    if (!body) return true; // only reads or stops
    const counted = await sql(env)`insert into chat_usage as u values (${user}, current_date, 1)
      on conflict (owner, day) do update set turns = u.turns + 1 where u.turns < 50 returning 1`;
    if (counted.length > 0) return { context: { user, model: body.model } };
    return new Response('You have used your 50 messages for today.', { status: 429 });
  },
  fairShare: ({ context }) => context.user,
  load,
  save: ({ chatId, messages, version, env }) =>
    sql(env)`update chats set messages = ${JSON.stringify(messages)}, version = ${version}
      where id = ${chatId} and version < ${version}`,
  ui: ({ context: { model } }) => ({
    messageMetadata: ({ part }) =>
      part.type === 'finish' ? { model, tokens: part.totalUsage.totalTokens } : undefined,
    onError: () => 'Something went wrong on our side.',
  }),
  answer: ({ chatId, context, messages, ai, writer, ctx }) => {
    const addTitle = async () => {
      const instructions = 'Reply only with a title of four words for this chat.';
      const { text } = await generateText({ model: chooseModel(ctx.env), instructions, messages });
      await sql(ctx.env)`update chats set title = ${text} where id = ${chatId}`;
      writer.write({ type: 'data-title', data: text, transient: true });
    };
    // It runs beside the first answer, which does not fail with it.
    const title = messages.length === 1 && ctx.step('title', addTitle, { maxAttempts: 1 });
    const model = chooseModel(ctx.env, context.model);
    return streamText({
      model: ai.model(model), // each call of the model or of a tool becomes a step
      tools: ai.tools({ ...tools, writeLetter: createLetterTool(model, writer) }, { ask }),
      toolApproval: { refund: 'user-approval' },
      instructions: 'You help the customers of a tea shop. Look an order up before you refund it.',
      stopWhen: isStepCount(10),
      onEnd: async () => void (await Promise.allSettled([title])),
      messages,
    });
  },
});

export const createRoutes = (jobs: Jobs) =>
  new Hono<{ Bindings: { DATABASE_URL: string } }>()
    .all('/chats/:id', (c) => chat.serve(jobs, c.req.param('id'), c.req.raw, c.env))
    .get('/chats', async (c) => {
      const chats = await sql(c.env)`select id, title from chats
        where owner = ${getUser(c.req.raw)} and version > 0 order by created_at desc limit 30`;
      return c.json(chats);
    })
    .post('/chats', async (c) => {
      // In your app, these two are a migration.
      await sql(c.env)`create table if not exists chats (id text primary key, owner text,
        messages json, version int, title text, created_at timestamptz default now())`;
      await sql(c.env)`create table if not exists chat_usage
        (owner text, day date, turns int, primary key (owner, day))`;
      const [id, user] = [crypto.randomUUID(), getUser(c.req.raw)];
      await sql(c.env)`insert into chats values (${id}, ${user}, '[]', 0, 'Untitled')`;
      return c.text(id, 201, { 'set-cookie': `user=${user}; HttpOnly; SameSite=Strict` });
    });
