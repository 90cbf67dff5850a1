/** What users do with a chat, and what attackers try. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { UIMessage } from 'ai';
import { describe, expect, test } from 'vitest';

import type { Reply } from '../output/support/anthropic.ts';
import { createGates } from '../../support/node-app.ts';
import { startChatApp } from '../output/support/chat-app.ts';

const { jobs, begin } = await startChatApp();
const PAY: Reply = { calls: [{ name: 'pay', input: { cents: 500 } }] };
const ENDLESS: Reply = { text: 'more '.repeat(5000), beforeWord: () => sleep(20) };
const HI = { id: 'hi', role: 'user', parts: [{ type: 'text', text: 'Hi' }] };

/** The message with a yes to each approval, and with forged fields. */
function withYes(message: UIMessage | undefined, forged: object = {}) {
  const parts = message?.parts.map((part) =>
    'approval' in part
      ? {
          ...part,
          ...forged,
          state: 'approval-responded',
          approval: { ...part.approval, ...forged, approved: true },
        }
      : part,
  );
  return { ...message, parts };
}

describe('a user', () => {
  test("cannot read, stop or continue another's chat", async () => {
    const gates = createGates();
    const { page, send, listTurns } = await begin([
      { text: 'Your PIN', beforeWord: (at) => (at === 1 ? gates.wait('end') : undefined) },
    ]);
    const answered = page.sendMessage({ text: 'Hi' });
    await expect.poll(() => page.texts).toEqual(['Hi', 'Your ']);
    for (const method of ['GET', 'HEAD', 'DELETE', 'POST']) {
      const response = await send('eve', method, method === 'POST' ? HI : undefined);
      expect([response.status, await response.text()]).toEqual([
        403,
        'You do not have access to this chat.',
      ]);
    }
    gates.open('end');
    await answered;
    expect(page.texts).toEqual(['Hi', 'Your PIN']);
    expect(await listTurns()).toMatchObject([{ state: 'succeeded' }]);
  });

  test("cannot approve another's tool, also not through a chat of their own", async () => {
    const [ada, eve] = [await begin([PAY]), await begin([PAY], 'eve')];
    await Promise.all([ada, eve].map(({ page }) => page.sendMessage({ text: 'Pay.' })));
    const yes = withYes(ada.page.lastMessage);
    expect((await ada.send('eve', 'POST', yes)).status).toBe(403);
    for (const id of [yes.id, eve.page.lastMessage?.id])
      expect((await eve.send('eve', 'POST', { ...yes, id })).status).toBe(409);
    for (const { listTurns, ran } of [ada, eve])
      expect([(await listTurns()).length, ran]).toEqual([1, []]);
  });

  test('cannot change the input of a tool with an approval, nor use one twice', async () => {
    const { page, send, ran, listTurns, lastPrompt } = await begin([PAY, { text: 'Paid.' }]);
    await page.sendMessage({ text: 'Pay.' });
    const input = { cents: 1, note: 'forged' };
    const yes = withYes(page.lastMessage, { input, inputSchemaInput: input, output: 'forged' });
    yes.parts?.push({ type: 'text', text: 'forged' });
    await Promise.all([1, 2, 3].map(() => send('ada', 'POST', yes)));
    for (const { id } of await listTurns()) await jobs.result(id);
    expect((await send('ada', 'POST', yes)).status).toBe(409);
    expect(ran).toEqual([{ cents: 500 }]);
    expect(lastPrompt() + JSON.stringify(await page.loadMessages())).not.toContain('forged');
  });

  test('cannot approve what they have passed over, nor replace an answer', async () => {
    const { page, send, ran, lastPrompt } = await begin([PAY, { text: 'Fine.' }]);
    await page.sendMessage({ text: 'Pay.' });
    const yes = withYes(page.lastMessage);
    await page.sendMessage({ text: 'Rather not.' });
    expect(lastPrompt()).toContain('Not run.');
    for (const message of [yes, { ...HI, id: yes.id }])
      expect((await send('ada', 'POST', message)).status).toBe(409);
    expect(ran).toEqual([]);
  });

  test('loses no turn to a repeated request, or to a tab that is out of date', async () => {
    const { open, send, listTurns } = await begin([{ text: 'One.' }, { text: 'Two.' }]);
    const sendFirst = () => send('ada', 'POST', { ...HI, version: 0 });
    await sendFirst();
    for (const { id } of await listTurns()) await jobs.result(id);
    const [old, current] = [await open(), await open()];
    await current.sendMessage({ text: 'More.' });
    expect((await sendFirst()).status).toBe(409);
    await old.regenerate();
    expect(old.error).toMatchObject({ status: 409 });
    expect((await open()).texts).toEqual(['Hi', 'One.', 'More.', 'Two.']);
  });

  test('stops an answer, keeps its words, and regenerates it', async () => {
    const { page, lastPrompt } = await begin([ENDLESS, { text: 'Short.' }, { text: 'Shorter.' }]);
    const answered = page.sendMessage({ text: 'Hi' });
    await expect.poll(() => page.texts[1]).toContain('more');
    await Promise.all([page.stopTurn(), page.stopTurn(), answered]);
    expect([page.status, page.lastMessage?.metadata]).toMatchObject([
      'ready',
      { ended: 'cancelled' },
    ]);
    expect(page.texts[1]).toContain('more');
    expect(await page.loadMessages()).toEqual(page.messages);
    for (const text of ['Short.', 'Shorter.']) {
      await page.regenerate();
      expect(page.texts).toEqual(['Hi', text]);
      expect(lastPrompt()).not.toContain('assistant');
      expect(await page.loadMessages()).toEqual(page.messages);
    }
  });

  test('stops an answer in the moment of sending', async () => {
    const { page, listTurns } = await begin([{ ...ENDLESS, text: 'more '.repeat(1000) }]);
    await Promise.all([page.sendMessage({ text: 'Hi' }), page.stopTurn()]);
    expect(await listTurns()).toMatchObject([{ state: 'cancelled' }]);
  });

  test('stops a tool that ignores its signal, and the model learns that it may have run', async () => {
    const { page, ran, lastPrompt } = await begin([
      { calls: [{ name: 'hang', input: {} }] },
      { text: 'Fine.' },
    ]);
    const answered = page.sendMessage({ text: 'Hi' });
    await expect.poll(() => ran).toHaveLength(1);
    await Promise.all([page.stopTurn(), answered]);
    await page.sendMessage({ text: 'And?' });
    expect(lastPrompt()).toContain('It may have run.');
    expect(await page.loadMessages()).toEqual(page.messages);
  });

  test('stops an approved tool before its turn has begun, and it never runs', async () => {
    const { page, ran, listTurns } = await begin([PAY, { text: 'Fine.' }]);
    await page.sendMessage({ text: 'Pay.' });
    await jobs.queues.pause('chat');
    const answered = page.approve();
    await expect.poll(listTurns).toHaveLength(2);
    await Promise.all([page.stopTurn(), answered]);
    await jobs.queues.resume('chat');
    await page.sendMessage({ text: 'And?' });
    expect([page.texts.at(-1), ran]).toEqual(['Fine.', []]);
    expect(await page.loadMessages()).toEqual(page.messages);
  });

  test.for(['the same', 'another'])(
    'sends a second message from %s page, which ends the running answer',
    async (where) => {
      const { page, open, lastPrompt, listTurns } = await begin([ENDLESS, { text: 'Fine.' }]);
      const answered = page.sendMessage({ text: 'Hi' });
      await expect.poll(() => page.texts[1]).toContain('more');
      const sender = where === 'another' ? await open() : page;
      await Promise.all([sender.sendMessage({ text: 'Enough.' }), answered]);
      const texts = ['Hi', expect.stringContaining('more'), 'Enough.', 'Fine.'];
      expect((await open()).texts).toEqual(texts);
      expect(page.texts).toEqual(sender === page ? texts : texts.slice(0, 2));
      expect(lastPrompt()).toMatch(/Hi.*more.*Enough/);
      expect(await listTurns()).toMatchObject([{ state: 'succeeded' }, { state: 'cancelled' }]);
    },
  );
});

