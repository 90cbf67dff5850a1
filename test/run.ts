/**
 * Runs the tests, and starts and stops all that they need.
 *
 * - `npm test`: types, lint, format, and the quick tests.
 * - `npm test -- --slow`: workerd, the browser, installations, kills and storms.
 * - `npm test -- --pooled`: the tests of the database behind PgBouncer.
 * - `npm test -- --release`: exact counts, simulations, brokers, and most tests of the front.
 * - `npm test -- <file>`: the tests of a file or folder, whichever group they are in. `--no-checks` skips types, lint and format.
 *
 * The last line is `N passed, N failed`, with `, N skipped` where tests were skipped. The exit code says the same.
 */
import { runChecks } from './support/checks.ts';
import { runVitest } from './support/run-vitest.ts';

/** The projects of `vitest.config.ts` in each group. */
const QUICK = ['--project=quick'];
const FLAGS: Readonly<Record<string, readonly string[]>> = {
  '--slow': ['--project=slow*'],
  '--pooled': ['--project=pooled'],
  '--release': ['--project=release*'],
  '--no-checks': [],
};

const args = process.argv.slice(2);
const vitestArgs = args.flatMap((arg) => FLAGS[arg] ?? arg);

// The checks run beside the tests, and print their lines at the end.
const lines: string[] = [];
const [checks, tests] = await Promise.all([
  args.some((arg) => arg in FLAGS)
    ? { passed: 0, failed: 0, skipped: 0 }
    : runChecks((text) => lines.push(text)),
  runVitest(vitestArgs.length === 0 ? QUICK : vitestArgs),
]);
for (const line of lines) console.log(line);
const passed = checks.passed + tests.passed;
const failed = checks.failed + tests.failed;
const skipped = checks.skipped + tests.skipped;
console.log(`${passed} passed, ${failed} failed${skipped === 0 ? '' : `, ${skipped} skipped`}`);
process.exitCode = failed === 0 ? 0 : 1;
