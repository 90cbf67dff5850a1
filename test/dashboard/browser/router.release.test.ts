/** The dashboard on two databases, of which the live feed covers one. */
import type { Browser, Page } from 'playwright-core';
import { afterAll, beforeAll, expect, test } from 'vitest';

import { SCOPES } from '../../../shared/lib/names.ts';
import type { Cluster } from '../../hosts/router/support/cluster.ts';
import { routerOf, startWithTwoQueues } from '../../hosts/router/support/two-queues.ts';
import { withRouter } from '../../hosts/router/support/with-router.ts';
import { signToken } from '../../support/app-harness.ts';
import { axeFaults } from './support/axe.ts';
import { newPerson } from './support/dashboard-harness.ts';
import { launchChromium, withBrowser } from './support/chromium.ts';
import { confirm, press } from './support/job-pages.ts';
import { createMountedApp } from './support/mounted-app.ts';
import type { MountedApp } from './support/mounted-app.ts';

withBrowser('the dashboard', () => {
  withRouter('through a shard router', () => {
    let cluster: Cluster;
    let app: MountedApp;
    let browser: Browser;
    let page: Page;
    beforeAll(async () => {
      cluster = await startWithTwoQueues();
      app = await createMountedApp('/leasehold', routerOf(cluster));
      browser = await launchChromium();
      ({ page } = await newPerson(browser, { baseURL: app.url }));
      await add('in-home', 'mail.send');
      await page.goto('/leasehold/jobs?state=queued');
      await page.getByLabel('Token').fill(await signToken(SCOPES.join(' ')));
      await page.keyboard.press('Enter');
    }, 120_000);
    afterAll(async () => {
      await browser.close();
      await app.close();
    });

    const add = (queue: string, type: string) =>
      app.leasehold.call('POST', '/v1/jobs', { body: { queue, type, payload: {} } });
    const link = (name: string) => page.getByRole('link', { name }).first();

    test('it says what is live, and loads the other database on request', async () => {
      await page.getByText('Partly live').waitFor();
      await page.getByText('cover only the database “home”').waitFor();
      await link('mail.send').waitFor();
      await add('in-second', 'order.pack');
      expect(await page.getByText('No new jobs').count()).toBe(0);
      await press(page, 'Refresh all databases');
      await link('order.pack').waitFor();
    });

    test('a person sees the result of their action in the other database', async () => {
      await link('order.pack').click();
      await page.getByRole('button', { name: 'Cancel' }).click();
      await confirm(page, 'Cancel the job');
      await page.getByRole('main').getByText('Cancelled').first().waitFor();
      await page.goBack();
      await link('mail.send').waitFor();
      await expect.poll(() => link('order.pack').count(), { timeout: 10_000 }).toBe(0);
    });

    test('it names a stopped database, and shows the queues of the other', async () => {
      await cluster.home.stop();
      await link('Overview').click();
      await page.getByText('Down and left out: home.').waitFor();
      await link('in-second').waitFor();
      expect(await axeFaults(page)).toEqual([]);
    });
  });
});
