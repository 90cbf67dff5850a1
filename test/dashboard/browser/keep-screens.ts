/**
 * `npm run screens`: takes the pictures in docs/screens again, with a real browser and a real deployment, and deletes those that
 * no page shows. `npm run screens -- <test file>` takes only the pictures of that test.
 */
import { rmSync } from 'node:fs';
import { runVitest } from '../../support/run-vitest.ts';
import { listUnusedScreens } from '../../support/screens.ts';

const TESTS = [
  'test/dashboard/browser/board-guide.test.ts',
  'test/dashboard/browser/screens.release.test.ts',
  'test/hosts/recipes/start-pictures.release.test.ts',
  'test/hosts/recipes/tutorial.release.test.ts',
];

for (const path of listUnusedScreens()) rmSync(path);
process.env['SCREENS'] = 'keep';
const chosen = process.argv.slice(2);
const { failed } = await runVitest(chosen.length > 0 ? chosen : TESTS);
process.exitCode = failed === 0 ? 0 : 1;
