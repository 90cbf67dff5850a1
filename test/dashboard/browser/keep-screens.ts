/** `npm run screens`: takes the pictures in docs/screens again, with a real browser and a real deployment. */
import { runVitest } from '../../support/run-vitest.ts';

process.env['SCREENS'] = 'keep';
const { failed } = await runVitest(['test/dashboard/browser/screens.release.test.ts']);
process.exitCode = failed === 0 ? 0 : 1;
