/**
 * What a new user does, in an empty folder and on the machine's own Node: install the package, run
 * `init`, and run a job and a workflow under `leasehold dev`. The clone has the last commit, without
 * the changes in this working tree.
 */
import { execFileSync } from 'node:child_process';
import { appendFileSync, chmodSync, mkdtempSync, realpathSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import { freePort } from '../../../infra/dev/processes.ts';
import { ROOT } from '../../../infra/generate/source-files.ts';
import { plainEnvironment } from '../../repo/start/checkout.ts';
import { startProgram } from '../../support/program.ts';
import { ONE_THREAD } from './support/app.ts';
import { packedPackage } from './support/packed-package.ts';

/** The job of `init` is a workflow. This adds a plain job, which has a worker of its own. */
const PLAIN_JOB = `
const { defineJob } = await import('leasehold');
const { leasehold } = await import('leasehold/node');
const double = defineJob({ type: 'double', run: () => 2 * 21 });
const own = leasehold({ name: 'sums', jobs: [double] });
await own.start();
console.log('The result is', await own.result(await own.enqueue(double)), 'on Node', process.version);
`;

const SOURCES = {
  'the tarball': packedPackage,
  'a git URL': async () => {
    const clone = makeFolder();
    execFileSync('git', ['clone', '--quiet', '--depth=1', `file://${ROOT}`, clone]);
    return `git+file://${clone}`;
  },
};

test.for(Object.entries(SOURCES))(
  'installed from %s, the package runs a job and a workflow',
  { timeout: 1_800_000 },
  async ([, findSource]) => {
    const cwd = makeFolder();
    const port = await freePort();
    const env = {
      ...plainEnvironment(),
      ...ONE_THREAD,
      PORT: String(port),
    };
    const start = (line: string) => startProgram('sh', ['-c', line], { cwd, env });
    const run = async (line: string) => {
      const program = start(line);
      if ((await program.exit) !== 0) throw new Error(`${line} failed:\n${program.output()}`);
      return program.output();
    };

    await run('npm init -y');
    await run(`npm i --prefer-offline '${await findSource()}'`);
    const printed = await run('npx leasehold init --host server --yes');
    const [command, server = ''] = /npx leasehold dev -- node .*?(src\S+)/.exec(printed) ?? [];
    appendFileSync(join(cwd, server), PLAIN_JOB);

    const dev = start(`exec ${command}`);
    onTestFinished(async () => {
      dev.signal('SIGINT');
      await dev.exit;
    });
    await dev.until(`The result is 42 on Node ${(await run('node --version')).trim()}`);
    await dev.until('Ready.');
    const body = JSON.stringify({ email: 'ada@example.com' });
    const response = await fetch(`http://127.0.0.1:${port}/signup`, { method: 'POST', body });
    expect(await response.text()).toBe('Check your inbox.');
    await dev.until('Tips for ada@example.com.');
    expect(dev.output().match(/Welcome, ada@example\.com!/g)).toHaveLength(1);
  },
);

function makeFolder(): string {
  const folder = mkdtempSync(join(realpathSync(tmpdir()), 'leasehold-first-'));
  chmodSync(folder, 0o755); // Postgres may run as another user
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  return folder;
}
