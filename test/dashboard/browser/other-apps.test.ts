import { expect, onTestFinished, test, vi } from 'vitest';

import { leasehold } from '../../../functions/package/node.ts';
import { useDatabase } from '../../support/fixture.ts';
import { serveFetch } from '../../support/loopback-server.ts';
import { launchChromium, withBrowser } from './support/chromium.ts';
import { newPerson } from './support/dashboard-harness.ts';

const db = await useDatabase();

withBrowser('the dashboards of several apps', () => {
  test('name their app, and link to those that the person may see, also behind a proxy', async () => {
    vi.stubGlobal(Symbol.for('leasehold.v1.apps'), undefined);
    vi.stubEnv('NODE_ENV', 'production');
    const open = (name: string) =>
      leasehold({
        name,
        path: `/leasehold/${name}`,
        jobs: [],
        database: db.pool,
        access: () => (name === 'payroll' ? undefined : { name: 'ada', scopes: ['read'] }),
      });
    const [eu, us] = [open('eu'), open('us'), open('payroll')];
    const server = await serveFetch((request) => {
      const url = request.url.replace('/ops/', '/leasehold/');
      return (url.includes('/leasehold/us') ? us : eu).fetch(new Request(url, request));
    });
    onTestFinished(() => server.close());
    const browser = await launchChromium();
    onTestFinished(() => browser.close());

    const { page } = await newPerson(browser, { baseURL: server.url('') });
    await page.goto('/ops/eu/jobs');
    await page.getByTitle('Switch to another app').getByText('eu').click();
    const links = page.getByRole('navigation', { name: 'Other apps' }).getByRole('link');
    expect(await links.allTextContents()).toEqual(['us']);
    await links.click();
    await page.waitForURL(server.url('/ops/us'));
    await expect.poll(() => page.title()).toBe('Overview · us · Leasehold');
  });
});
