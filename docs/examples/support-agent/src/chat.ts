import { neon } from '@neondatabase/serverless';
import { isStepCount, streamText, type UIMessage } from 'ai';
import { Hono } from 'hono';
import { parse } from 'hono/utils/cookie';
import type { Jobs } from 'leasehold';
import { defineChat } from 'leasehold/ai';

import { chooseModel } from './model.ts';
import { ask, tools } from './tools.ts';

type Row = { owner: string; messages: UIMessage[]; version: number };
const sql = (env: unknown) => neon((env as { DATABASE_URL: string }).DATABASE_URL);
const load = async ({ chatId, env }: { chatId: string; env: unknown }) =>
  (await sql(env)`select * from chats where id = ${chatId}`)[0] as Row | undefined;
// Your sign-in goes here. This one lets everyone in, under a random name.
const getUser = (request: Request) =>
  parse(request.headers.get('cookie') ?? '')['user'] ?? crypto.randomUUID();

export const chat = defineChat({
  type: 'support.chat',
  timeout: '10 min',
  access: async (call) => (await load(call))?.owner === getUser(call.request),
  load,
  save: ({ chatId, messages, version, env }) =>
    sql(env)`update chats set messages = ${JSON.stringify(messages)}, version = ${version}
      where id = ${chatId} and version < ${version}`,
  answer: ({ messages, ai, ctx }) =>
    streamText({
      model: ai.model(chooseModel(ctx.env)), // each call of the model or of a tool becomes a step
      tools: ai.tools(tools, { ask }),
      toolApproval: { refund: 'user-approval' },
      instructions: 'You help the customers of a tea shop. Look an order up before you refund it.',
      stopWhen: isStepCount(10),
      messages,
    }),
});

export const createRoutes = (jobs: Jobs) =>
  new Hono<{ Bindings: { DATABASE_URL: string } }>()
    .all('/chats/:id', (c) => chat.serve(jobs, c.req.param('id'), c.req.raw, c.env))
    .post('/chats', async (c) => {
      // In your app, this is a migration.
      await sql(c.env)`create table if not exists chats
        (id text primary key, owner text not null, messages json not null, version int not null)`;
      const [id, user] = [crypto.randomUUID(), getUser(c.req.raw)];
      await sql(c.env)`insert into chats values (${id}, ${user}, '[]', 0)`;
      return c.text(id, 201, { 'set-cookie': `user=${user}; HttpOnly; SameSite=Strict` });
    });
