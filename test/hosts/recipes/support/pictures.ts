/** Looks at the dashboard as the reader of a page does, wherever that page has a picture. */
import type { Page } from 'playwright-core';
import { expect, onTestFinished } from 'vitest';
import { launchChromium } from '../../../dashboard/browser/support/chromium.ts';
import type { Program } from '../../../support/program.ts';
import { saveScreen } from '../../../support/screens.ts';
import { POLLING } from './trial.ts';

export interface Picture {
  /** Opens the newest job of this type. Default: stays on the list of jobs. */
  readonly job?: string;
  /** What the page says that the reader sees there. */
  readonly shows: RegExp;
}

/** As wide as a laptop, and just high enough for the sidebar. */
const WINDOW = { width: 1280, height: 570 };

export async function openBrowser(): Promise<Page> {
  const browser = await launchChromium();
  onTestFinished(() => browser.close());
  return await browser.newPage({ viewport: WINDOW, reducedMotion: 'reduce' });
}

/** Opens the sign-in link that `leasehold dev` printed. */
export async function openDevLink(page: Page, dev: Program): Promise<void> {
  await page.goto(/the dashboard: (\S+)/.exec(dev.output())?.[1] ?? '');
}

/** Goes from any page of the dashboard to what a picture shows, and checks it. `npm run screens` also saves it. */
export async function expectPicture(
  page: Page,
  file: string,
  { job, shows }: Picture,
): Promise<void> {
  await page.getByRole('link', { name: 'Jobs', exact: true }).first().click();
  if (job) await page.getByRole('row', { name: job }).getByRole('link').first().click();
  await expect.poll(() => page.getByRole('main').innerText(), POLLING).toMatch(shows);
  await page.getByText('Live', { exact: true }).first().waitFor();
  await page.locator('.loading').first().waitFor({ state: 'detached' });
  await page.mouse.move(0, 0);
  await saveScreen(page, file);
  // An open dashboard sends requests, which would hide it if the page forgot to wake the app.
  await page.goto('about:blank');
}
