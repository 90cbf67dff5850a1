import type { Page } from 'playwright-core';

import { saveScreen } from '../../../support/screens.ts';
import { axeFaults } from './axe.ts';

const WINDOWS = [
  { width: 320, height: 640, colorScheme: 'dark', axe: true },
  { width: 390, height: 844, colorScheme: 'light', axe: false },
  { width: 820, height: 1000, colorScheme: 'light', axe: false },
  { width: 1920, height: 1000, colorScheme: 'dark', axe: true },
  { width: 1280, height: 1000, colorScheme: 'light', axe: true },
] as const;

/** Shows the page in each window, and returns what is too wide or inaccessible. `picture` names its screenshots. */
export async function faultsOf(page: Page, picture?: string): Promise<string[]> {
  const faults: string[] = [];
  await page.mouse.move(0, 0);
  for (const { width, height, colorScheme, axe } of WINDOWS) {
    await page.setViewportSize({ width, height });
    await page.emulateMedia({ colorScheme });
    const overflow = await page.evaluate(async () => {
      // Charts follow a new size in the next frame.
      await new Promise((resolve) => requestAnimationFrame(() => requestAnimationFrame(resolve)));
      const boxes = [...document.querySelectorAll('html, main, dialog[open], .drawer')];
      return Math.max(...boxes.map((box) => box.scrollWidth - box.clientWidth));
    });
    if (overflow > 0) faults.push(`${width} px: ${overflow} px too wide`);
    if (picture) await saveScreen(page, `${picture}-${width}.png`);
    if (axe) faults.push(...(await axeFaults(page)).map((fault) => `${width} px: ${fault}`));
  }
  return faults;
}