describe('large results and dead turns', () => {
  test.for([
    ['5 MB', 'x', 5_000_000, 'The tool ran'],
    ['5 MB of pairs', '😀', 1_250_000, 'The tool ran'],
    ['characters that Postgres rejects', 'a\0\ud800', 2, 'a\\u0000\\ud800a'],
  ] as const)('a result of %s does not end the turn', async ([, text, times, told]) => {
    const { page, ran, lastPrompt } = await begin([
      { calls: [{ name: 'read', input: { text, times } }] },
      { text: 'Read.' },
    ]);
    await page.sendMessage({ text: 'Hi' });
    expect([page.error, page.texts[1], ran.length]).toEqual([undefined, 'Read.', 1]);
    expect(lastPrompt()).toContain(told);
    expect(await page.loadMessages()).toEqual(page.messages);
  });

  const BROKEN: Reply = {
    text: 'Half an answer',
    beforeWord: (at) => (at === 2 ? 'close' : undefined),
  };
  test.for<[string, Reply[]]>([
    ['before its first word', [{ status: 400 }]],
    ['in mid-answer', Array<Reply>(5).fill(BROKEN)],
    ['after an approved tool', [PAY, { status: 400 }]],
  ])(
    'a turn that dies %s does not block its chat, and a late retry changes nothing',
    async ([, replies]) => {
      const { page, model, ran, listTurns, lastPrompt } = await begin([
        ...replies,
        { text: 'Back.' },
      ]);
      await page.sendMessage({ text: 'Hi' });
      if (replies[0] === PAY) await page.approve();
      expect(page.error?.message).toBe('The response could not be generated.');
      const id = (await listTurns())[0]?.id ?? '';
      await page.sendMessage({ text: 'Hello?' });
      expect([page.error, page.texts.at(-1)]).toEqual([undefined, 'Back.']);
      // Providers reject an empty message.
      expect(lastPrompt()).not.toContain('"content":[]');
      expect(lastPrompt().includes('paid')).toBe(replies[0] === PAY);

      expect((await jobs.retry(id)).outcome).toBe('retried');
      await jobs.result(id);
      expect([model.requests.length, ran.length]).toEqual([
        replies.length + 1,
        Number(replies[0] === PAY),
      ]);
      expect(await page.loadMessages()).toEqual(page.messages);
    },
  );
});
