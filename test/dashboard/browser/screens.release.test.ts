/**
 * Every page and the main dialogs, in both themes and at five widths. axe must find nothing, nothing may scroll sideways, and the
 * browser must report no error. `npm run screens` saves the pictures that the docs show, as `docs/screens/<name>-<width>.png`.
 */
import type { Page } from 'playwright-core';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import { createAgent } from './support/agent.ts';
import { faultsOf } from './support/windows.ts';
import { createDashboardHarness } from './support/dashboard-harness.ts';
import type { Person, ShopHarness } from './support/dashboard-harness.ts';
import { withBrowser } from './support/chromium.ts';
import { runShopDay } from './support/shop-day.ts';
import type { JobName, ShopDay } from './support/shop-day.ts';

/** `:dead` in a path is that job of the shop's day. The sign is a text that shows when the page has loaded. */
type Screen = readonly [name: string, path: string, sign: string];

const SCREENS: readonly Screen[] = [
  ['overview', '', 'Run time'],
  ['errors', '/errors', 'Gateway answered 401'],
  ['jobs', '/jobs', 'video.export'],
  ['job', '/jobs/:dead', '27 other'],
  ['job-with-steps', '/jobs/:order', 'print-label'],
  ['new-job', '/new-job?from=:dead', 'More options'],
  ['queue', '/queues/payment.charge', 'Run time'],
  ['needs-a-person', '/needs-a-person', 'cus_8810'],
  ['boards', '/boards', 'board'],
  ['schedules', '/schedules', 'Next 7 days'],
  ['schedule', '/schedules?edit=weekly-report', 'Time zone'],
  ['limits', '/limits', 'The queue’s rate limit'],
  ['outbox', '/outbox', 'Payload'],
  ['history', '/history', 'Warehouse upgrade'],
  ['workers', '/workers', 'Versions in the last'],
  ['dead jobs', '/jobs?state=dead', 'payment.charge'],
  ['running job', '/jobs/:running', 'Running'],
  ['failed fetch', '/jobs/:unreachable', 'Caused by'],
  ['blocked job', '/jobs/:blocked', 'earlier job'],
  ['free question', '/needs-a-person?job=:asked', 'cus_8810'],
  ['new schedule', '/schedules?new=1', 'Time zone'],
  ['all events', '/history?view=events', 'video.export'],
  ['past jobs', '/history?view=jobs', 'As of'],
];
/** The buttons that open dialogs, with their pages. */
const DIALOGS = [
  ['Search or jump to', ''],
  ['Pause email', ''],
  ['Retry 28', '/errors'],
  ['Cancel', '/jobs/:dead'],
  ['Reschedule', '/jobs/:delayed'],
  ['Cancel', '/jobs/:running'],
  ['I did it myself', '/needs-a-person?job=:asked'],
  ['Assign', '/needs-a-person'],
  ['Delete', '/schedules?edit=weekly-report'],
  ['Send again', '/outbox'],
  ['Revert', '/history'],
] as const;

