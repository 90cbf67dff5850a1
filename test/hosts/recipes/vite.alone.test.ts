/** The recipes that need Vite, as their pages print them. */
import { parse } from 'jsonc-parser';
import { expect, test } from 'vitest';
import { expectHotReload, startDevServer } from './support/dev-server.ts';
import {
  expectWorkingApp,
  installRecipe,
  LONG,
  readJobsFile,
  readRecipe,
} from './support/recipe.ts';
import { createKitFiles, KIT, VITE, WRANGLER } from './support/templates.ts';

const PAGE = 'start-frameworks.md';
const inWorkers = readJobsFile(PAGE, 'leasehold/cloudflare');
const plugin = readRecipe(PAGE, 'The Cloudflare Vite plugin');
const kit = readRecipe(PAGE, 'SvelteKit');

/** A Worker with the files and the settings of the page. */
function createWorkerFiles(more: object = {}) {
  const { files } = readRecipe(PAGE, 'Cloudflare Workers');
  const settings = parse(files['wrangler.jsonc'] ?? '') as object;
  return {
    ...files,
    'src/index.js': "export default { fetch: () => new Response('Shop') };",
    'wrangler.jsonc': JSON.stringify({
      name: 'shop',
      compatibility_date: '2026-11-01',
      ...settings,
      ...more,
    }),
  };
}

test('SvelteKit works in development, after edits, and built', LONG, async () => {
  const source = readJobsFile(PAGE);
  const app = await installRecipe(
    { ...createKitFiles('node'), ...kit.files, 'src/jobs.js': source },
    [...KIT, '@sveltejs/adapter-node@6.0.6'],
  );
  await app.run('npx', ['vite', 'build']);
  const built = await startDevServer(app, 'npx leasehold dev -- env HOST=127.0.0.1 node build');
  await expectWorkingApp(built.served, built.db);
  // Its own handler of SIGTERM stops the worker, so the process ends by itself.
  await built.stop();
  expect(built.served.output()).not.toMatch(/"level":"error"/);
  const { served, db } = await startDevServer(app, kit.commands[0]);
  await expectWorkingApp(served, db);
  await expectHotReload(app, served, source);
});

test(
  'the Cloudflare Vite plugin gets the variables of leasehold dev, also beside .dev.vars',
  LONG,
  async () => {
    const { assets } = parse(plugin.files['wrangler.jsonc'] ?? '') as { assets: object };
    const app = await installRecipe(
      {
        ...createWorkerFiles({
          assets: { ...assets, not_found_handling: 'single-page-application' },
        }),
        'src/jobs.js': inWorkers,
        '.dev.vars': 'MAIL_KEY=test',
        'index.html': '<h1>Shop</h1>',
        'vite.config.js': `import { cloudflare } from '@cloudflare/vite-plugin';
export default { plugins: [cloudflare({ inspectorPort: false })] };`,
      },
      [VITE, WRANGLER, '@cloudflare/vite-plugin@1.72.0'],
    );
    const { served, db } = await startDevServer(app, plugin.commands[0]);
    await expectWorkingApp(served, db);
    expect(served.output()).not.toContain('hides the dashboard');
  },
);

test(
  'SvelteKit generates the Worker: jobs run under vite dev, and in the built Worker',
  LONG,
  async () => {
    const { files, commands } = readRecipe(PAGE, 'A framework that generates the Worker');
    const wrangler = {
      name: 'shop',
      main: '.svelte-kit/cloudflare/_worker.js',
      compatibility_date: '2026-11-01',
      assets: { binding: 'ASSETS', directory: '.svelte-kit/cloudflare' },
      migrations: [{ tag: 'leasehold', new_sqlite_classes: ['LeaseholdTimer'] }],
    };
    const app = await installRecipe(
      {
        ...createKitFiles('cloudflare'),
        ...kit.files,
        ...files,
        'src/jobs.js': inWorkers,
        'wrangler.jsonc': JSON.stringify(wrangler),
      },
      [...KIT, WRANGLER, '@sveltejs/adapter-cloudflare@8.0.4'],
    );
    await app.run('sh', ['-c', `${commands[1]} --dry-run`]);
    const built = await startDevServer(app, 'npx leasehold dev -- wrangler dev worker.js');
    await expectWorkingApp(built.served, built.db);
    await built.stop();
    const { served, db } = await startDevServer(app, commands[0]);
    await expectWorkingApp(served, db);
    await expectHotReload(app, served, inWorkers);
    expect(served.output()).not.toMatch(/wake_failed|start_failed/);
  },
);

test("the recipe for Cloudflare's Vitest plugin passes in random order", LONG, async () => {
  const { files, commands } = readRecipe('reference/testing.md', 'Test inside of Workers');
  const app = await installRecipe(
    {
      ...createWorkerFiles(),
      ...files,
      'src/jobs.js': inWorkers,
      'test/again.test.js': files['test/worker.test.js'] ?? '',
    },
    [VITE, WRANGLER, 'vitest@5.1.2', '@cloudflare/vitest-plugin@1.11.3'],
  );
  for (const seed of [1, 2, 3]) {
    const output = await app.run(
      'sh',
      ['-c', `${commands[1]} --sequence.shuffle --sequence.seed=${seed}`],
      { NO_COLOR: '1' },
    );
    expect(output).toContain('6 passed');
  }
});
