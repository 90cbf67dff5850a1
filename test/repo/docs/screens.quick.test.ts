import { expect, test } from 'vitest';
import { listUnusedScreens } from '../../support/screens.ts';

test('each screenshot in docs/screens is shown on a page', () => {
  expect(listUnusedScreens(), 'Delete these files, or show them on a page.').toEqual([]);
});
