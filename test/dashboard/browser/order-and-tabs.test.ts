/** Responses in the wrong order, two people in one form, and many tabs: in an app on plain http. */
import type { Browser, Page } from 'playwright-core';
import { afterAll, beforeAll, expect, test } from 'vitest';

import { SCOPES } from '../../../shared/lib/names.ts';
import { signToken } from '../../support/app.ts';
import { newPerson } from './support/dashboard-harness.ts';
import { launchChromium, withBrowser } from './support/chromium.ts';
import { useMountedApp } from './support/mounted-app.ts';

const app = await useMountedApp('/ops');

withBrowser('a dashboard that is not alone', () => {
  let browser: Browser;
  let page: Page;
  beforeAll(async () => {
    browser = await launchChromium();
    ({ page } = await newPerson(browser, {
      baseURL: app.url.replace('127.0.0.1', 'intranet.test'),
    }));
    await page.goto('/ops/sign-in');
    await page.getByLabel('Token').fill(await signToken(SCOPES.join(' '), { subject: 'anna' }));
    await page.keyboard.press('Enter');
    await isLive(page);
  });
  afterAll(() => browser.close());

  const isLive = (tab: Page): Promise<void> => tab.getByText('Live', { exact: true }).waitFor();
  const read = async (path: string) => (await app.leasehold.call('GET', path)).body;

  async function send(method: 'POST' | 'PUT' | 'PATCH', path: string, body: object) {
    const response = await app.leasehold.call(method, path, { body });
    if (response.status >= 300) throw new Error(JSON.stringify(response.body));
    return response.body;
  }

  async function add(queue: string, options = {}): Promise<string> {
    await send('PUT', `/v1/queues/${queue}`, { delivery: 'pull', on_exhausted: 'escalate' });
    return String(
      (await send('POST', '/v1/jobs', { queue, type: `${queue}.job`, payload: {}, ...options }))[
        'id'
      ],
    );
  }

  const claim = (queue: string) =>
    send('POST', `/v1/queues/${queue}/claims`, { claim_id: crypto.randomUUID() });

  /** Returns when the page has heard of it, and so of all changes before. */
  async function escalate(queue: string, total: number): Promise<void> {
    const id = await add(queue);
    await claim(queue);
    await send('POST', `/v1/leases/${id}/escalate`, {
      fencing_token: '1',
      question: 'Refund Ada?',
    });
    await page
      .getByRole('link', { name: `Needs a person ${total}` })
      .first()
      .waitFor();
  }

  /** Opens a page whose requests for `path` get the state of now, but only after the returned function is called. */
  async function openWithLateResponse(address: string, path: string): Promise<() => Promise<void>> {
    const body = await read(path);
    const gate = Promise.withResolvers<void>();
    const isLate = (url: URL | string): boolean => new URL(url).pathname === `/ops${path}`;
    await page.route(isLate, (route) => gate.promise.then(() => route.fulfill({ json: body })));
    await page.goto(`/ops${address}`);
    await isLive(page);
    return async () => {
      const finished = page.waitForEvent('requestfinished', (request) => isLate(request.url()));
      gate.resolve();
      await finished;
      await page.unrouteAll({ behavior: 'wait' });
      await page.evaluate(
        'new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))',
      );
    };
  }

  test('a late overview and a late list do not undo what the stream has sent', async () => {
    const releaseOverview = await openWithLateResponse('/history', '/v1/overview');
    await escalate('first', 1);
    await releaseOverview();
    expect(await page.getByRole('link', { name: 'Needs a person 1' }).count()).toBe(1);

    const releaseList = await openWithLateResponse('/needs-a-person', '/v1/escalations');
    await escalate('second', 2);
    await releaseList();
    expect(await page.getByText('longest wait first').textContent()).toContain('2 jobs');
  });

  test('a late job does not undo its claim', async () => {
    const id = await add('claimed');
    const release = await openWithLateResponse(`/jobs/${id}`, `/v1/jobs/${id}`);
    await claim('claimed');
    await escalate('third', 3);
    await release();
    expect(await page.locator('.answer').textContent()).toContain('Attempt 1, running');
  });

  test('a job that got a new time does not say that its priority was changed', async () => {
    const id = await add('moved', { delay_seconds: 600 });
    await page.goto(`/ops/jobs/${id}`);
    await page.getByRole('button', { name: 'Reschedule' }).click();
    await page
      .getByLabel('Run at')
      .fill(new Date(Date.now() + 3 * 86_400_000).toISOString().slice(0, 16));
    await page.getByRole('button', { name: 'Reschedule the job' }).click();
    const line = await page.getByRole('listitem').filter({ hasText: 'Changed' }).textContent();
    expect(line).toMatch(/due .+ \d\d:\d\d/);
    expect(line).not.toContain('priority');
  });

  test.each([
    {
      form: '/queues/shared',
      path: '/v1/queues/shared',
      method: 'PUT',
      mine: ['Jobs at once', 'concurrency'],
      create: { delivery: 'pull' },
    },
    {
      form: '/schedules?edit=shared',
      path: '/v1/schedules/shared',
      method: 'PATCH',
      mine: ['Schema version', 'schema_version'],
      create: {
        cron: '0 3 * * *',
        time_zone: 'UTC',
        queue: 'shared',
        type: 'shared.job',
        payload: {},
      },
    },
  ] as const)(
    '$form keeps what a colleague has changed, even in a field that the person has touched',
    async ({ form, path, method, mine: [label, name], create }) => {
      await send('PUT', path, { ...create, max_attempts: 5, escalate_after: 2 });
      await page.goto(`/ops${form}`);
      await isLive(page);
      await page.getByText(/^More (settings|options)$/).click();
      await page.getByLabel(label).fill('12');
      const attempts = page.getByLabel('Attempts', { exact: true });
      await attempts.fill('6');
      await attempts.fill('5');
      await send(method, path, { max_attempts: 7, escalate_after: 3 });
      const failures = page.getByLabel('Failures before escalation');
      await expect.poll(() => failures.inputValue(), { timeout: 15_000 }).toBe('3');
      await page.getByRole('button', { name: /^Save/ }).click();
      await page.getByText('shared saved.').waitFor();
      expect(await read(path)).toMatchObject({ [name]: 12, max_attempts: 7, escalate_after: 3 });
    },
  );

  test('a job can be added by hand, although the browser makes no UUIDs over plain http', async () => {
    await page.goto('/ops/new-job?queue=shared');
    await page.getByRole('button', { name: 'Edit as JSON' }).click();
    await page.getByLabel('Job type').fill('by.hand');
    await page.getByRole('button', { name: 'Add job' }).click();
    await page.getByText('Job added.').waitFor();
    expect(await read('/v1/jobs?type=by.hand')).toMatchObject({ jobs: [{ queue: 'shared' }] });
  });

  test('ten tabs share one stream, so the app still answers, and all stay live when the leader closes', async () => {
    const tabs = [page];
    await page.goto('/ops/history?view=events&queue=tabs');
    expect(await page.evaluate("'locks' in navigator")).toBe(false);
    while (tabs.length < 10) {
      const tab = await page.context().newPage();
      await tab.goto(page.url());
      await isLive(tab);
      tabs.push(tab);
    }
    const own = await page.context().newPage();
    await own.goto('/orders');
    expect(await own.locator('body').textContent()).toBe('The app answers');

    for (const type of ['before.close', 'after.close']) {
      await add('tabs', { type });
      for (const tab of tabs) await tab.getByText(type).waitFor();
      await tabs.pop()?.close({ runBeforeUnload: true });
    }
  }, 120_000);
});
