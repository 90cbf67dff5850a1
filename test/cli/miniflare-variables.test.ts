/** What `leasehold dev` gives to Cloudflare's tools. test/hosts/recipes/remote-database.release.test.ts runs each of those tools. */
import { execFileSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import { findAppDatabase, toVariables } from '../../infra/dev/app-database.ts';
import { checkSinglePage, checkWrangler, toWorkerEnvironment } from '../../infra/dev/cloudflare.ts';
import { dev, nodeOptions } from '../../infra/dev/dev.ts';
import { ROOT } from '../../infra/dev/state-folder.ts';

type Files = Readonly<Record<string, string>>;
const OURS = 'postgres://dev:dev@127.0.0.1:2/leasehold';
const REAL = 'postgres://app:secret@db.example.com/shop';
const STATS = 'postgres://app:secret@db.example.com/stats';

function createFolder(files: Files): string {
  const folder = mkdtempSync(join(tmpdir(), 'leasehold-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  for (const [path, text] of Object.entries(files)) {
    mkdirSync(dirname(join(folder, path)), { recursive: true });
    writeFileSync(join(folder, path), text);
  }
  return folder;
}

/** A tool that starts a Worker with these variables, and prints what the Worker sees. It then checks its own options. */
const toTool = (variables: object, library = 'miniflare') => `
  import assert from 'node:assert';
  import { convertV4MiniflareOptions, Miniflare } from '${library}';
  const script = 'export default { fetch: (_, env) => Response.json(env) }';
  const options = convertV4MiniflareOptions({ modules: true, script, cf: false, bindings: ${JSON.stringify(variables)} });
  const before = JSON.stringify(options);
  const miniflare = new Miniflare(options);
  try {
    await miniflare.setOptions(options);
    console.log(await (await miniflare.dispatchFetch('http://localhost')).text());
  } finally {
    await miniflare.dispose();
  }
  assert.equal(JSON.stringify(options), before);`;

function runTool(files: Files, shell: Files = {}, after: Files = {}): unknown {
  const folder = createFolder(files);
  symlinkSync(join(ROOT, 'node_modules'), join(folder, 'node_modules'));
  const own = findAppDatabase(folder, shell);
  const given = { ...shell, ...toVariables(own, OURS), DATABASE_URL: OURS };
  const forWorkers = toWorkerEnvironment(given, { own, stateFolder: folder });
  const env = {
    ...given,
    ...forWorkers,
    NODE_OPTIONS: nodeOptions({}),
    PATH: process.env['PATH'],
    ...after,
  };
  return JSON.parse(
    execFileSync(process.execPath, ['tool.mjs'], {
      cwd: folder,
      env,
      encoding: 'utf8',
      stdio: 'pipe',
    }),
  );
}

test.for<[string, Files, object, object]>([
  ['no variables', {}, {}, {}],
  [
    'other names for its DATABASE_URL',
    {},
    {
      DATABASE_URL: REAL,
      ADMIN: REAL.replace('app:', 'admin:').replace('.com', '.com:5432'),
      ALL: { urls: [REAL] },
    },
    { ADMIN: OURS, ALL: { urls: [OURS] } },
  ],
  [
    'a usual name that dev has not seen',
    {},
    { POSTGRES_URL: REAL, STATS },
    { POSTGRES_URL: OURS, STATS },
  ],
  [
    'its only database under a name of its own',
    {},
    { SHOP: REAL, KEY: 'a' },
    { SHOP: OURS, KEY: 'a' },
  ],
  [
    'the database of .env under another name',
    { '.env': `DATABASE_URL=${REAL}` },
    { SHOP: REAL, STATS },
    { SHOP: OURS, STATS },
  ],
  [
    'the database of .env.staging, whose DATABASE_URL the tool has already replaced',
    { '.env.staging': `DATABASE_URL=${REAL}` },
    { DATABASE_URL: OURS, SHOP: REAL },
    { SHOP: OURS },
  ],
  ['only a second database', { '.env': `DATABASE_URL=${REAL}` }, { STATS }, { STATS }],
  ['a database for tests', {}, { TEST_DATABASE_URL: STATS }, { TEST_DATABASE_URL: STATS }],
])('a Worker with %s gets our database, and nothing else changes', ([, files, own, expected]) => {
  expect(runTool({ ...files, 'tool.mjs': toTool(own) }, { SECRET_OF_THE_SHELL: 'x' })).toEqual({
    DATABASE_URL: OURS,
    ...expected,
  });
});

test('a Worker gets our database even if a .env file has overridden the environment', () => {
  expect(runTool({ 'tool.mjs': toTool({}) }, {}, { DATABASE_URL: REAL })).toEqual({
    DATABASE_URL: OURS,
  });
});

test('a tool with its own copy of Miniflare starts no Worker, and the output says why', () => {
  const source = join(ROOT, 'node_modules/miniflare/dist/src/index.js');
  const files = {
    'bundle.cjs': `__dirname = ${JSON.stringify(dirname(source))};\n${readFileSync(source, 'utf8')}`,
    'tool.mjs': toTool({ DATABASE_URL: REAL }, './bundle.cjs'),
  };
  expect(() => runTool(files)).toThrow(
    'The variables of "leasehold dev" did not reach this Worker',
  );
});

test("the user's own workerd still runs", () => {
  const path = join(createFolder({}), 'own-workerd');
  writeFileSync(path, '#!/bin/sh\ncat >/dev/null\necho "my own workerd" >&2\nexit 1', {
    mode: 0o755,
  });
  expect(() => runTool({ 'tool.mjs': toTool({}) }, { MINIFLARE_WORKERD_PATH: path })).toThrow(
    'my own workerd',
  );
});

test.each(['--require ./own.cjs', '--require=./own.cjs', '-r "./my own.cjs"'])(
  'the preload in %s runs once, also if only the last --require is kept, as by Next.js',
  (given) => {
    const folder = createFolder({
      'own.cjs': 'console.log("own")',
      'my own.cjs': 'console.log("own")',
    });
    const all = nodeOptions({ NODE_OPTIONS: given });
    expect(all.match(/--require=/g)).toHaveLength(2);
    const args = [
      '-p',
      'Object.keys(require.cache).some((path) => path.endsWith("miniflare-variables.cjs"))',
    ];
    for (const kept of [all, all.slice(all.lastIndexOf('--require='))]) {
      const options = { env: { NODE_OPTIONS: kept }, cwd: folder, encoding: 'utf8' } as const;
      expect(execFileSync(process.execPath, args, options).trim()).toBe('own\ntrue');
    }
  },
);

const withWrangler = (version: string): string =>
  createFolder({
    'package.json': '{ "scripts": { "dev": "wrangler dev" } }',
    'node_modules/wrangler/package.json': JSON.stringify({ version }),
  });

test('an old wrangler stops dev', async () => {
  const folder = withWrangler('4.86.0');
  const run = dev({ command: ['npm', 'run', 'dev'], folder, env: {}, print: () => undefined });
  await expect(run).rejects.toThrow(
    'needs wrangler 4.120 or later, but this app has 4.86.0. To update it',
  );
  expect(checkWrangler(withWrangler('4.120.0'))).toBeUndefined();
});

test.for([
  ['wrangler.jsonc', '', '"run_worker_first"'],
  ['wrangler.jsonc', '"run_worker_first": ["/leasehold/*"]', undefined],
  ['wrangler.toml', '# run_worker_first = true', '"run_worker_first"'],
  ['wrangler.toml', 'run_worker_first = true', undefined],
  ['cloudflare.config.ts', "runWorkerFirst: ['/api/*']", 'runWorkerFirst'],
  ['cloudflare.config.ts', "runWorkerFirst: ['/*']", undefined],
] as const)('for a single-page app whose %s has "%s", dev suggests %s', ([file, setting, key]) => {
  const text = file.endsWith('.toml')
    ? `[assets]\nnot_found_handling = "single-page-application"\n${setting}`
    : `{ "assets": { "not_found_handling": "single-page-application", ${setting} } }`;
  const advice = checkSinglePage(createFolder({ [file]: text }));
  expect(advice?.match(/ in (\S+): (\S+):/)?.slice(1)).toEqual(key && [file, key]);
});
