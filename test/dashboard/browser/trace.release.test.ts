/** The page of a real workflow says where its time went, and what it has caused. Also covers leasehold.job_trace. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Page } from 'playwright-core';
import { afterAll, beforeAll, expect, test } from 'vitest';
import * as z from 'zod';
import {
  defineEvent,
  defineJob,
  defineLimit,
  PermanentError,
} from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import type { Job } from '../../../shared/handlers/define-job.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { axeFaults } from './support/axe.ts';
import { withBrowser } from './support/chromium.ts';
import { createDashboardHarness, type DashboardHarness } from './support/dashboard-harness.ts';
import { openLive, press } from './support/job-pages.ts';

const TRACE_ID = '0af7651916cd43dd8448eb211c80319c';
/** Far longer than work that does nothing takes on a busy machine. */
const SLOW_MS = 1500;

let dashboard: DashboardHarness;
let jobs: ReturnType<typeof createJobs>;
let slowId = '';

const bank = defineLimit({ name: 'bank', rate: { units: 1, per: '4 s' } });
const paid = defineEvent({ type: 'order.paid' });
const mail = defineJob({ type: 'mail.send', run: () => undefined });
const listener = defineJob({ type: 'stock.count', on: [paid], run: () => undefined });
const refund = defineJob({ type: 'card.refund' })
  .undoes<string>()
  .implement(() => undefined);
const pack = defineJob({
  type: 'parcel.pack',
  schema: z.number(),
  run: async ({ id, payload }) => {
    if (payload === 7) slowId = await sleep(SLOW_MS, id);
  },
});
const plain = defineJob({
  type: 'order.note',
  run: async (_job, ctx): Promise<void> => {
    await ctx.enqueue(mail);
    await ctx.publish(paid);
    await jobs.enqueue(mail);
  },
});
const order = defineJob({
  type: 'order.fulfil',
  run: async (_job, ctx): Promise<void> => {
    await ctx.step(
      'charge',
      ({ attempt }) => {
        if (attempt === 1) throw new Error('The bank is busy.');
        return 'ch_1';
      },
      { limit: bank, backoff: '1 ms', undo: refund.job() },
    );
    await ctx.loop('pages', 0, async (page, inner) => {
      await inner.step('read', () => sleep(page === 1 ? SLOW_MS : 0));
      return page < 2 ? page + 1 : inner.end(page);
    });
    await ctx.spawn(
      'parcels',
      Array.from({ length: 12 }, (_, at) => pack.job(at)),
    );
    await ctx.join('parcels');
    await ctx.publish('paid', paid);
    await ctx.step('tell', () => jobs.enqueue(mail));
    await ctx.transaction('save', dashboard.deployment.database.pool, (tx) =>
      ctx.enqueue(mail, undefined, { tx }),
    );
    throw new PermanentError('No carrier.');
  },
});

function createJobs(all: readonly Job[]) {
  return leasehold({
    jobs: all,
    limits: [bank],
    database: dashboard.deployment.database.pool,
    environment: 'production',
    logger: new RecordingLog(),
  });
}

async function runAll(): Promise<void> {
  const { pool } = dashboard.deployment.database;
  const countLeft = async () => {
    await jobs.runDue();
    return (
      await pool.query(
        'select from leasehold.job_state where stop_reason is null union all select from leasehold.undos where state = $1',
        ['owed'],
      )
    ).rowCount;
  };
  await expect.poll(countLeft, { timeout: 40_000 }).toBe(0);
}

withBrowser('the trace of a job', () => {
  let page: Page;
  beforeAll(async () => {
    dashboard = await createDashboardHarness({ role: 'web' });
    jobs = createJobs([order, plain, pack, refund, mail, listener]);
    ({ page } = await dashboard.person());
  });
  afterAll(() => dashboard.close());

  const row = (name: string) =>
    page.locator('.entry', { has: page.locator(`.entry-name:text-is("${name}")`) });
  const links = (name: string) => page.getByRole('region', { name }).getByRole('link');
  async function readTypes(name: string): Promise<string[]> {
    await links(name).first().waitFor();
    return (await links(name).allInnerTexts()).map((text) => text.replace(/ .*/, '')).toSorted();
  }

  test('tries, limits, undos, added jobs, and the slowest child and iteration show without a click', async () => {
    const { id } = await jobs.enqueue(order);
    await runAll();
    await openLive(page, `/jobs/${id}`);
    await row('charge').getByText('The bank is busy.').waitFor();
    expect(await row('charge').locator('.outcome').innerText()).toBe('Done · after 1 failure');
    expect(await row('charge').locator('.span-name').allInnerTexts()).toEqual([
      'Try 1',
      'Limit bank',
      'Try 2',
    ]);
    expect(await row('pages').locator('.span-name').allInnerTexts()).toEqual([
      'Iteration 1',
      expect.any(String),
      expect.any(String),
    ]);
    expect(await row('parcels').getByRole('link').first().getAttribute('href')).toContain(slowId);
    expect(await readTypes('Undo jobs')).toEqual(['card.refund']);
    expect(await readTypes('Added jobs')).toEqual(['mail.send', 'mail.send', 'stock.count']);
    expect(await page.getByRole('button', { name: 'Cancel children' }).count()).toBe(0);
    for (const width of [390, 820, 1180, 1280]) {
      await page.setViewportSize({ width, height: 900 });
      expect(await page.locator('.ruler b').first().isVisible()).toBe(true);
      const share = await row('charge')
        .locator('> .track')
        .evaluate((track) => track.clientWidth / (track.parentElement?.clientWidth ?? Infinity));
      expect(share).toBeGreaterThan(0.5);
      expect(await axeFaults(page)).toEqual([]);
    }
    await press(page, 'Show 7 more');
    await row('parcels').getByRole('link').nth(11).waitFor();
  });

  test('a trace id finds a plain job, which links to the jobs that it has added, and back', async () => {
    const headers = { traceparent: `00-${TRACE_ID}-b7ad6b7169203331-01` };
    const { id } = await jobs.enqueue(plain, undefined, { headers });
    await runAll();
    await openLive(page, `/jobs?search=${TRACE_ID}`);
    expect(await page.locator('.j-took').innerText()).toMatch(/^[\d.]+ m?s$/);
    await page.getByRole('link', { name: 'order.note' }).click();
    await page.getByText(/It took [\d.]+ m?s/).waitFor();
    expect(await readTypes('Added jobs')).toEqual(['mail.send', 'mail.send', 'stock.count']);
    await links('Added jobs').first().click();
    await page.getByRole('link', { name: `order.note ${id.slice(-8)}` }).click();
    await page.getByRole('link', { name: TRACE_ID }).waitFor();
  });
});
