/** What the dashboard shows and offers for real jobs that have caught an error, undone their work, or raced. */
import type { Locator, Page } from 'playwright-core';
import { afterAll, beforeAll, beforeEach, expect, test } from 'vitest';
import {
  Escalate,
  defineJob,
  PermanentError,
  unchecked,
} from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { callValue } from '../../../shared/database/call-sql.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { axeFaults } from './support/axe.ts';
import { createDashboardHarness, type DashboardHarness } from './support/dashboard-harness.ts';
import { withBrowser } from './support/chromium.ts';
import { openLive } from './support/job-pages.ts';

/** The services that reject every call, and the calls that the others have got. */
const down = new Set<string>();
const done: string[] = [];
const call = ({ name }: { readonly name: string }): void => {
  if (down.has(name))
    throw new PermanentError(`The service rejects “${name}”.`, { code: 'REJECTED' });
  done.push(name);
};

const order = defineJob({
  type: 'order.place',
  run: async (_job, ctx) => {
    await ctx.step('charge', call);
    try {
      await ctx.step('ship', call);
    } catch (error) {
      await ctx.step('refund', call);
      throw error;
    }
  },
});
const pay = defineJob({
  type: 'invoice.pay',
  schema: unchecked<{ asks?: boolean }>(),
  run: async ({ payload }, ctx) => {
    await ctx.step('card', call).catch(() => ctx.step('wallet', call));
    if (payload.asks && ctx.note === null && down.size > 0)
      throw new Escalate('Is the wallet fine?');
    await ctx.step('receipt', call);
  },
});
const quote = defineJob({
  type: 'quote.get',
  run: async (_job, ctx) => {
    await ctx.race('quote', {
      live: () => ctx.step('ask', call),
      late: () => ctx.sleep('limit', '1 day'),
    });
    await ctx.step('render', () => 'x'.repeat(5_000_000));
  },
});

function createJobs({ deployment }: DashboardHarness) {
  return leasehold({
    jobs: [order, pay, quote],
    database: deployment.database.pool,
    environment: 'production',
    logger: new RecordingLog(),
  });
}

withBrowser('caught errors on the dashboard', () => {
  let dashboard: DashboardHarness;
  let jobs: ReturnType<typeof createJobs>;
  let page: Page;
  beforeAll(async () => {
    dashboard = await createDashboardHarness({ role: 'web' });
    jobs = createJobs(dashboard);
    ({ page } = await dashboard.person());
  });
  afterAll(() => dashboard.close());
  beforeEach(() => void (done.length = 0));

  const dialog = (): Locator => page.getByRole('dialog');
  const outcome = (name: string): Promise<string> =>
    page
      .locator('.entry')
      .filter({ has: page.locator(`.entry-name:text-is("${name}")`) })
      .locator('.outcome')
      .innerText();
  const press = (name: string, within: Locator | Page = page): Promise<void> =>
    within.getByRole('button', { name, exact: true }).click();
  async function confirm(name: string): Promise<void> {
    await dialog().getByRole('textbox').fill('The service is back.');
    await press(name, dialog());
    await dialog().waitFor({ state: 'detached' });
    await jobs.runDue();
  }
  /** Runs a job while these services are down, and opens a page. Then they are back. */
  async function runWithout(
    names: string[],
    added: Promise<{ id: string }>,
    path = '/jobs/',
  ): Promise<string> {
    const { id } = await added;
    for (const name of names) down.add(name);
    await jobs.runDue();
    down.clear();
    await openLive(page, path + id);
    return id;
  }

  test('Retry says what runs again and which error stays, and does just that', async () => {
    await runWithout(['card', 'receipt'], jobs.enqueue(pay, {}));
    expect(await outcome('card')).toBe('Caught · REJECTED: The service rejects “card”.');
    expect(await outcome('receipt')).toMatch(/^Failed/);
    await press('Retry');
    expect(await dialog().innerText()).toMatch(
      /Runs again: “receipt”\.\s+Keeps its error.*: “card”\./,
    );
    expect(await dialog().getByRole('button').allInnerTexts()).toEqual(['Cancel', 'Retry the job']);
    await confirm('Retry the job');
    expect(done).toEqual(['wallet', 'receipt']);
  });

  test('after a refund, Retry is refused, and the job runs again as a new one', async () => {
    const id = await runWithout(['ship'], jobs.enqueue(order));
    await press('Retry');
    expect(await dialog().innerText()).toContain(
      'not possible: your code continued after the error in “ship”',
    );
    expect(await axeFaults(page)).toEqual([]);
    await confirm('Run again as a new job');
    expect(done).toEqual(['charge', 'refund', 'charge', 'ship']);
    const newId = page.url().split('/').at(-1) ?? '';
    expect(await jobs.get(newId)).toMatchObject({ state: 'succeeded' });
    await openLive(page, `/jobs/${id}`);
    expect(await page.getByRole('link', { name: 'Open that job' }).getAttribute('href')).toContain(
      newId,
    );
  });

  test('"Retry anyway" and "Retry from this step" warn', async () => {
    await runWithout(['ship'], jobs.enqueue(order));
    await press('charge');
    await press('Retry from this step');
    expect(await dialog().locator('.note').innerText()).toContain('may happen twice');
    await press('Cancel', dialog());
    await press('Retry');
    expect(await dialog().locator('.note').innerText()).toContain('a refunded order would ship');
    await confirm('Retry anyway');
    expect(done).toEqual(['charge', 'refund', 'ship']);
  });

  test('a retry of several jobs takes an escalated one, and says how many it has skipped', async () => {
    const tags = ['several'];
    await runWithout(['ship'], jobs.enqueue(order, undefined, { tags }));
    await runWithout(['card'], jobs.enqueue(pay, { asks: true }, { tags }));
    await page.getByRole('button', { name: 'Retry', exact: true }).waitFor();
    await openLive(page, '/jobs?tag=several');
    await expect.poll(() => page.locator('tbody').getByRole('checkbox').count()).toBe(2);
    for (const box of await page.locator('tbody').getByRole('checkbox').all()) await box.check();
    await page
      .getByRole('region', { name: 'Selected jobs' })
      .getByRole('button', { name: /^Retry/ })
      .click();
    await confirm('Retry 2 jobs');
    await page
      .getByText('1 job will run again. 1 job skipped: the handler continued after the error')
      .waitFor();
    expect(done).toEqual(['charge', 'refund', 'wallet', 'receipt']);
  });

  test('sending back follows the same rule', async () => {
    await callValue(dashboard.deployment.database.sql, 'configure_queue', {
      queue: 'order.place',
      settings: { on_exhausted: 'escalate' },
    });
    await runWithout(['ship'], jobs.enqueue(order), '/needs-a-person?job=');
    await page.getByText('Payload', { exact: true }).waitFor();
    await page.getByLabel('Note for the next worker').fill('Ship it.');
    await press('Send it back');
    expect(await dialog().innerText()).toContain('A normal retry is not possible');
    expect(await dialog().getByRole('textbox').inputValue()).toBe('Ship it.');
    await confirm('Retry anyway');
    expect(done).toEqual(['charge', 'refund', 'ship']);
  });

  test('the timeline shows the winner of a race, its loser, and a result that was not kept', async () => {
    await runWithout([], jobs.enqueue(quote));
    expect(await outcome('quote')).toBe('Done · Won by “live”');
    expect(await outcome('limit')).toBe('Withdrawn · Sleep');
    expect(await outcome('render')).toMatch(/^Done · Result not stored: \w/);
    await press('Retry');
    expect(await dialog().locator('.note').innerText()).toContain('“render” was not stored');
  });
});
