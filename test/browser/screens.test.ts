/**
 * The main screens in light mode, in dark mode and on a phone. axe must find no serious problem, and the browser must
 * report no error. `npm run screens` saves the pictures in docs/screens.
 */
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import type { BrowserContextOptions, Page } from 'playwright-core';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { ROOT } from '../../infra/local/state-folder.ts';
import { seriousFaults } from './support/axe.ts';
import { createBoardHarness, type BoardHarness, type Person } from './support/board-harness.ts';
import { withBrowser } from './support/chromium.ts';
import { fillBoard, type SampleBoard } from './support/sample-board.ts';

const FOLDER = join(ROOT, 'docs/screens');
/** Screens whose pictures are saved. */
const KEPT = new Set(
  process.env['SCREENS'] === 'keep'
    ? ['overview', 'jobs', 'job', 'for-people', 'dead', 'queue']
    : [],
);

const LOOKS: Readonly<Record<string, BrowserContextOptions>> = {
  light: { colorScheme: 'light', viewport: { width: 1280, height: 800 } },
  dark: { colorScheme: 'dark', viewport: { width: 1280, height: 800 } },
  'F.40 half a laptop screen': { colorScheme: 'light', viewport: { width: 800, height: 800 } },
  phone: {
    colorScheme: 'light',
    viewport: { width: 390, height: 844 },
    deviceScaleFactor: 2,
    isMobile: true,
    hasTouch: true,
  },
};

/** Modes whose pictures are saved. */
const PICTURES = { light: true, dark: true, phone: true };

const SCREENS: Readonly<
  Record<string, (sample: SampleBoard) => readonly [path: string, sign: string]>
> = {
  overview: () => ['/board', 'refunds'],
  jobs: () => ['/board/jobs', 'invoice.archive'],
  job: ({ order }) => [`/board/jobs/${order}`, 'packed · agent-7'],
  'running-job': ({ running }) => [`/board/jobs/${running}`, '3,200 of 8,000 products'],
  'retried-job': ({ retried }) => [`/board/jobs/${retried}`, 'font_missing'],
  'for-people': () => ['/board/escalations', 'May I approve it?'],
  dead: () => ['/board/dead', 'template_missing'],
  queue: () => ['/board/queues/refunds', 'needs a person, after'],
  schedules: () => ['/board/schedules', 'nightly-import'],
  activity: () => ['/board/activity', 'Activity'],
  past: ({ before }) => [`/board/history?at=${before.toISOString()}`, 'As it was at'],
  outbox: () => ['/board/outbox', 'No event is quarantined'],
};

/** Screens that show new events. The test creates some before it takes the picture. */
const SHOWS_EVENTS = new Set(['overview', 'activity']);

withBrowser('the screens of the board', () => {
  let board: BoardHarness;
  let sample: SampleBoard;
  beforeAll(async () => {
    board = await createBoardHarness();
    sample = await fillBoard(board);
    if (KEPT.size > 0) mkdirSync(FOLDER, { recursive: true });
  });
  afterAll(() => board.close());

  describe.each(Object.entries(LOOKS))('%s', (look, options) => {
    let person: Person;
    beforeAll(async () => {
      person = await board.person({ subject: 'maria' }, options);
    });
    afterAll(() => person.close());

    test.each(Object.entries(SCREENS))('%s', async (name, place) => {
      const [path, sign] = place(sample);
      const complained = person.complaints.length;
      await person.page.goto(path);
      await person.page.getByText(sign).first().waitFor();
      await person.page.getByText('Live', { exact: true }).waitFor();
      if (SHOWS_EVENTS.has(name)) {
        await sample.addEvents();
        await person.page.getByRole('listitem').filter({ hasText: 'Progress' }).nth(1).waitFor();
      }
      if (KEPT.has(name) && look in PICTURES)
        await person.page.screenshot({ path: join(FOLDER, `${name}-${look}.png`) });
      expect(await seriousFaults(person.page)).toEqual([]);
      expect(await overflow(person.page)).toBe(0);
      expect(person.complaints.slice(complained)).toEqual([]);
    });
  });
});

/** How many pixels the page is wider than its window. */
async function overflow(page: Page): Promise<number> {
  const root = 'document.documentElement';
  return await page.evaluate<number>(`${root}.scrollWidth - ${root}.clientWidth`);
}
