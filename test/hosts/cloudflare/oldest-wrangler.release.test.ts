import { expect, onTestFinished, test } from 'vitest';

import { OLDEST_WRANGLER } from '../../../infra/dev/cloudflare.ts';
import { freePort } from '../../../infra/dev/processes.ts';
import { readIfPresent } from '../../../infra/generate/source-files.ts';
import { OWN_INSPECTOR_PORT } from '../package/support/app.ts';
import { installRecipe, LONG } from '../recipes/support/recipe.ts';
import { openDatabase } from '../support/sample-app.ts';

/** workerd evicts an object after 10 idle seconds, so this delay makes the alarm wake a new instance of the timer. */
const MAIN = `
  import { defineJob } from 'leasehold';
  import { leasehold } from 'leasehold/cloudflare';
  export { LeaseholdTimer } from 'leasehold/cloudflare';
  const remind = defineJob({ type: 'remind', run: (job, ctx) => ctx.step('log', () => console.log('Reminded.')) });
  const jobs = leasehold({ name: 'shop', jobs: [remind] });
  export default jobs.worker({ fetch: async () => Response.json(await jobs.enqueue(remind, undefined, { delay: '20 s' })) });`;

test('the oldest wrangler that we support runs a delayed job', LONG, async () => {
  const config = {
    name: 'shop',
    main: 'main.js',
    compatibility_date: '2025-11-17',
    compatibility_flags: ['nodejs_compat'],
    migrations: [{ tag: 'leasehold', new_sqlite_classes: ['LeaseholdTimer'] }],
    vars: { DATABASE_URL: (await openDatabase()).httpUrl },
  };
  const files = { 'main.js': MAIN, 'wrangler.json': JSON.stringify(config) };
  const app = await installRecipe(files, [`wrangler@${OLDEST_WRANGLER}.0`]);
  const port = await freePort();
  const dev = app.start('node_modules/.bin/wrangler', [
    'dev',
    '--ip=127.0.0.1',
    `--port=${port}`,
    OWN_INSPECTOR_PORT,
  ]);
  onTestFinished(async () => {
    dev.signal('SIGKILL');
    await dev.exit;
  });
  await expect.poll(() => dev.output(), { timeout: 60_000 }).toContain('Ready on');
  expect(await (await fetch(`http://127.0.0.1:${port}`)).json()).toMatchObject({
    outcome: 'created',
  });
  await expect.poll(() => dev.output(), { timeout: 60_000 }).toContain('Reminded.');
  expect(readIfPresent('docs/reference/versions.md')).toContain(`wrangler ${OLDEST_WRANGLER} `);
});
