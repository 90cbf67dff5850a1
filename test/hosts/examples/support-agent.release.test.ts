/** The support agent in a real browser. */
import { join } from 'node:path';
import type { Browser } from 'playwright-core';
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from 'vitest';

import { freePort } from '../../../infra/dev/processes.ts';
import { ROOT } from '../../../infra/dev/state-folder.ts';
import { axeFaults } from '../../dashboard/browser/support/axe.ts';
import { launchChromium, withBrowser } from '../../dashboard/browser/support/chromium.ts';
import { OWN_INSPECTOR_PORT, WITHOUT_DEV_WAKE_UPS } from '../package/support/app.ts';
import { createTestDatabase } from '../../support/database.ts';
import { installAgent } from './support/agent-app.ts';
import { readParts, send, waitUntilReady } from './support/chat-page.ts';
import { testChat } from './support/chat-suite.ts';

const LONG_MS = 300_000;
vi.setConfig({ testTimeout: LONG_MS });

withBrowser('the support agent', () => {
  let installed: Awaited<ReturnType<typeof installAgent>>;
  let browser: Browser;
  beforeAll(async () => {
    [installed, browser] = await Promise.all([installAgent(), launchChromium()]);
  }, LONG_MS);
  afterAll(async () => {
    await browser.close();
    installed.app.remove();
  });

  test('compiles in strict mode', async () => {
    const options =
      '--strict --module nodenext --target es2023 --jsx react-jsx --noEmit --skipLibCheck --allowImportingTsExtensions';
    const tsc = join(ROOT, 'node_modules/.bin/tsc');
    expect(
      await installed.app.run(tsc, [...options.split(' '), 'src/index.ts', 'src/page.tsx']),
    ).toBe('');
  });

  test('`npm run dev` needs no key: the customer agrees in the chat, and a colleague on the dashboard, who sees the logs under their steps', async () => {
    const port = String(await freePort());
    const url = `http://localhost:${port}`;
    const db = await createTestDatabase({ clock: 'running' });
    const args = ['run', 'dev', '--', '--port', port, OWN_INSPECTOR_PORT];
    const dev = installed.app.start('npm', args, {
      DATABASE_URL: db.pgUrl,
      ...WITHOUT_DEV_WAKE_UPS,
    });
    const [page, dashboard] = await Promise.all([browser.newPage(), browser.newPage()]);
    onTestFinished(async () => {
      dev.signal('SIGTERM');
      await Promise.all([dev.exit, page.close(), dashboard.close()]);
      await db.drop();
    });
    await dev.until('Ready on');
    await page.goto(url);
    await send(page, 'The kettle of order 2001 leaks.');
    await page.getByRole('button', { name: 'Yes' }).waitFor();
    await waitUntilReady(page);
    expect(await axeFaults(page)).toEqual([]);
    const chatUrl = page.url().replace('#', 'chats/');
    for (const method of ['GET', 'POST', 'DELETE'])
      expect((await fetch(chatUrl, { method })).status).toBe(403); // Another customer.

    const approved = page.waitForResponse(chatUrl);
    await page.getByRole('button', { name: 'Yes' }).click();
    const { token } = (await (await approved).json()) as { token: { jobId: string } };
    await dashboard.goto(`${url}${/\/leasehold\/sign-in\S+/.exec(dev.output())?.[0]}`);
    await dashboard.goto(`${url}/leasehold/jobs/${token.jobId}`);
    await dashboard.getByRole('button', { name: 'yes', exact: true }).click();
    await dashboard.getByRole('button', { name: 'Send the answer' }).click();
    await dashboard
      .locator('.entry', { has: dashboard.locator('.entry-name:text-matches("^refund")') })
      .locator('.logs')
      .getByText('cents=18000')
      .waitFor();
    await waitUntilReady(page);
    expect(await readParts(page)).toEqual([
      'The kettle of order 2001 leaks.',
      'I am sorry to hear that. Let me look at your order.',
      'Find order 2001 | Iron kettle',
      'You paid 180 €. Would you like your money back? A colleague must then agree, on the dashboard.',
      'Refund 180 € for order 2001 | Paid',
      'Done: 180 € are on their way to your card. You need not send anything back.',
    ]);

    await page.getByRole('link', { name: 'New chat' }).click();
    await page.getByRole('link', { name: 'Help with order 2001' }).waitFor();
    await send(page, 'I need a letter about order 1042.');
    await page.getByText('Your letter is ready.').waitFor();
    await waitUntilReady(page);
    expect(await page.locator('details').innerText()).toContain('With kind regards');
    expect(await axeFaults(page)).toEqual([]);
  });
});

testChat([
  ['workerd', 'Anthropic'],
  ['Node', 'OpenAI'],
]);
