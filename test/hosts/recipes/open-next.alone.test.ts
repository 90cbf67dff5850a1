/** Next.js on Cloudflare as `leasehold init` writes it: under `next dev`, and built by OpenNext in workerd. */
import { expect, test } from 'vitest';
import type { App } from '../package/support/app.ts';
import { IS_NEWEST } from '../package/support/newest.ts';
import { createTestDatabase } from '../../support/database.ts';
import { expectHotReload, startDevServer } from './support/dev-server.ts';
import {
  expectOutput,
  expectWorkingApp,
  installRecipe,
  post,
  readJobsFile,
  readRecipe,
  type Served,
} from './support/recipe.ts';
import { TEMPLATES } from './support/templates.ts';

const PAGE = 'start-frameworks.md';
const NAME = 'Next.js on Cloudflare';
const { files, packages = [], manifest, flags } = TEMPLATES[NAME] ?? {};
const JOBS = readJobsFile(PAGE, 'leasehold/cloudflare').replace(
  /export const jobs = .*/,
  `export const remind = defineJob({ type: 'remind', run: (job, ctx) => console.log('Visit ' + ctx.env.SHOP) });
export const jobs = leasehold({ jobs: [sendWelcome, remind] });`,
);

test(
  `${NAME}: jobs run in development and built, but not in the build`,
  // OpenNext 1.20.18 appends a function `requireChunk`, which replaces that of Next.js 16.5, so
  // `import()` registers nothing. Once this passes, drop the warnings of `init` and the recipe.
  { timeout: 600_000, fails: IS_NEWEST },
  async ({ onTestFinished }) => {
    const [dev, build = ''] = readRecipe(PAGE, NAME).commands;
    // Only one `leasehold dev` runs in a folder, and both wait for their delay side by side.
    const [built, edited] = [await setUp(), await setUp()];

    const unused = await createTestDatabase({ clock: 'running' });
    onTestFinished(() => unused.drop());
    await unused.pool.query(
      `select leasehold.enqueue(leasehold.new_job_id(), 'remind', 'remind', '{}')`,
    );
    await built.run('sh', ['-c', `npx leasehold dev -- ${build}`], { DATABASE_URL: unused.pgUrl });
    const { rows } = await unused.pool.query('select type from leasehold.job_events');
    expect(rows).toEqual([{ type: 'created' }]);

    const check = async (app: App, command: string): Promise<Served> => {
      const { served, db } = await startDevServer(app, command);
      await expectWorkingApp(served, db);
      expect((await post(served, '/remind', {})).status).toBe(200);
      expect((await fetch(`${served.url}/leasehold/`)).status).toBe(200);
      await expectOutput(served, 'Visit Corner shop');
      expect(served.output()).not.toMatch(/wake_failed|start_failed/);
      return served;
    };
    const [inDev] = await Promise.all([
      check(edited, `${dev} ${flags}`),
      check(built, 'npx leasehold dev -- wrangler dev'),
    ]);
    await expectHotReload(edited, inDev, JOBS);
  },
);

async function setUp(): Promise<App> {
  const allowScripts = { esbuild: true, workerd: true };
  const app = await installRecipe(
    { ...files, 'package.json': JSON.stringify({ ...manifest, allowScripts }) },
    packages,
  );
  await app.run('npx', ['leasehold', 'init', '--yes']);
  app.write({
    'package-lock.json': '{}', // OpenNext finds the top of the app by it
    'src/jobs.js': JOBS,
    'src/app/remind/route.js': `import { jobs, remind } from '../../jobs.js';
export const POST = async () => Response.json(await jobs.enqueue(remind, {}, { delay: '40 s' }));`,
  });
  return app;
}
