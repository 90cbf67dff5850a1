/**
 * Both stacks for AWS, as their guides build and call them. The build follows the steps of `sam build`: it copies the function's
 * folder, installs without dev dependencies, and runs the esbuild that it finds there.
 */
import { execFile } from 'node:child_process';
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, dirname, join, resolve } from 'node:path';
import { promisify } from 'node:util';
import { expect, onTestFinished, test, vi } from 'vitest';

import { testJob } from '../../shared/jobs/registry.ts';
import { readTemplate, TEMPLATE_PATH } from '../aws/support/template.ts';
import { startCloud } from '../lambda/support/cloud.ts';
import { bufferedResponse, functionUrlEvent } from '../lambda/support/http-events.ts';
import { createLambdaStack } from '../lambda/support/stack.ts';
import { plainEnvironment } from '../start/checkout.ts';
import { createTestDatabase } from '../support/database.ts';
import { ROOT } from '../tidy/source-files.ts';
import { packedPackage } from './support/packed-package.ts';

const LONG = { timeout: 300_000 };
const SOON = { timeout: 60_000 };
/** What SAM doesn't copy, and what only a used checkout has. */
const NOT_COPIED = new Set(['.aws-sam', '.git', 'node_modules', '.leasehold', '.wrangler', 'dist']);

test(
  'the example builds, signs a user up, and survives a connection that closed in a freeze',
  LONG,
  async () => {
    const path = 'docs/examples/aws-lambda/template.yaml';
    const folder = await samBuild(path, await packedPackage());
    const database = await createTestDatabase({ clock: 'running' });
    onTestFinished(() => database.drop());
    await database.pool.query('create table users (email text)');
    const cloud = await startCloud({ retriesMs: [] });
    onTestFinished(() => cloud.close());
    const logs: string[] = [];
    const deploy = (name: string) => {
      const deployed = cloud.deploy({
        name: `app-${name.toLowerCase()}`,
        folder,
        handler: readTemplate(path).Resources[name]?.Properties['Handler'] as string,
        timeoutMs: 60_000,
        concurrency: 1,
        log: (line) => void logs.push(line),
        env: {
          DATABASE_URL: `${database.pgUrl}?application_name=${name}`,
          LEASEHOLD_WORKER_FUNCTION: 'app-work',
          LEASEHOLD_WAKE_SCHEDULE_GROUP: 'leasehold',
          LEASEHOLD_WAKE_ROLE_ARN: 'arn:aws:iam::123456789012:role/app-WakeRole',
        },
      });
      onTestFinished(() => deployed.close());
      return deployed;
    };
    const [signup, api, work] = [deploy('Signup'), deploy('Api'), deploy('Work')];
    const signUp = async (email: string): Promise<void> => {
      // What `curl -d` sends. A function URL delivers it in base64.
      const headers = { 'content-type': 'application/x-www-form-urlencoded' };
      const body = JSON.stringify({ email });
      expect(
        await signup.invoke(functionUrlEvent({ method: 'POST', path: '/', headers, body })),
      ).toEqual({
        kind: 'returned',
        result: { statusCode: 200, body: 'Check your inbox.' },
      });
      await vi.waitFor(() => expect(logs).toContain(`Welcome, ${email}!`), SOON);
      await cloud.settled();
    };

    await signUp('ada@example.com');
    expect(cloud.scheduler.schedules.size).toBe(1); // for the end of the job's lease
    const closed = await database.pool.query(
      `select pg_terminate_backend(pid, 60000) from pg_stat_activity
     where datname = current_database() and application_name in ('Signup', 'Work')`,
    );
    expect(closed.rowCount).toBeGreaterThan(1);
    await signUp('grace@example.com');
    expect([signup.started, work.started]).toEqual([1, 1]);

    const health = await api.invoke(
      functionUrlEvent({ method: 'GET', path: '/leasehold/v1/health' }),
    );
    expect(bufferedResponse('result' in health && health.result).status).toBe(200);
  },
);

test('the service builds, reads its secret, and runs a job', LONG, async () => {
  await promisify(execFile)('npm', ['run', 'service'], { cwd: ROOT });
  const stack = await createLambdaStack({ build: { folder: await samBuild(TEMPLATE_PATH) } });
  onTestFinished(() => stack.close());
  const id = await stack.enqueue({ queue: testJob.queue, type: testJob.type, payload: {} });
  await stack.cloud.settled();
  expect(await stack.job(id)).toMatchObject({ state: 'succeeded' });
});

/**
 * @param tarball stands for the published package
 * @returns the folder of the bundle, which all functions of the template share. It has no `node_modules` above it
 */
async function samBuild(path: string, tarball?: string): Promise<string> {
  const { Globals, Resources } = readTemplate(path);
  const [metadata, ...others] = Object.values(Resources)
    .filter(({ Type }) => Type === 'AWS::Serverless::Function')
    .map(({ Metadata }) => Metadata);
  for (const other of others) expect(other).toEqual(metadata);
  expect(metadata?.['BuildMethod']).toBe('esbuild');

  const top = mkdtempSync(join(tmpdir(), 'leasehold-sam-'));
  onTestFinished(() => rmSync(top, { recursive: true, force: true }));
  const [scratch, artifacts] = [join(top, 'scratch'), join(top, 'artifacts')];
  const source = resolve(ROOT, dirname(path), (Globals.Function['CodeUri'] ?? '.') as string);
  cpSync(source, scratch, {
    recursive: true,
    filter: (file) => file === source || !NOT_COPIED.has(basename(file)),
  });
  if (tarball !== undefined) {
    const file = join(scratch, 'package.json');
    writeFileSync(
      file,
      readFileSync(file, 'utf8').replace(/(?<="leasehold": ")[^"]*/, `file:${tarball}`),
    );
  }
  const run = (command: string, args: readonly string[]) =>
    promisify(execFile)(command, args, { cwd: scratch, env: plainEnvironment() });
  await run('npm', [
    'install',
    '--omit=dev',
    '--no-save',
    '--no-audit',
    '--no-fund',
    '--prefer-offline',
  ]);
  await run(join(scratch, 'node_modules/.bin/esbuild'), [
    '--bundle',
    '--platform=node',
    `--outdir=${artifacts}`,
    ...Object.entries(metadata?.['BuildProperties'] as BuildProperties).flatMap(toArguments),
  ]);
  return artifacts;
}

type BuildProperties = Readonly<Record<string, string | boolean | readonly string[]>>;

/** Translates a build property as SAM does: `MainFields: a` is `--main-fields=a`, and `Banner: [a]` is `--banner:a`. */
function toArguments([name, value]: [string, BuildProperties[string]]): readonly string[] {
  const flag = `-${name.replaceAll(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)}`;
  if (typeof value === 'boolean') return value ? [flag] : [];
  if (typeof value === 'string') return [`${flag}=${value}`];
  return name === 'EntryPoints' ? value : value.map((one) => `${flag}:${one}`);
}
