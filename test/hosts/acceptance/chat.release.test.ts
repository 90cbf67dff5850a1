/** A chat from the packed package, on the emulators for Vercel and Lambda. The browser's tests run one on workerd and on Node. */
import { describe, expect, onTestFinished, test } from 'vitest';
import { startModelServer, type Reply } from '../../engine/output/support/anthropic.ts';
import { openPage } from '../../engine/output/support/page.ts';
import { POLLING, useHost } from '../support/deploy.ts';
import type { Host, OtherApp } from '../support/host.ts';
import { lambdaHost } from '../support/lambda/host.ts';
import { vercelHost } from '../support/vercel/host.ts';

const CHAT: OtherApp = {
  packages: ['ai@7.1.5', '@ai-sdk/anthropic@4.0.119', 'zod@4.6.7', 'pg'],
  code: `
import { createAnthropic } from '@ai-sdk/anthropic';
import { isStepCount, streamText, tool } from 'ai';
import { defineChat } from 'leasehold/ai';
import pg from 'pg';
import { z } from 'zod';

export function createShop(env) {
  const pool = new pg.Pool({ connectionString: env.DATABASE_URL });
  const pay = tool({ inputSchema: z.object({}), execute: () => pool.query('insert into payments values (1)').then(() => 'paid') });
  const chat = defineChat({
    type: 'chat',
    access: ({ request }) => request.headers.get('x-user') === 'ada',
    load: async ({ chatId }) => (await pool.query('select * from chats where id = $1', [chatId])).rows[0],
    save: ({ chatId, messages, version }) => pool.query(
      'insert into chats values ($1, $2, $3) on conflict (id) do update set messages = $2, version = $3 where chats.version < $3',
      [chatId, JSON.stringify(messages), version]),
    answer: ({ messages, ai }) => streamText({
      model: ai.model(createAnthropic({ apiKey: 'test', baseURL: env.MODEL_URL })('claude-sonnet-4-5')),
      tools: ai.tools({ pay }), toolApproval: { pay: 'user-approval' }, stopWhen: isStepCount(9), messages,
    }),
  });
  return { options: { jobs: [chat.job] }, handle: (request, jobs) => chat.serve(jobs, 'one', request) };
}`,
};

const STALLED: Reply = {
  text: 'Wait for ever',
  beforeWord: (at) => (at === 1 ? new Promise(() => undefined) : undefined),
};
const HOSTS: Host[] = [lambdaHost({}, CHAT), vercelHost('queues', CHAT), vercelHost('cron', CHAT)];

// All hosts are installed first, so both forms of Vercel share a build.
describe.for(HOSTS.map((host) => ({ ...host, deploy: useHost(host) })))(
  'on $name',
  ({ deploy, promises }) => {
    test('a chat streams, takes an approval, survives a kill and a reload, and stops', async () => {
      const replies = [
        { calls: [{ name: 'pay', input: {} }] },
        STALLED,
        { text: 'Paid.' },
        STALLED,
        STALLED,
        { text: 'Bye.' },
      ];
      const model = await startModelServer(() => replies.shift() ?? { status: 400 });
      onTestFinished(() => model.close());
      const { host, select } = await deploy({ variables: { MODEL_URL: model.url } });
      await select(
        'create table chats (id text primary key, messages json not null, version int not null)',
      );
      await select('create table payments (cents int)');
      await expect(openPage(`${host.url}/chat`)).rejects.toMatchObject({ status: 403 });
      const open = () => openPage(`${host.url}/chat`, { headers: { 'x-user': 'ada' } });
      const page = await open();
      const untilStalled = () => expect.poll(() => page.texts.at(-1), POLLING).toBe('Wait ');

      await page.sendMessage({ text: 'Pay.' });
      const approved = page.approve();
      await untilStalled();
      await host.kill();
      const reloaded = await open();
      const resumed = reloaded.resumeStream();
      const readText = async () => {
        const due = await select('select 1 from leasehold.job_state where run_at < now()');
        if (promises.timer === 'coarse' && due.length > 0) await host.fireTimer();
        return page.texts.at(-1);
      };
      await expect.poll(readText, { ...POLLING, interval: 250 }).toBe('Paid.');
      await Promise.all([approved, resumed]);
      expect(reloaded.messages).toEqual(page.messages);

      // No timer helps a stop, also if the turn's function is gone.
      for (const isKilled of [false, true]) {
        const answered = page.sendMessage({ text: 'More.' });
        await expect.poll(() => replies, POLLING).toHaveLength(isKilled ? 1 : 2);
        await untilStalled();
        if (isKilled) await host.kill();
        await Promise.all([page.stopTurn(), answered]);
      }
      await page.sendMessage({ text: 'Thanks.' });
      expect(page.texts).toEqual([
        'Pay.',
        'Paid.',
        'More.',
        'Wait ',
        'More.',
        'Wait ',
        'Thanks.',
        'Bye.',
      ]);
      expect(await page.loadMessages()).toEqual(page.messages);
      expect(await select('select cents from payments')).toEqual([1]);
    }, 120_000);
  },
);
