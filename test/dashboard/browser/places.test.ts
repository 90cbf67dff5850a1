/** The dashboard where people put it: behind a proxy, over plain http, in an app that gets in its way, and with huge values. */
import { readFile } from 'node:fs/promises';
import { request } from 'node:http';
import { pipeline } from 'node:stream';
import type { Browser, Page, Route } from 'playwright-core';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';

import { declare } from '../../engine/schedules/support/declare.ts';
import { defineJob } from '../../../shared/handlers/define-job.ts';
import { SCOPES } from '../../../shared/lib/names.ts';
import { signToken } from '../../support/app.ts';
import { startLoopbackServer } from '../../support/loopback-server.ts';
import { newPerson, signOut } from './support/dashboard-harness.ts';
import { launchChromium, withBrowser } from './support/chromium.ts';
import { useMountedApp } from './support/mounted-app.ts';

const app = await useMountedApp('/leasehold', { jobs: [defineJob({ type: 'crm.sync' })] });

withBrowser('the dashboard where people put it', () => {
  let browser: Browser;
  beforeAll(async () => {
    browser = await launchChromium();
  });
  afterAll(() => browser.close());

  /** Serves the app's `/leasehold/*` as `/ops/queue/*`, and nothing else. It rewrites no response. */
  async function startProxy(host: string, headers: Record<string, string>): Promise<string> {
    const proxy = await startLoopbackServer();
    onTestFinished(() => proxy.close());
    proxy.serve((incoming, outgoing) => {
      const rest = /^\/ops\/queue(\/.*)/.exec(incoming.url ?? '')?.[1];
      if (rest === undefined) return void outgoing.writeHead(404).end();
      const options = { method: incoming.method, headers: { ...incoming.headers, ...headers } };
      const upstream = request(`${app.url}/leasehold${rest}`, options, (response) => {
        if (outgoing.destroyed) return void response.destroy();
        outgoing.writeHead(response.statusCode ?? 502, response.headers).flushHeaders();
        return void pipeline(response, outgoing, () => undefined);
      });
      pipeline(incoming, upstream, () => undefined);
    });
    return `${proxy.url('').replace('127.0.0.1', host)}/ops/queue`;
  }

  async function newPage(): Promise<Page> {
    // A browser with a window allows this after a click.
    const { page, context } = await newPerson(browser, { permissions: ['clipboard-write'] });
    onTestFinished(() => context.close());
    return page;
  }

  async function signInAt(url: string): Promise<Page> {
    const page = await newPage();
    await page.goto(url);
    await page.getByLabel('Token').fill(await signToken(SCOPES.join(' ')));
    await page.keyboard.press('Enter');
    return page;
  }

  async function add(type: string, payload: unknown = null): Promise<string> {
    const body = { queue: 'q', type, payload };
    return String((await app.leasehold.call('POST', '/v1/jobs', { body })).body['id']);
  }

  test.each([
    ['keeps the host, over plain http', 'intranet.test', {}],
    [
      'rewrites the host and names its prefix',
      '127.0.0.1',
      { host: 'app.internal', 'x-forwarded-prefix': '/ops/queue' },
    ],
  ])('it works under another path, behind a proxy that %s', async (_how, host, headers) => {
    const dashboard = await startProxy(host, headers);
    const link = `${dashboard}/jobs/${await add('mail')}`;
    const page = await signInAt(link);
    await page.getByRole('button', { name: 'Cancel' }).click();
    await page.getByRole('button', { name: 'Cancel the job' }).click();
    await page.getByText('The job was cancelled.').waitFor();
    expect(page.url()).toBe(link);
    expect((await page.context().cookies()).map(({ path }) => path)).toEqual(['/ops/queue']);

    await page.getByRole('link', { name: 'Overview' }).click();
    await page.reload();
    await page.getByText('Live', { exact: true }).waitFor();
    await page.getByRole('button', { name: '1 h', pressed: true }).waitFor();
    await add(`live.${host}`);
    await page.getByRole('link', { name: `live.${host}` }).waitFor();

    await page.getByRole('link', { name: 'New job' }).click();
    await page.getByRole('button', { name: /Copy/ }).click();
    await page.getByText('Copied.').waitFor();
    await page.getByLabel('Job type').press('Control+V');
    expect(await page.getByLabel('Job type').inputValue()).toContain(`${dashboard}/v1/jobs`);

    await signOut(page);
    await page.waitForURL((url) => url.origin + url.pathname === `${dashboard}/sign-in`);
    expect(await page.context().cookies()).toEqual([]);
  });

  test('over plain http, a proxy that hides the host is rejected with the remedy', async () => {
    const dashboard = await startProxy('intranet.test', { host: 'app.internal' });
    const page = await signInAt(`${dashboard}/`);
    await page.getByText('use https, or forward the Host header').waitFor();
    expect(await page.context().cookies()).toEqual([]);
  });

  const appPage = (route: Route) => route.fulfill({ contentType: 'text/html', body: '<p>Shop' });
  const withPolicy = async (route: Route) => {
    const response = await route.fetch();
    await route.fulfill({
      response,
      headers: { ...response.headers(), 'content-security-policy': "script-src 'none'" },
    });
  };
  test.each([
    ['the script is a page of the app', '**/dashboard.js', appPage, 'was not served as JavaScript'],
    ['a policy blocks the script', '**/jobs', withPolicy, 'Content-Security-Policy that blocks'],
    ['the app responds for the session', '**/session', appPage, 'did not come from Leasehold'],
    [
      'the session cannot be reached',
      '**/session',
      (route: Route) => route.abort(),
      'cannot be reached',
    ],
  ])('the page says why if %s', async (_why, url, respond, text) => {
    const page = await newPage();
    await page.route(url, respond);
    await page.goto(`${app.url}/leasehold/jobs`);
    await page.getByText(text).waitFor();
    expect(await page.getByRole('navigation').count()).toBe(0);
  });

  test('an old browser is told so', async () => {
    const page = await newPage();
    await page.addInitScript(() => Reflect.deleteProperty(HTMLElement.prototype, 'popover'));
    await page.goto(`${app.url}/leasehold`);
    await page.getByText('This browser is too old.').waitFor();
    expect(await page.getByRole('navigation').count()).toBe(0);
  });

  test('a huge value is folded, and its download is whole', async () => {
    const payload = { text: 'x'.repeat(100_000), list: Array.from({ length: 5000 }, (_, n) => n) };
    const page = await signInAt(`${app.url}/leasehold/jobs/${await add('huge', payload)}`);
    await page.getByRole('button', { name: 'Show all 100,000 characters' }).waitFor();
    const besideText = (await page.locator('body').innerText()).replace('x'.repeat(20_000), '');
    expect(besideText.length).toBeLessThan(8000);
    const download = page.waitForEvent('download');
    await page.getByRole('button', { name: 'Download all (124 kB)' }).click();
    expect(JSON.parse(await readFile(await (await download).path(), 'utf8'))).toEqual(payload);
  });

  test('forms offer the types of the app and warn of others, and a schedule of the code says so', async () => {
    const schedule = {
      name: 'sync',
      cron: '0 3 * * *',
      timeZone: 'UTC',
      queue: 'q',
      type: 'crm.sync',
    };
    await declare(app.leasehold.deps().sql, { schedules: [schedule], queues: {} }, { seconds: 60 });
    const page = await signInAt(`${app.url}/leasehold/schedules?edit=sync`);
    await page.getByText("This schedule comes from the app's code.").waitFor();
    for (const path of ['schedules?edit=sync', 'new-job']) {
      await page.goto(`${app.url}/leasehold/${path}`);
      await page.getByLabel('Job type').fill('crm.snyc');
      await page.getByText('No handler in this app. Did you mean "crm.sync"?').waitFor();
      expect(await page.locator('datalist[id$=type-list] option').allTextContents()).toEqual([
        'crm.sync',
      ]);
    }
  });
});
