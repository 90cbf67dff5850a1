/** The overview makes a queue look neither worse nor better than it is. */
import { expect, onTestFinished, test } from 'vitest';

import { signToken } from '../../support/app.ts';
import { advanceClock, shareClock } from '../../support/clock.ts';
import { failAs } from '../../support/sql/job-states.ts';
import { addJob, claimJob } from '../../support/sql/lease-core.ts';
import { launchChromium, withBrowser } from './support/chromium.ts';
import { newPerson, signIn } from './support/dashboard-harness.ts';
import { useMountedApp } from './support/mounted-app.ts';

const app = await useMountedApp('/dashboard');

withBrowser('the overview', () => {
  test('only a critical problem is red, and short waits do not hide a long one that goes on', async () => {
    const { sql, pool } = app.leasehold.database;
    await shareClock(pool);
    await addJob(sql, { queue: 'unserved' });
    await addJob(sql, { queue: 'mail' });
    await failAs(sql, await claimJob(sql, 'mail'), 'permanent');
    await advanceClock(pool, '10 min');
    const browser = await launchChromium();
    onTestFinished(() => browser.close());
    const { page } = await newPerson(browser, { baseURL: app.url });
    await signIn(page, await signToken('read'));

    await page.getByText('Excludes 1 still waiting').waitFor();
    expect(await page.getByRole('slider').innerText()).toMatch(/1 now\s+Longest wait \d+ min/);
    expect(await page.locator(':is(.queues, .nav) .act').allInnerTexts()).toEqual(['No worker']);
    expect(await page.locator('.queues .watch').allInnerTexts()).toEqual(['1 dead job']);
  });
});
