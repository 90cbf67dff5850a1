/**
 * Runs the tests, and starts and stops all that they need. `vitest.config.ts` says which test is in which group.
 *
 * - `npm test`: the core, in a few minutes.
 * - `npm test -- --slow`: all else that a change must pass, such as large tables of cases, hosts,
 *   the browser, installations and kills.
 * - `npm test -- --pooled`: the tests of the database behind PgBouncer.
 * - `npm test -- --release`: exact counts, simulations, brokers, more hosts, frameworks and examples.
 * - `npm test -- --crash`, `npm test -- --boundary`: the crash tests of the queue, or the boundary tests of the outbox.
 * - `npm test -- <file>`: the tests of a file or folder, whichever group they are in.
 *
 * The last line is `N passed, N failed`, with `, N skipped` where tests were skipped. The exit code says the same.
 * The lines before it name the skipped tests. Those of other groups don't count.
 */
import { runVitest } from './support/run-vitest.ts';
import { listTests, TEST_LISTS } from './support/test-lists.ts';

const GROUPS: Readonly<Record<string, readonly string[]>> = {
  '--slow': ['--project=slow*'],
  '--pooled': ['--project=pooled'],
  '--release': ['--project=release*'],
  ...Object.fromEntries(
    TEST_LISTS.map((name) => [`--${name}`, listTests(name).flatMap(({ files }) => files)]),
  ),
};

const args = process.argv.slice(2).flatMap((arg) => GROUPS[arg] ?? arg);
// The quick group is faster if Node loads the TypeScript itself. Watch mode and the mocks of hosts need Vite's loader.
if (args.length === 0) args.push('--experimental.viteModuleRunner=false');
const lists = TEST_LISTS.filter((name) => process.argv.includes(`--${name}`));
const titles = lists.length > 0 ? new RegExp(`(?:${lists.join('|')}) test \\(`) : undefined;
const { passed, failed, skipped, leftOut } = await runVitest(args, titles);
for (const line of leftOut) console.log(`Left out: ${line}`);
console.log(`${passed} passed, ${failed} failed${skipped === 0 ? '' : `, ${skipped} skipped`}`);
process.exitCode = failed === 0 ? 0 : 1;
