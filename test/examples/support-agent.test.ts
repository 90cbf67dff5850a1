/** The support agent in a real browser. */
import { join } from 'node:path';
import type { Browser, Page } from 'playwright-core';
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from 'vitest';

import { createClient } from '../../functions/package/client.ts';
import { freePort } from '../../infra/dev/processes.ts';
import { ROOT } from '../../infra/dev/state-folder.ts';
import { signJwt } from '../../shared/lib/jwt.ts';
import { AUTH_SECRET } from '../acceptance/support/host.ts';
import { axeFaults } from '../browser/support/axe.ts';
import { launchChromium, withBrowser } from '../browser/support/chromium.ts';
import { startModelServer } from '../output/support/anthropic.ts';
import { OWN_INSPECTOR_PORT } from '../package/support/app.ts';
import { createTestDatabase } from '../support/database.ts';
import { AGENT_HOSTS, installAgent } from './support/agent-app.ts';

const LONG_MS = 300_000;
const PATIENCE = { timeout: 60_000 };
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
  const read = async (page: Page, selector: string) =>
    (await page.locator(selector).allTextContents()).join('');
  const expectText = (page: Page, text: string) =>
    expect.poll(() => read(page, '#answer'), PATIENCE).toBe(text);
  const expectStatus = (page: Page, text: string) =>
    expect.poll(() => read(page, '[role=status]'), PATIENCE).toContain(text);

  test('compiles in strict mode', async () => {
    const options =
      '--strict --module nodenext --target es2023 --jsx react-jsx --noEmit --skipLibCheck --allowImportingTsExtensions';
    const tsc = join(ROOT, 'node_modules/.bin/tsc');
    expect(
      await installed.app.run(tsc, [...options.split(' '), 'src/index.ts', 'src/page.tsx']),
    ).toBe('');
  });

  test.for(AGENT_HOSTS)(
    'V.3 V.4 on %s, a kill in mid-answer and two reloads change nothing, and no finished call is repeated',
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
      await expectStatus(page, 'Waiting for a colleague');
      await page.reload();
      await expectText(page, before);
      await expectStatus(page, 'Waiting for a colleague');

      const token = await signJwt(
        { sub: 'ada', scope: 'human', exp: Date.now() / 1000 + 600 },
        AUTH_SECRET,
      );
      const { api } = createClient({ url: `${deployed.url}/leasehold`, token });
      for (const { id, fencing_token } of (await api.claimFromQueues({ as_person: true })).jobs)
        await api.completeLease({ id, fencing_token, result: 'yes' });
      await expectText(page, `${before}\n\nThese words are `);

      await deployed.kill();
      // This page has seen the words of the killed function, and must take them back.
      await expectText(page, `${before}\n\nYour money `);
      await page.reload();
      await expectText(page, `${before}\n\nYour money `);
      rest.resolve();
      await expectStatus(page, 'Answered.');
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

  test('V.6 `npm run dev` needs no key: a colleague agrees on the board, and sees the logs under their steps', async () => {
    const port = String(await freePort());
    const url = `http://localhost:${port}`;
    const db = await createTestDatabase({ clock: 'running' });
    const args = ['run', 'dev', '--', '--port', port, OWN_INSPECTOR_PORT];
    const dev = installed.app.start('npm', args, { DATABASE_URL: db.pgUrl });
    const [page, board] = await Promise.all([browser.newPage(), browser.newPage()]);
    onTestFinished(async () => {
      dev.signal('SIGTERM');
      await Promise.all([dev.exit, page.close(), board.close()]);
      await db.drop();
    });
    await dev.until('Ready on');
    await page.goto(url);
    await page.getByRole('button', { name: 'Ask' }).click();
    await expectStatus(page, 'Waiting for a colleague');
    expect(await axeFaults(page)).toEqual([]);

    const id = new URL(page.url()).hash.slice(1);
    expect((await fetch(`${url}/api/questions/${id}`)).status).toBe(404); // Another customer gets no token.
    await board.goto(/the board: (\S+)/.exec(dev.output())?.[1] ?? '');
    await board.goto(`${url}/leasehold/jobs/${id}`);
    const logsOf = (step: string) =>
      board
        .locator('.entry', { has: board.locator(`.entry-name:text-matches("^${step}")`) })
        .locator('.logs');
    await logsOf('findOrder').getByText('Found the order').waitFor();
    await board.getByRole('button', { name: 'yes', exact: true }).click();
    await board.getByRole('button', { name: 'Send the answer' }).click();
    await logsOf('refund').getByText('cents=3400').waitFor();
    await expectStatus(page, 'Answered.');
    expect(await read(page, '#answer')).toMatch(/^I am sorry.*refund it\.\n\nDone: .* back\.$/s);
  });
});
