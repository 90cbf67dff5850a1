import { expect, test } from 'vitest';

import { startChatApp } from '../output/support/chat-app.ts';

const { begin } = await startChatApp();

test('a chat of 50 turns with results of 200 KB ends, and each result is whole', async () => {
  const turn = [
    { calls: [{ name: 'read', input: { text: 'word ', times: 40_000 } }] },
    { text: 'Read.' },
  ];
  const { page, model, ran, lastPrompt } = await begin(
    Array.from({ length: 50 }, () => turn).flat(),
  );
  for (let at = 0; at < 50; at += 1) {
    // Together, the prompts would take 500 MB.
    model.requests.length = 0;
    await page.sendMessage({ text: `Read page ${at}.` });
    expect([page.error, page.texts.at(-1), String(page.calls[0]?.output).length]).toEqual([
      undefined,
      'Read.',
      200_000,
    ]);
  }
  expect(ran).toHaveLength(50);
  expect(lastPrompt().length).toBeGreaterThan(50 * 200_000);
  expect(await page.loadMessages()).toEqual(page.messages);
}, 400_000);
