/** The screenshots in docs/screens. Every version of a picture stays in git for good, so we keep only those that a page shows. */
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import type { Page } from 'playwright-core';
import { ROOT, sourceFiles } from '../../infra/generate/source-files.ts';
import { pages } from '../repo/docs/support/pages.ts';

const FOLDER = join(ROOT, 'docs/screens');

/** Saves a screenshot if this is a run of `npm run screens`, and a page shows that file. */
export async function saveScreen(page: Page, file: string): Promise<void> {
  if (process.env['SCREENS'] === 'keep' && listUsedScreens().includes(file))
    await page.screenshot({ path: join(FOLDER, file) });
}

/** Returns the full paths of the files that no page shows. */
export function listUnusedScreens(): string[] {
  const used = listUsedScreens();
  return readdirSync(FOLDER)
    .filter((file) => !used.includes(file))
    .map((file) => join(FOLDER, file));
}

/** The site's code counts too, because it adds pictures to the home page. */
function listUsedScreens(): string[] {
  return [...pages(), ...sourceFiles('infra/site', ['pages.ts'])].flatMap(
    ({ text }) => text.match(/(?<=\bscreens\/)[\w-]+\.png/g) ?? [],
  );
}
