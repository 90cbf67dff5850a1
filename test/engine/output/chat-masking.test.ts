/** What the route of a chat lets out: no signal URL, and no flood of reads. */
import { expect, test } from 'vitest';

import { createSignalUrl } from '../../../shared/output/tokens.ts';
import { createTestApp } from '../../support/app.ts';
import { startChatApp } from './support/chat-app.ts';

const chats = await startChatApp();
const deps = createTestApp(chats.db).deps();
const link = await createSignalUrl(
  { ...deps, config: { ...deps.config, url: chats.url } },
  { job: deps.ids.uuidv7(), step: 'reply', signal: 'yes' },
);
const secret = /[\da-f]{32}(?=\.)/.exec(link)?.[0] ?? '';
const masked = link.replace(secret, '*'.repeat(32));
const isMasked = (text: string) =>
  /lh_signal_\w{8}\*/.test(text) && !text.includes(secret.slice(0, 10));

test('a chat masks it for its page and for jobs.watch, and keeps it whole for the model', async () => {
  const calls = [{ name: 'read', input: { text: link, times: 1 } }];
  const chat = await chats.begin([{ calls }, { text: link, splitAt: /(?=\d)/ }, { text: 'Bye' }]);
  await chat.page.sendMessage({ text: 'Hello' });
  expect(JSON.stringify(chat.page.messages)).toSatisfy(isMasked);
  expect(chat.page.messages.at(-1)?.parts.at(-1)).toMatchObject({ text: masked });
  expect(await (await chat.send('ada', 'GET')).text()).toSatisfy(isMasked);
  for await (const seen of chats.jobs.watch((await chat.listTurns())[0]?.id ?? ''))
    expect(JSON.stringify(seen)).toSatisfy(isMasked);
  await chat.page.sendMessage({ text: 'Thanks' });
  expect(chat.lastPrompt()).toContain(link);
  expect(chat.lastPrompt()).not.toContain(masked);
});

test('a chat serves five requests at a time, and other chats meanwhile', async () => {
  const [flooded, other] = [await chats.begin([]), await chats.begin([])];
  const flood = Promise.all(Array.from({ length: 60 }, () => flooded.send('ada', 'GET')));
  expect((await other.send('ada', 'GET')).status).toBe(200);
  expect((await flood).filter(({ status }) => status !== 429)).toHaveLength(5);
  expect((await flooded.send('ada', 'GET')).status).toBe(200);
});
