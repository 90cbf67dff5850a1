/** The samples of docs/guides/define-jobs.md, as the page prints them. */
import { stripTypeScriptTypes } from 'node:module';
import { runInThisContext } from 'node:vm';
import { expect, test } from 'vitest';
import * as z from 'zod';

import { defineJob } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import type { NodeJobs, NodeOptions } from '../../../functions/package/node.ts';
import { readIfPresent } from '../../../infra/generate/source-files.ts';
import { readSample } from '../../hosts/support/sample-app.ts';
import { advanceClock, NO_GRACE } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const PAGE = 'guides/define-jobs.md';
const db = await useDatabase();

test('a job adds one from another file, which prints what the page says', async () => {
  const { jobs, printed } = await load(['jobs/email', 'jobs/orders', 'jobs/index', 'checkout']);
  await jobs.runDue();
  const [, promised] = /You should see\*\* `(.+?)`/.exec(readIfPresent(`docs/${PAGE}`) ?? '') ?? [];
  expect(printed).toEqual([promised]);
});

test('a job that is added without its handler runs with the service', async () => {
  const { jobs, printed } = await load(
    ['jobs/sms'],
    `const jobs = leasehold({ jobs: [createSmsJob({ send: async (to) => console.log(to) })] });
     await jobs.enqueue(sendSms, { to: '+4712345678' });`,
  );
  await jobs.runDue();
  expect(printed).toEqual(['+4712345678']);
});

test('the cron starts one check every ten seconds, also across the minute', async () => {
  const { jobs, printed } = await load(
    ['jobs/prices'],
    'const jobs = leasehold({ jobs: [checkPrices, planChecks] });',
  );
  const counts: number[] = [];
  for (let tens = 0; tens < 15; tens += 1) {
    await jobs.runDue();
    counts.push(printed.splice(0).length);
    await advanceClock(db.pool, '10 s');
  }
  // The first minute begins within six rounds.
  expect(counts.join('')).toMatch(/^0{0,6}1+$/);
});

/** Runs these files of `src/` in one scope, in place of their imports, and then `more`. */
async function load(files: readonly string[], more = '') {
  const printed: string[] = [];
  const names = {
    defineJob,
    z,
    console: { log: (line: string) => void printed.push(line) },
    leasehold: (options: NodeOptions) =>
      leasehold({ ...options, database: db.pool, logger: new RecordingLog(), ...NO_GRACE }),
  };
  const code = files
    .map((file) => stripTypeScriptTypes(readSample(PAGE, `// src/${file}.ts`)))
    .join('')
    .replaceAll(/^import .*|^export /gm, '');
  const run = runInThisContext(
    `async ({ ${Object.keys(names).join()} }) => { ${code}${more}; return jobs; }`,
  ) as (given: object) => Promise<NodeJobs>;
  return { jobs: await run(names), printed };
}