withBrowser('the screens of the dashboard', () => {
  let dashboard: ShopHarness;
  let day: ShopDay;
  let maria: Person;
  const options = { reducedMotion: 'reduce', timezoneId: afternoonZone() } as const;
  beforeAll(async () => {
    dashboard = await createDashboardHarness({ role: 'web' });
    maria = await dashboard.person({ subject: 'maria@acme.test' }, options);
  });
  afterAll(() => dashboard.close());

  test('sign-in', async () => {
    const { page, close } = await dashboard.stranger(options);
    await page.goto('/dashboard/sign-in');
    expect(await faultsOf(page, 'sign-in')).toEqual([]);
    await close();
  });

  test('first-run', async () => {
    await maria.page.getByRole('button', { name: 'Send a test job' }).waitFor();
    expect(await faultsOf(maria.page, 'first-run')).toEqual([]);
  });

  describe('with data', () => {
    beforeAll(async () => {
      await maria.page.goto('about:blank');
      day = await runShopDay(dashboard, options.timezoneId);
    }, 120_000);

    async function open(path: string): Promise<Page> {
      const { page } = maria;
      await page.goto(`/dashboard${path.replace(/:(\w+)/, (_, job: JobName) => day.jobs[job])}`);
      await page.getByText('Live', { exact: true }).first().waitFor();
      return page;
    }

    test.each(SCREENS)('%s', async (name, path, sign) => {
      const page = await open(path);
      await page.getByRole('main').getByText(sign).filter({ visible: true }).first().waitFor();
      await page.locator('.loading').first().waitFor({ state: 'detached' });
      expect(await faultsOf(page, name)).toEqual([]);
      expect(maria.complaints).toEqual([]);
    });

    test.each(DIALOGS)('the dialog "%s"', async (name, path) => {
      const page = await open(path);
      await page.getByRole('button', { name }).first().click();
      await page.getByRole('dialog').waitFor();
      expect(await faultsOf(page)).toEqual([]);
    });

    test('board', async () => {
      const queue = 'support';
      const [refunds, tea] = [
        await createAgent(dashboard, 'refund-agent'),
        await createAgent(dashboard, 'tea-agent'),
      ];
      await tea.call('PUT', `/v1/queues/${queue}`, { delivery: 'pull', backoff_initial_ms: 0 });
      const add = (title: string, text?: string) =>
        tea.call('POST', '/v1/jobs', { queue, type: 'support.answer', payload: { title, text } });
      for (const title of ['Water for sencha', 'Caffeine in rooibos', 'Brewing oolong twice']) {
        await add(title);
        await (await tea.claim(queue)).complete('Answered.');
      }
      await add('Refund 14 kg of matcha');
      await (await refunds.claim(queue)).ask('This is 980 €. May I refund it?');
      await add('Refund a broken teapot', 'My teapot arrived in pieces.');
      const teapot = await refunds.claim(queue);
      await add('Wrong tea in order 1043');
      await refunds.claim(queue);
      await add('Where is order 1051?');
      await tea.claim(queue);
      await teapot.fail('mail_failed', 'I refunded the card, but could not send the confirmation.');
      const page = await open(`/queues/${queue}`);
      await page.getByRole('button', { name: 'Take the next task' }).click();
      await page.getByLabel('Result, or why it failed').fill('I sent the confirmation by hand.');
      for (const title of ['Recommend a tea', 'Change a delivery address', 'Invoice for order 998'])
        await add(title);
      await page.getByText('Invoice for order 998').waitFor();
      expect(await faultsOf(page, 'board')).toEqual([]);
      await page.getByRole('button', { name: 'Complete', exact: true }).click();
      await page.getByRole('button', { name: 'Take the next task' }).waitFor();
      expect(maria.complaints).toEqual([]);
    });

    test('long names stay within their tables', async () => {
      const job = { queue: 'q'.repeat(60), type: 'm'.repeat(90), payload: {} };
      const agent = await createAgent(dashboard, 'shop');
      await agent.call('PUT', `/v1/schedules/${job.queue}`, {
        ...job,
        cron: '0 3 1 * *',
        time_zone: 'UTC',
      });
      await agent.call('POST', '/v1/jobs', job);
      for (const path of [
        '/schedules',
        `/history?view=jobs&queue=${job.queue}&at=${encodeURIComponent(new Date().toISOString())}`,
      ]) {
        const page = await open(path);
        await page.getByRole('table').getByText(job.type).waitFor();
        expect(await faultsOf(page)).toEqual([]);
      }
    });
  });
});

/** A well-known time zone in which it is now afternoon. */
function afternoonZone(): string {
  const zones = [
    'Europe/Berlin',
    'America/New_York',
    'Pacific/Honolulu',
    'Asia/Tokyo',
    'Asia/Dubai',
  ];
  return (
    zones.find((timeZone) =>
      /^1[2-8]/.test(new Date().toLocaleTimeString('en-GB', { timeZone })),
    ) ?? 'UTC'
  );
}
