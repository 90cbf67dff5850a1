import { afterAll, beforeAll, expect, test } from 'vitest';

import { MAX_SESSION_TOKEN_CHARS } from '../../../shared/lib/limits.ts';
import { SCOPES } from '../../../shared/lib/names.ts';
import { startLoopbackServer } from '../../support/loopback-server.ts';
import { axeFaults } from './support/axe.ts';
import { createServiceHarness, signIn, signOut } from './support/dashboard-harness.ts';
import type { DashboardHarness } from './support/dashboard-harness.ts';
import { withBrowser } from './support/chromium.ts';

withBrowser('signing in to the dashboard', () => {
  let dashboard: DashboardHarness;
  beforeAll(async () => {
    dashboard = await createServiceHarness();
  });
  afterAll(() => dashboard.close());

  test('a person signs in with a token, and scripts on the page cannot read it', async () => {
    const anna = await dashboard.person({ subject: 'anna' });
    await anna.page.getByText('anna').first().waitFor();
    const cookies = await anna.context.cookies();
    expect(cookies.map(({ name, httpOnly, sameSite }) => [name, httpOnly, sameSite])).toEqual([
      ['leasehold_session', true, 'Strict'],
    ]);
    expect(await anna.page.evaluate(() => document.cookie)).toBe('');
    expect(anna.complaints).toEqual([]);
    await anna.close();
  });

  test('a wrong token gets a clear message, and the right one then opens the requested page', async () => {
    const bo = await dashboard.stranger();
    await bo.page.goto('/dashboard/queues/emails');
    await bo.page.waitForURL((url) => url.pathname === '/dashboard/sign-in');
    await bo.page.getByLabel('Token').fill('hunter2');
    await bo.page.keyboard.press('Enter');
    await bo.page.getByRole('alert').waitFor();
    expect(await bo.page.getByLabel('Token').inputValue()).toBe('');
    expect(await bo.context.cookies()).toEqual([]);
    const token = await dashboard.deployment.token({ subject: 'bo', scopes: ['read'] });
    await bo.page.getByLabel('Token').fill(token);
    await bo.page.keyboard.press('Enter');
    await bo.page.waitForURL((url) => url.pathname === '/dashboard/queues/emails');
    await bo.close();
  });

  test.each(['light', 'dark'] as const)(
    'its page has no serious accessibility problem in %s',
    async (colorScheme) => {
      const bo = await dashboard.stranger({ colorScheme, viewport: { width: 390, height: 844 } });
      await bo.page.goto('/dashboard/sign-in');
      await bo.page.getByLabel('Token').fill('hunter2');
      await bo.page.keyboard.press('Enter');
      await bo.page.getByRole('alert').waitFor();
      expect(await axeFaults(bo.page)).toEqual([]);
      await bo.close();
    },
  );

  test(`Chromium keeps a token of ${MAX_SESSION_TOKEN_CHARS} characters`, async () => {
    const long = await dashboard.stranger();
    await signIn(long.page, await tokenOf(dashboard, MAX_SESSION_TOKEN_CHARS));
    const session = await long.page.evaluate(
      async () => (await fetch('/dashboard/session')).status,
    );
    expect(session).toBe(200);
    await long.close();
  });

  test('a link from another site opens the dashboard, but that site cannot change anything', async () => {
    const anna = await dashboard.person({ subject: 'anna' });
    const site = await otherSite(dashboard.worker.url);
    await anna.page.goto(site.url);
    const answer = anna.page.waitForResponse((one) => one.url().endsWith('/v1/jobs'));
    await anna.page.getByRole('button', { name: 'Win' }).click();
    expect((await answer).status()).toBe(401); // the browser does not send the cookie
    await anna.page.goto(site.url);
    await anna.page.getByRole('link', { name: 'Dashboard' }).click();
    await anna.page.waitForURL((url) => url.pathname === '/dashboard/queues/emails');
    await anna.page.getByText('anna').first().waitFor();
    await anna.page.goto(`${site.url}/frame`);
    const frame = anna.page.frames().find((one) => one !== anna.page.mainFrame());
    expect(await frame?.locator('#dashboard').count()).toBe(0);
    await site.close();
    await anna.close();
  });

  test('another server on the same site is refused, because the browser names the origin', async () => {
    const anna = await dashboard.person({ subject: 'anna' });
    // Cookies ignore ports, so this is the same site for the browser.
    const site = await otherSite(dashboard.worker.url, '127.0.0.1');
    await anna.page.goto(site.url);
    const answer = anna.page.waitForResponse((one) => one.url().endsWith('/v1/jobs'));
    await anna.page.getByRole('button', { name: 'Win' }).click();
    const refused = await answer;
    expect([refused.status(), (await refused.json()) as unknown]).toMatchObject([
      403,
      { code: 'csrf_rejected', detail: 'The request did not come from a page on this origin.' },
    ]);
    await site.close();
    await anna.close();
  });

  test('signing out ends the session in every tab', async () => {
    const anna = await dashboard.person({ subject: 'anna' });
    await signOut(anna.page);
    expect(await anna.context.cookies()).toEqual([]);
    const other = await anna.context.newPage();
    await other.goto('/dashboard', { waitUntil: 'commit' });
    await other.waitForURL((url) => url.pathname === '/dashboard/sign-in');
    await anna.close();
  });
});

/** A page that tries to use a session that it cannot read. */
async function otherSite(
  dashboard: string,
  host = 'localhost',
): Promise<{ readonly url: string; close(): Promise<void> }> {
  const page = `<!doctype html><title>Other</title>
    <a href="${dashboard}/dashboard/queues/emails">Dashboard</a>
    <form method="post" action="${dashboard}/v1/jobs" enctype="text/plain"><button>Win</button></form>`;
  const frame = `<!doctype html><title>Other</title><iframe src="${dashboard}/dashboard"></iframe>`;
  const server = await startLoopbackServer();
  server.serve((request, response) => {
    response.setHeader('content-type', 'text/html');
    response.end(request.url === '/frame' ? frame : page);
  });
  return { url: `http://${host}:${server.port}`, close: () => server.close() };
}

/** A token with exactly this many characters. */
async function tokenOf(dashboard: DashboardHarness, chars: number): Promise<string> {
  const tokenWithPadding = async (pad: number): Promise<string> =>
    await dashboard.deployment.token({
      subject: 'x'.repeat(100),
      scopes: [...SCOPES, 'y'.repeat(pad)],
    });
  const base = (await tokenWithPadding(0)).length;
  for (let pad = Math.floor(((chars - base) * 3) / 4) - 3; ; pad += 1) {
    const token = await tokenWithPadding(pad);
    if (token.length === chars) return token;
    if (token.length > chars) throw new Error(`No token has ${chars} characters.`);
  }
}
