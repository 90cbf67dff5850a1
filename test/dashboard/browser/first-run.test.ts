import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import type { Page } from 'playwright-core';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { createAgent, type Agent } from './support/agent.ts';
import { axeFaults } from './support/axe.ts';
import { createServiceHarness, type ServiceHarness } from './support/dashboard-harness.ts';
import { withBrowser } from './support/chromium.ts';

withBrowser('an empty dashboard', () => {
  let dashboard: ServiceHarness;
  let agent: Agent;
  let page: Page;
  beforeAll(async () => {
    dashboard = await createServiceHarness();
    agent = await createAgent(dashboard, 'agent-7');

    ({ page } = await dashboard.person({ subject: 'anna' }));
  });
  afterAll(() => dashboard.close());

  const snippet = (name: string): Promise<string> =>
    page.getByRole('region', { name }).locator('pre').innerText();

  test('one click sends a test job, and the page shows it finish', async () => {
    await page.getByRole('button', { name: 'Send a test job' }).click();
    await page.getByText(/Succeeded after \d/).waitFor();
    expect(await axeFaults(page)).toEqual([]);
    expect(await agent.call('GET', '/v1/jobs')).toMatchObject({
      jobs: [{ state: 'succeeded', created_by: 'anna' }],
    });
  });

  test('each of the three snippets adds a job that runs', async () => {
    const { deployment } = dashboard;
    const token = await deployment.token({ subject: 'me', scopes: ['enqueue'] });
    const options = { env: { PATH: process.env['PATH'], LEASEHOLD_TOKEN: token } };
    const run = promisify(execFile);
    await deployment.database.pool.query(await snippet('In your own transaction'));
    await run('sh', ['-c', await snippet('From any language')], options);
    const client = new URL('../../../shared/client/client.ts', import.meta.url).href;
    const script = (await snippet('From TypeScript')).replace('leasehold/client', client);
    await run(process.execPath, ['--input-type=module', '-e', script], options);
    await dashboard.service.runCron(); // Nothing has announced the job of the transaction.
    await expect
      .poll(() => agent.call('GET', '/v1/jobs?state=succeeded'), { timeout: 30_000 })
      .toHaveProperty('jobs.length', 4);
  });

  test('the first real job replaces the lesson with the overview', async () => {
    await agent.call('POST', '/v1/jobs', {
      type: 'email.welcome',
      payload: {},
      delay_seconds: 600,
    });
    await page.getByRole('heading', { name: 'Latest activity' }).waitFor();
    expect(await page.getByText('Add your first job').count()).toBe(0);
  });
});
