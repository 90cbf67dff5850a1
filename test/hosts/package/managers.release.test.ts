/** Each package manager installs the package in an app with old packages. They stay as they are, and the first job runs. */
import { chmodSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, test, vi } from 'vitest';
import type { TestContext } from 'vitest';

import { createApp } from './support/app.ts';
import { packedPackage } from './support/packed-package.ts';

vi.setConfig({ testTimeout: 600_000 });

const tarball = readFileSync(await packedPackage());
const tools = await createApp(
  { 'package.json': JSON.stringify({ allowScripts: { bun: true, pnpm: true } }) },
  ['pnpm@12.30.1', 'bun@1.5.0', 'yarn@1.22.22', '@yarnpkg/cli-dist@4.19.0'],
);
afterAll(() => tools.remove());
const registry = (await tools.run('npm', ['config', 'get', 'registry'])).trim();
const bin = (path: string): string => join(tools.folder, 'node_modules', path);

const OLD = {
  '@opentelemetry/api': '1.0.0-rc.3',
  '@types/node': '20.14.0',
  '@vercel/queue': '0.0.0-alpha.23',
  react: '18.2.0',
  typescript: '5.4.5',
};
/** As in the lock file of an app with `ai` 4. Later versions don't load beside its zod. */
const LOCKED = { 'zod-to-json-schema': '3.23.5' };
const COMPILER = {
  module: 'commonjs',
  moduleResolution: 'node',
  target: 'es2020',
  strict: true,
  skipLibCheck: true,
  outDir: 'dist',
};
const FIRST_JOB = `const { jobs, sendWelcome } = require('./dist/jobs.js');
const { log } = console;
console.log = (line) => { log(line); if (String(line).startsWith('Welcome')) process.exit(); };
jobs.enqueue(sendWelcome, { to: 'ada@example.com' }).then(() => jobs.start());`;
const PEERS = `import { durable } from 'leasehold/ai';
import { vercelQueues } from 'leasehold/vercel-queues';
for (const use of [durable, () => vercelQueues.messageQueue]) try { use(); } catch (error) { console.log(error.message); }`;

test.concurrent.for([
  ['npm', 'npm', '4.3.19', '3.23.8'],
  ['pnpm', bin('.bin/pnpm'), '5.0.60', '3.25.76'],
  ['Yarn 1', bin('yarn/bin/yarn.js'), '4.3.19', '3.24.1'],
  ["Yarn with Plug'n'Play", bin('@yarnpkg/cli-dist/bin/yarn.js'), '5.0.60', '3.25.76'],
  ['Bun', bin('.bin/bun'), '6.0.100', '3.25.76'],
] as const)(
  '%s installs beside old peers, and the first job runs',
  async ([, manager, ai, zod], { expect, onTestFinished }) => {
    const folder = mkdtempSync(join(tmpdir(), 'leasehold-old-app-'));
    chmodSync(folder, 0o755); // Postgres may run as another user
    onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
    const dependencies = { ...OLD, ai, zod, hono: '4.4.0', '@hono/node-server': '1.11.0' };
    const scripts = {
      trial: 'leasehold init --yes && tsc && node peers.mjs && leasehold dev -- node first-job.js',
    };
    const files = {
      'package.json': JSON.stringify({
        name: 'shop',
        private: true,
        dependencies,
        scripts,
        overrides: LOCKED,
        resolutions: LOCKED,
      }),
      'tsconfig.json': JSON.stringify({ compilerOptions: COMPILER }),
      '.yarnrc': `registry "${registry}"`,
      '.yarnrc.yml': `npmRegistryServer: ${registry}\nenableTelemetry: false`,
      'first-job.js': FIRST_JOB,
      'peers.mjs': PEERS,
      'leasehold.tgz': tarball,
    };
    for (const [path, content] of Object.entries(files)) writeFileSync(join(folder, path), content);
    const run = (args: string) =>
      // Yarn 1 would take an earlier tarball of the same name from its shared cache.
      tools.run('sh', ['-c', `cd '${folder}' && '${manager}' ${args}`], {
        YARN_CACHE_FOLDER: join(folder, '.cache'),
        INIT_CWD: folder, // Bun would pass on that of `npm test`
      });

    await run('add leasehold@file:./leasehold.tgz');
    expect(JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8'))).toMatchObject({
      dependencies,
    });
    const output = await run('run trial');
    expect(output).toContain('Install ai@7');
    expect(output).toContain('needs @vercel/queue 0.11');
    expect(output).toContain('Welcome, ada@example.com!');
  },
);

test('npm updates no locked package of an app with ranges', async ({ expect, onTestFinished }) => {
  const { run, read } = createEmptyApp(onTestFinished);
  const readVersions = (): Record<string, string> => {
    const { packages } = JSON.parse(read('package-lock.json')) as {
      packages: Record<string, { version: string }>;
    };
    return Object.fromEntries(Object.entries(packages).map(([path, one]) => [path, one.version]));
  };
  await run('npm i --save-exact=false zod@4.0.5 hono@4.10.3 pg@8.11.0');
  const before = readVersions();
  await run('npm i ./leasehold.tgz');
  expect(readVersions()).toMatchObject(before);
});

test('pnpm 10 leaves zod 3 to a package that has it only as a peer', async ({
  expect,
  onTestFinished,
}) => {
  const { run, read } = createEmptyApp(onTestFinished);
  for (const added of ['ai@4.3.19', './leasehold.tgz']) {
    await run(`npx --yes pnpm@10.12.1 add ${added}`);
    expect(read('pnpm-lock.yaml')).toMatch(/version: 4\.3\.19.*\(zod@3\./);
  }
});

function createEmptyApp(onTestFinished: TestContext['onTestFinished']) {
  const folder = mkdtempSync(join(tmpdir(), 'leasehold-old-app-'));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  writeFileSync(join(folder, 'package.json'), '{}');
  writeFileSync(join(folder, 'leasehold.tgz'), tarball);
  return {
    run: (line: string) => tools.run('sh', ['-c', `cd '${folder}' && ${line}`]),
    read: (path: string) => readFileSync(join(folder, path), 'utf8'),
  };
}
