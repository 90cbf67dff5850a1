/** An agent without a chat, and `useJob`, in a real browser. */
import type { Browser, Page } from 'playwright-core';
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from 'vitest';

import { launchChromium, withBrowser } from '../../dashboard/browser/support/chromium.ts';
import { startModelServer } from '../../engine/output/support/anthropic.ts';
import { createTestDatabase } from '../../support/database.ts';
import { AGENT_HOSTS, connect, installAgent, killAndSkipLease } from './support/agent-app.ts';
import { PLAIN_AGENT } from './support/plain-agent.ts';

const LONG_MS = 300_000;
const POLLING = { timeout: 60_000 };
vi.setConfig({ testTimeout: LONG_MS });

withBrowser('a plain agent', () => {
  let installed: Awaited<ReturnType<typeof installAgent>>;
  let browser: Browser;
  beforeAll(async () => {
    [installed, browser] = await Promise.all([installAgent(PLAIN_AGENT), launchChromium()]);
  }, LONG_MS);
  afterAll(async () => {
    await browser.close();
    installed.app.remove();
  });
  const read = async (page: Page, selector: string) =>
    (await page.locator(selector).allTextContents()).join('');
  const expectText = (page: Page, text: string) =>
    expect.poll(() => read(page, '#answer'), POLLING).toBe(text);
  const expectStatus = (page: Page, text: string) =>
    expect.poll(() => read(page, '[role=status]'), POLLING).toContain(text);

  test.for(AGENT_HOSTS)(
    'on %s, a kill in mid-answer and two reloads change nothing, and no finished call is repeated',
    async (host) => {
      const order = { order: '7' };
      const before = 'Let me look.\n\nI will ask a colleague.';
      const rest = Promise.withResolvers<void>();
      const model = await startModelServer((turn) => {
        if (turn === 1)
          return { text: 'Let me look.', calls: [{ name: 'findOrder', input: order }] };
        if (turn === 2)
          return {
            text: 'I will ask a colleague.',
            calls: [{ name: 'refund', input: { ...order, cents: 3400 } }],
          };
        // Like a real model, it words its answer in another way the second time.
        if (model.requests.length > 3)
          return {
            text: 'Your money is on its way.',
            beforeWord: (at) => (at === 2 ? rest.promise : undefined),
          };
        return {
          text: 'These words are never finished.',
          beforeWord: (at) => (at === 3 ? new Promise(() => undefined) : undefined),
        };
      });
      const db = await createTestDatabase({ clock: 'running' });
      const deployed = await installed.start(host, { databaseUrl: db.pgUrl, modelUrl: model.url });
      onTestFinished(async () => {
        await deployed.stop();
        model.close();
        await db.drop();
      });
      const page = await installed.openPage(browser, deployed.url);
      onTestFinished(() => page.close());

      await page.getByRole('button', { name: 'Ask' }).click();
      await expectStatus(page, 'question');
      await page.reload();
      await expectText(page, before);
      await expectStatus(page, 'question');

      const api = await connect(deployed, 'human');
      for (const { id, fencing_token } of (await api.claimFromQueues({ as_person: true })).jobs)
        await api.completeLease({ id, fencing_token, result: 'yes' });
      await expectText(page, `${before}\n\nThese words are `);

      await killAndSkipLease(deployed, db.pool);
      // This page has seen the words of the killed function, and must take them back.
      await expectText(page, `${before}\n\nYour money `);
      await page.reload();
      await expectText(page, `${before}\n\nYour money `);
      rest.resolve();
      await expectStatus(page, 'succeeded');
      expect(await read(page, '#answer')).toBe(`${before}\n\nYour money is on its way.`);

      expect(model.turns()).toEqual([1, 2, 3, 3]);
      expect(deployed.output().match(/Found the order|Refunded/g)).toEqual([
        'Found the order',
        'Refunded',
      ]);
      expect(deployed.output()).not.toContain('teapot');
      expect(await deployed.violations()).toEqual([]);
    },
  );
});
