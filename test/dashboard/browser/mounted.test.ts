/** The dashboard in an app that serves Leasehold under a path of its own. */
import type { Browser } from 'playwright-core';
import { afterAll, beforeAll, expect, test } from 'vitest';

import { SCOPES } from '../../../shared/lib/names.ts';
import { signToken } from '../../support/app.ts';
import { newPerson, signOut } from './support/dashboard-harness.ts';
import { launchChromium, withBrowser } from './support/chromium.ts';
import { useMountedApp } from './support/mounted-app.ts';

const app = await useMountedApp('/leasehold');

withBrowser('the dashboard under /leasehold', () => {
  let browser: Browser;
  beforeAll(async () => {
    browser = await launchChromium();
  });
  afterAll(() => browser.close());

  test('on plain http, the form warns, the dashboard works, and direction marks show as codes', async () => {
    const baseURL = app.url.replace('127.0.0.1', 'intranet.test');
    const body = {
      queue: 'pay',
      type: 'pay \u202e0001',
      payload: { 'to\u2067': 'pay \u202e0002' },
    };
    await app.leasehold.call('POST', '/v1/jobs', { body });
    const { page, context } = await newPerson(browser, { baseURL });
    await page.goto('/leasehold/jobs?queue=pay');
    await page.getByText('This page was not loaded over HTTPS').waitFor();
    expect(await page.evaluate(() => isSecureContext)).toBe(false);
    await page.getByLabel('Token').fill(await signToken('read'));
    await page.keyboard.press('Enter');
    await page.getByRole('link', { name: String.raw`pay \u202e0001` }).click();
    await page.getByText(String.raw`pay \u202e0002`).waitFor();
    expect(await page.locator('body').textContent()).not.toMatch(/[\u202e\u2067]/);
    await context.close();
  });

  test('a person signs in, sees a new job, cancels it and signs out', async () => {
    const { page, context, complaints } = await newPerson(browser, { baseURL: app.url });
    await page.goto('/leasehold/jobs?queue=emails');
    await page.waitForURL((url) => url.pathname === '/leasehold/sign-in');
    await page.getByLabel('Token').fill(await signToken(SCOPES.join(' '), { subject: 'anna' }));
    // The browser reports the first try, which had no session.
    const expected = complaints.length;
    await page.keyboard.press('Enter');
    await page.waitForURL(`${app.url}/leasehold/jobs?queue=emails`);
    const cookies = await context.cookies();
    expect(cookies.map(({ name, path }) => [name, path])).toEqual([
      ['leasehold_session', '/leasehold'],
    ]);

    await page.getByText('Live', { exact: true }).waitFor();
    const body = { queue: 'emails', type: 'email.welcome', payload: {} };
    const { id } = (await app.leasehold.call('POST', '/v1/jobs', { body })).body;
    await page.getByRole('link', { name: 'email.welcome' }).click();
    await page.waitForURL(`${app.url}/leasehold/jobs/${String(id)}`);
    await page.getByRole('button', { name: 'Cancel' }).click();
    await page.getByRole('button', { name: 'Cancel the job' }).click();
    await page.getByText('The job was cancelled.').waitFor();
    await page.reload();
    await page.getByText('Cancelled').first().waitFor();

    await page.getByRole('link', { name: 'Overview' }).click();
    await page.waitForURL(`${app.url}/leasehold`);
    await page.goBack();
    await page.waitForURL(`${app.url}/leasehold/jobs/${String(id)}`);
    expect(complaints.slice(expected)).toEqual([]);
    await signOut(page);
    await page.waitForURL((url) => url.pathname === '/leasehold/sign-in');
    expect(await context.cookies()).toEqual([]);
    await context.close();
  });

  test('the app keeps its other addresses', async () => {
    const { page, context } = await newPerson(browser, { baseURL: app.url });
    await page.goto('/dashboard');
    expect(await page.locator('body').innerText()).toBe('The app answers');
    await context.close();
  });
});
