/**
 * Follows the Lambda guide with the packed package: `init`, `leasehold sam`, the app on Neon, and
 * `sam build`.
 */
import { copyFileSync, existsSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test, vi, type TestContext } from 'vitest';

import { commandLine, listProcesses } from '../../../infra/dev/processes.ts';
import { parseTemplate } from '../../../infra/dev/sam/template.ts';
import { readIfPresent } from '../../../infra/generate/source-files.ts';
import { hasPeer } from '../../support/peers.ts';
import { packedPackage } from '../package/support/packed-package.ts';
import { runSam } from '../support/lambda/sam.ts';
import { readRecipe } from './support/recipe.ts';
import { createTrial, expectDashboard, expectPrinted, POLLING, signIn } from './support/trial.ts';

type Parts = { readonly [key: string]: Parts | undefined };

const PAGE = 'run/deploy-aws.md';
const LONG = { timeout: 600_000 };
const SDK = '@aws-sdk/client-lambda@3.1205.0';
const [, INIT = '', DEV = '', CURL = ''] = readRecipe(PAGE, 'Run your first job').commands;

const APPS = {
  'an empty folder': { packages: [SDK, 'esbuild@0.28.2'], files: {} },
  // It has the versions and settings of `sam init`, after the guide's update of TypeScript.
  'a TypeScript app': {
    packages: [SDK, 'esbuild@=0.14.54', 'typescript@=5.4.5', '@types/node@=20.5.7'],
    files: {
      'tsconfig.json': JSON.stringify({
        compilerOptions: {
          target: 'es2020',
          module: 'es2015',
          moduleResolution: 'node',
          strict: true,
          noEmit: true,
          skipLibCheck: true,
        },
      }),
      'app.ts': "export const hello = async () => ({ statusCode: 200, body: 'Shop' });",
      'template.yaml': `Transform: AWS::Serverless-2016-10-31
Resources:
  Hello:
    Type: AWS::Serverless::Function
    Metadata: { BuildMethod: esbuild, BuildProperties: { EntryPoints: [app.ts] } }
    Properties:
      CodeUri: .
      Handler: app.hello
      Runtime: nodejs24.x
      Events: { Hello: { Type: Api, Properties: { Path: /hello, Method: get } } }
`,
    },
  },
};

/** Runs `init`, and replaces its files with the guide's app on Neon. */
async function setUp({ packages, files }: (typeof APPS)[keyof typeof APPS], context: TestContext) {
  const manifest = { name: 'shop', version: '1.0.0', type: 'commonjs' };
  const trial = await createTrial({ packages, files, manifest }, context);
  await trial.app.run('sh', ['-c', `${INIT} --yes`]);
  const extension = existsSync(join(trial.app.folder, 'src/jobs.ts')) ? '.ts' : '.js';
  for (const [path, text] of Object.entries(readRecipe(PAGE, 'A whole app on Neon').files))
    trial.app.write({ [path.replace('.ts', extension)]: text });
  return trial;
}

test.for(Object.entries(APPS))(
  'from %s, the guide gives a retry, a sleep, a cron and the dashboard, and survives a kill',
  LONG,
  async ([, template], context) => {
    const trial = await setUp(template, context);
    const { app, url } = trial;
    if ('tsconfig.json' in template.files) await app.run('npx', ['tsc']);
    const first = trial.start(`exec ${DEV}`);
    const headers = await signIn(first);
    expect(headers.cookie).not.toContain('__Secure'); // Safari would drop it
    const request = `${CURL.replace('localhost:3000', url)} -sS`;
    expect(await app.run('sh', ['-c', request])).toBe('Check your inbox.');
    await expectPrinted(first, 'The mail server is busy.');
    await vi.waitFor(async () => {
      const list = await fetch(`${url}/leasehold/v1/jobs?queue=email.welcome`, { headers });
      expect(await list.json()).toMatchObject({ jobs: [{ state: 'waiting' }] });
    }, POLLING);
    await expectPrinted(first, 'Welcome, ada@example.com!');

    const lock = readFileSync(join(app.folder, '.leasehold/running.json'), 'utf8');
    const started = [(JSON.parse(lock) as { pid: number }).pid];
    const all = listProcesses();
    for (const one of started)
      started.push(...all.filter(([, up]) => up === one).map(([id]) => id));
    process.kill(started[0]!, 'SIGKILL');
    await vi.waitFor(() => expect(started.map(commandLine).filter(Boolean)).toEqual([]), POLLING);

    const second = trial.start(`exec ${DEV}`);
    await expectPrinted(second, 'Tips for ada@example.com.');
    await expectPrinted(second, 'Users: 1');
    await expectDashboard(url, headers);
    expect(second.output()).not.toContain('Welcome,');
    expect(first.output() + second.output()).not.toMatch(/emulated|no permission|only a deploy/);
  },
);

test.skipIf(!hasPeer('sam')).for(Object.entries(APPS))(
  'from %s, SAM validates and builds the result, and its bundle has no emulator',
  LONG,
  async ([, template], context) => {
    const { app } = await setUp(template, context);
    // As in the guide, the tarball lies in the app's folder.
    copyFileSync(await packedPackage(), join(app.folder, 'leasehold.tgz'));
    const manifest = readFileSync(join(app.folder, 'package.json'), 'utf8');
    app.write({ 'package.json': manifest.replace(/file:[^"]*/, 'file:leasehold.tgz') });
    rmSync(join(app.folder, 'package-lock.json'), { force: true });
    const commands = readRecipe(PAGE, 'Deploy').commands.filter((line) =>
      /^sam (?:validate|build)/.test(line),
    );
    expect(commands).toHaveLength(2);
    for (const line of commands) await runSam(line.split(' ').slice(1), app.folder);
    const bundle = join(app.folder, '.aws-sam/build/LeaseholdWork/job-handlers.js');
    const text = readFileSync(bundle, 'utf8');
    expect(text).toContain('email.welcome');
    expect(text).not.toMatch(/NotAvailableLocally|AWS::Serverless|chokidar|container\.mjs/);
    const print = `console.log(Object.keys(require(${JSON.stringify(bundle)})).join())`;
    const env = { DATABASE_URL: 'postgres://a:b@127.0.0.1:2/c' };
    expect(await app.run('node', ['-e', print], env)).toContain('api,signup,work');
  },
);

test.skipIf(!hasPeer('sam'))(
  "SAM accepts the guide's lines for Scheduler",
  LONG,
  async (context) => {
    const { app } = await setUp(APPS['an empty folder'], context);
    const added = /^## EventBridge Scheduler$[^]*?```yaml\n([^]*?)```/m.exec(
      readIfPresent(`docs/${PAGE}`) ?? '',
    )?.[1];
    const merge = (a: Parts | undefined, b: Parts): unknown => {
      if (a === undefined) return b;
      if (Array.isArray(a)) return a.concat(b);
      const merged = Object.keys(b).map((key) => [key, merge(a[key], b[key]!)]);
      return { ...a, ...Object.fromEntries(merged) };
    };
    const own = readFileSync(join(app.folder, 'template.yaml'), 'utf8');
    const merged = JSON.stringify(merge(parseTemplate(own), parseTemplate(added ?? '')));
    expect(merged).toContain('AWS::Scheduler::ScheduleGroup');
    app.write({ 'template.yaml': merged });
    await runSam(['validate', '--lint'], app.folder);
  },
);
