/** On call at a video platform. Each task starts on the overview, and the tests follow one incident. */
import type { Page } from 'playwright-core';
import { afterAll, beforeAll, expect, test } from 'vitest';

import { advanceClock } from '../../support/clock.ts';
import { startProgram, type Program } from '../../support/program.ts';
import { createAgent } from './support/agent.ts';
import { axeFaults } from './support/axe.ts';
import { createDashboardHarness, type DashboardHarness } from './support/dashboard-harness.ts';
import { withBrowser } from './support/chromium.ts';
import { addJobs, openLive } from './support/job-pages.ts';
import { withMouse } from './support/operator.ts';

const MAX_CLICKS = 5;

withBrowser('jobs that are stuck', () => {
  let dashboard: DashboardHarness;
  let worker: Program;
  let page: Page;
  beforeAll(async () => {
    dashboard = await createDashboardHarness({ role: 'web' });
    worker = startProgram(process.execPath, ['support/video-worker.ts'], {
      cwd: import.meta.dirname,
      env: { NODE_ENV: 'production', DATABASE_URL: dashboard.deployment.database.pgUrl },
    });
    await worker.until('started');
    ({ page } = await dashboard.person());
  });
  afterAll(async () => {
    worker.signal('SIGKILL');
    await worker.exit;
    await dashboard.close();
  });

  const see = (text: string | RegExp) => page.getByText(text).first().waitFor();
  const link = (name: string) => page.getByRole('link', { name, exact: true });
  const button = (name: string) => page.getByRole('button', { name, exact: true });

  async function addAndWait(type: string, state: object): Promise<string> {
    const app = await createAgent(dashboard, 'web');
    const job = { type, payload: { video_id: 'vid_4711' } };
    const { id } = (await app.call('POST', '/v1/jobs', job)) as { readonly id: string };
    await expect.poll(() => dashboard.worker.job(id), { timeout: 30_000 }).toMatchObject(state);
    return id;
  }

  test('the overview shows a whole error, no label covers a plot, and a phone shows payloads', async () => {
    await addAndWait('video.render', { state: 'dead' });
    await openLive(page, '');
    await see('Version 2.1.0');
    const error = page.locator('.why small', { hasText: 'no space left on the device' });
    for (const width of [390, 1280]) {
      await page.setViewportSize({ width, height: 800 });
      expect(
        await error.evaluate(
          (box) => box.scrollWidth > box.clientWidth || box.scrollHeight > box.clientHeight,
        ),
      ).toBe(false);
      const covering = await page.locator('.scale, .pause-mark span').evaluateAll((labels) => {
        const plot = document.querySelector('.plot')?.getBoundingClientRect() ?? new DOMRect();
        return labels
          .map((label) => label.getBoundingClientRect())
          .filter(
            ({ width: wide, left, bottom }) => wide > 0 && left < plot.right && bottom > plot.top,
          ).length;
      });
      expect(covering).toBe(0);
    }
    await openLive(page, '/history?view=events');
    await page.getByRole('link', { name: 'video.render' }).first().waitFor();
    expect(await page.getByRole('main').innerText()).not.toMatch(/handler.error/);

    const phone = await dashboard.person({}, { viewport: { width: 390, height: 800 } });
    await openLive(phone.page, '/jobs');
    await phone.page.getByText('vid_4711').waitFor();
    await phone.close();
  });

  test('task 19: see why an upload is stuck, and retry its dead children', async () => {
    const id = await addAndWait('video.upload', { dead_children: 3 });
    await openLive(page, '');
    const maria = withMouse(page);
    await maria.use(link('Jobs'));
    await page.getByRole('row', { name: /Blocked.*3 children are dead/ }).waitFor();
    await maria.use(link('video.upload'));
    await see('3 children are dead. Retry or cancel them. This job will wait until you do');
    await see('Children · 3 dead');
    expect(await axeFaults(page)).toEqual([]);
    await maria.use(button('Retry 3 children'));
    await maria.type(page.getByLabel('What changed?'), 'The disk is larger');
    await maria.use(button('Retry 3 jobs'));
    await see('It took');
    expect(await dashboard.worker.job(id)).toMatchObject({ state: 'succeeded', dead_children: 0 });
    expect(maria.count()).toBeLessThanOrEqual(MAX_CLICKS);
  });

  test('task 20: see what a dead worker was doing, and what is not running', async () => {
    const { pool } = dashboard.deployment.database;
    const id = await addAndWait('video.transcode', { progress: { fraction: 0.2 } });
    const { lease } = await dashboard.worker.job(id);
    worker.signal('SIGKILL');
    await worker.exit;
    await advanceClock(pool, '130 s');
    await openLive(page, `/jobs/${id}`);
    await see(/Unchanged for 2 min, since/);

    await advanceClock(pool, '8 min');
    await openLive(page, '');
    await see(/schedule stats.rollup is .* overdue/);
    const maria = withMouse(page);
    await maria.use(link('Workers'));
    await maria.use(
      page
        .getByRole('region', { name: 'lost their worker' })
        .getByRole('link', { name: 'video.transcode' }),
    );
    await page.locator('.answer').getByText(`${lease?.owner} stopped reporting at`).waitFor();
    await page
      .locator('.entry', { hasText: 'Stopped reporting' })
      .getByText('Reading holiday.mov')
      .waitFor();
    await see('20 % · Pass 1');
    expect(await axeFaults(page)).toEqual([]);
    expect(maria.count()).toBeLessThanOrEqual(MAX_CLICKS);
  });

  test('an open page notices that a lease has expired, without any event', async () => {
    const agent = await createAgent(dashboard, 'agent-7');
    const [id] = await addJobs(agent, 'pulled', 1);
    await openLive(page, `/jobs/${id}`);
    await agent.claim('pulled', 5);
    await see('Stopped reporting · ');
    expect(await page.locator('.answer').innerText()).toContain('stopped reporting at');
  });
});
