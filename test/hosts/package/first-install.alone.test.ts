/**
 * What a new user does, in an empty folder and with each package manager: install the package as the
 * docs say, run `init`, and run a job and a workflow under `leasehold dev`. The clone has the last
 * commit, without the changes in this working tree.
 */
import { execFileSync } from 'node:child_process';
import { appendFileSync, chmodSync, existsSync, globSync, mkdirSync, mkdtempSync } from 'node:fs';
import { readFileSync, realpathSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { delimiter, dirname, join } from 'node:path';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';

import { freePort } from '../../../infra/dev/processes.ts';
import { readIfPresent, ROOT } from '../../../infra/generate/source-files.ts';
import { plainEnvironment } from '../../repo/start/checkout.ts';
import { startProgram } from '../../support/program.ts';
import { ONE_THREAD } from './support/app.ts';

/** The job of `init` is a workflow. This adds a plain job, which has a worker of its own. */
const PLAIN_JOB = `
const { defineJob } = await import('leasehold');
const { leasehold } = await import('leasehold/node');
const double = defineJob({ type: 'double', run: () => 2 * 21 });
const own = leasehold({ name: 'sums', jobs: [double] });
await own.start();
console.log('The result is', await own.result(await own.enqueue(double)));
`;

const LONG_MS = 1_200_000;
const TOOLS = [
  'npm11@npm:npm@11.21.3',
  'npm12@npm:npm@12.2.3',
  'pnpm@12.32.0',
  'bun@1.5.0',
  'node@24.24.1',
];
const PROGRAMS = {
  'npm 11': { npm: 'npm11/bin/npm-cli.js' },
  'npm 12': { npm: 'npm12/bin/npm-cli.js' },
  pnpm: { pnpm: '.bin/pnpm' },
  Bun: { bun: '.bin/bun' },
  'Node 24': { node: 'node/bin/node' },
};
type Tool = keyof typeof PROGRAMS;

const [PACK = '', INSTALL = ''] =
  /```sh\n(.*)\n(.*)/.exec(readIfPresent('README.md') ?? '')?.slice(1) ?? [];
const TARBALL = INSTALL.replace('npm i ', '');
const top = mkdtempSync(join(realpathSync(tmpdir()), 'leasehold-first-'));
const clone = join(top, 'leasehold');
afterAll(() => rmSync(top, { recursive: true, force: true }), LONG_MS);

beforeAll(async () => {
  chmodSync(top, 0o755); // Postgres may run as another user
  execFileSync('git', ['clone', '--quiet', '--depth=1', `file://${ROOT}`, clone]);
  const allowScripts = { bun: true, node: true, pnpm: true };
  await openFolder('tools', [], { allowScripts }).run(`npm i --prefer-offline ${TOOLS.join(' ')}`);
}, LONG_MS);

let packing: Promise<string> | undefined;

/** Runs the README's first command, once, because it builds the package. */
function pack(): Promise<string> {
  const { cwd, run } = openFolder('packed', ['npm 12', 'Node 24']);
  return (packing ??= run(PACK).then(() => join(cwd, TARBALL)));
}

test.for<[Tool, string]>([
  ['npm 11', INSTALL],
  ['npm 12', INSTALL],
  ['pnpm', `pnpm add ${TARBALL}`],
  ['Bun', `bun add ${TARBALL}`],
])(
  '%s installs the tarball without a warning, and it runs a job and a workflow',
  { timeout: LONG_MS },
  async ([manager, command]) => {
    const app = openFolder(`tarball-${manager.replace(' ', '')}`, [manager]);
    writeFileSync(join(app.cwd, TARBALL), readFileSync(await pack()));
    expect(await app.run(command)).not.toMatch(/warn|blocked|ignored/i);
    await expectWorkingPackage(app);
  },
);

test('packing leaves the clone as it was', { timeout: LONG_MS }, async () => {
  await pack();
  expect(execFileSync('git', ['status', '--short'], { cwd: clone, encoding: 'utf8' })).toBe('');
});

