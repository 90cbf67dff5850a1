/** The progress of a fan-out on its job's page. */
import { expect, onTestFinished, test } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import { signToken } from '../../support/app.ts';
import { launchChromium, withBrowser } from './support/chromium.ts';
import { newPerson } from './support/dashboard-harness.ts';
import { useMountedApp } from './support/mounted-app.ts';

const scanPage = defineJob({ type: 'page', run: () => undefined });
const scan = defineJob({
  type: 'scan',
  run: async (_, ctx) => {
    await ctx.spawn('pages', [scanPage.job(), scanPage.job(), scanPage.job()]);
    await ctx.join('pages');
  },
});
const app = await useMountedApp('/leasehold', { jobs: [scan, scanPage] });

withBrowser('a fan-out', () => {
  test('its page counts the children as they end', async () => {
    const work = (queue: string) => app.leasehold.call('POST', '/v1/work', { body: { queue } });
    const body = { queue: 'scan', type: 'scan', payload: null };
    const added = await app.leasehold.call('POST', '/v1/jobs', { body });
    await work('scan');
    const browser = await launchChromium();
    onTestFinished(() => browser.close());
    const { page } = await newPerson(browser, { baseURL: app.url });
    await page.goto(`/leasehold/jobs/${String(added.body['id'])}`);
    await page.getByLabel('Token').fill(await signToken('read'));
    await page.keyboard.press('Enter');
    await page.getByText('0 of 3 children succeeded').waitFor();
    await work('page');
    await page.getByText('1 of 3 children succeeded').waitFor();
    expect(await page.getByLabel('Ended children').getAttribute('value')).toBe('1');
  });
});