test.for<[string, Tool[], string]>([
  ['npm 11 on Node 24', ['npm 11', 'Node 24'], 'npm i <URL>'],
  ['npm 12', ['npm 12'], 'npm i --allow-git=root <URL>'],
  ['pnpm', ['pnpm'], 'pnpm add --allow-build=leasehold@<URL> <URL>'],
  ['Bun', ['Bun'], 'bun add --trust <URL>'],
])(
  '%s installs from a git URL, and it runs a job and a workflow',
  { timeout: LONG_MS },
  async ([name, tools, command]) => {
    expect(readIfPresent('docs/start.md')).toContain(`\`${command}\``);
    const app = openFolder(`git-${name.replaceAll(' ', '')}`, tools);
    await app.run(command.replaceAll('<URL>', `git+file://${clone}`));
    await expectWorkingPackage(app);
  },
);

test('the scripts for development refuse Node 24, and say why', async () => {
  const { run } = openFolder('development', ['Node 24']);
  await expect(run('cd ../leasehold && npm test')).rejects.toThrow('needs Node 26 or later');
});

async function expectWorkingPackage({ cwd, start, run }: ReturnType<typeof openFolder>) {
  expect(listDeadLinks(join(cwd, 'node_modules/leasehold'))).toEqual([]);
  const port = await freePort();
  const printed = await run('node_modules/.bin/leasehold init --host server --yes');
  const [command, server = ''] = /leasehold dev -- \S+ .*?(src\S+)/.exec(printed) ?? [];
  appendFileSync(join(cwd, server), PLAIN_JOB);

  const dev = start(`PORT=${port} exec node_modules/.bin/${command}`);
  onTestFinished(async () => {
    dev.signal('SIGINT');
    await dev.exit;
  });
  await dev.until('The result is 42');
  const body = JSON.stringify({ email: 'ada@example.com' });
  const response = await fetch(`http://127.0.0.1:${port}/signup`, { method: 'POST', body });
  expect(await response.text()).toBe('Check your inbox.');
  await dev.until('Tips for ada@example.com.');
  expect(dev.output().match(/Welcome, ada@example\.com!/g)).toHaveLength(1);
}

function listDeadLinks(folder: string): string[] {
  const pages = globSync(
    [
      '{README,CHANGELOG,SECURITY}.md',
      'docs/*.{md,txt}',
      'docs/{guides,run,reference,internals,skills}/**/*.md',
    ],
    { cwd: folder },
  );
  expect(pages.length).toBeGreaterThan(50);
  return pages.flatMap((page) => {
    const text = readFileSync(join(folder, page), 'utf8').replaceAll(/^ *```[^]*?^ *```$/gm, '');
    return [...text.matchAll(/(?:\]\(|\bsrc(?:set)?=")([^()"\s#:]+)[#)"]/g)]
      .filter(([, link = '']) => !existsSync(join(folder, dirname(page), link)))
      .map(([, link]) => `${page}: ${link}`);
  });
}

/** Creates an app's folder next to the clone. Its commands find these tools before the machine's own. */
function openFolder(name: string, tools: readonly Tool[], manifest = {}) {
  const cwd = join(top, name);
  const bin = join(top, `${name}-bin`);
  if (!existsSync(cwd)) {
    for (const folder of [cwd, bin]) mkdirSync(folder);
    writeFileSync(join(cwd, 'package.json'), JSON.stringify({ name: 'shop', ...manifest }));
    for (const [program, path] of tools.flatMap((tool) => Object.entries(PROGRAMS[tool])))
      symlinkSync(realpathSync(join(top, 'tools/node_modules', path)), join(bin, program));
  }
  const plain = plainEnvironment();
  const PATH = [bin, plain['PATH']].join(delimiter);
  const env = { ...plain, ...ONE_THREAD, PATH, INIT_CWD: cwd, npm_config_prefer_offline: 'true' };
  const start = (line: string) => startProgram('sh', ['-c', line], { cwd, env });
  const run = async (line: string) => {
    const program = start(line);
    if ((await program.exit) !== 0) throw new Error(`${line} failed:\n${program.output()}`);
    return program.output();
  };
  return { cwd, start, run };
}
