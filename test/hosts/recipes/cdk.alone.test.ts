/** CDK synthesises the stack of the page. Its bundles then run on our emulator for Lambda, with the template's settings. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { startCloud } from '../support/lambda/cloud.ts';
import { bufferedResponse, functionUrlEvent } from '../support/lambda/http-events.ts';
import { statementsOf } from '../support/lambda/policies.ts';
import { isNode, type Node, type Template, type Value } from '../support/lambda/template.ts';
import { createTestDatabase } from '../../support/database.ts';
import { readIfPresent } from '../../../infra/generate/source-files.ts';
import { installRecipe, LONG, readRecipe } from './support/recipe.ts';

const PACKAGES = [
  'aws-cdk@2.1149.0',
  'aws-cdk-lib@2.278.0',
  'constructs@10.8.1',
  'esbuild@0.28.2',
  '@aws-sdk/client-lambda@3.1164.0',
  '@aws-sdk/client-scheduler@3.1169.0',
];
const ROLE = 'arn:aws:iam::123456789012:role/wake';
/** The example, with a second job: a delay, a step and a sleep. */
const APP = (readIfPresent('docs/examples/aws-lambda/app.ts') ?? '')
  .replace(
    'const wakeUps',
    `const remind = defineJob({ type: 'remind', run: async (job, ctx) => {
  await ctx.step('first', () => console.log('Step!'));
  await ctx.sleep('pause', '1 s');
  console.log('Awake!');
} });
$&`,
  )
  .replace('[sendWelcome]', '[sendWelcome, remind]')
  .replace('await jobs.enqueue(', "await jobs.enqueue(remind, {}, { tx, delay: '40 s' }); $&");

test('AWS CDK: the stack has no cycle, and its functions run jobs', LONG, async () => {
  const { files, commands } = readRecipe('run/deploy-aws.md', 'AWS CDK');
  const app = await installRecipe({ ...files, 'app.ts': APP }, PACKAGES);
  app.write({ 'package-lock.json': '{}' }); // CDK finds the top of the app by it
  const synth = commands[0]?.replace('deploy', 'synth').replace(/--parameters.*/, '--no-notices');
  await app.run('sh', ['-c', synth ?? ''], {
    CDK_DISABLE_CLI_TELEMETRY: 'true',
    AWS_EC2_METADATA_DISABLED: 'true',
  });
  const path = join(app.folder, 'cdk.out/shop.template.json');
  // This throws for a cycle.
  await app.run('node', [
    '-e',
    `require('aws-cdk-lib/assertions').Template.fromJSON(require('${path}'))`,
  ]);
  app.write({ 'cdk.out/package.json': '{}' }); // on Lambda, the app's "type" doesn't count

  const db = await createTestDatabase({ clock: 'running' });
  onTestFinished(() => db.drop());
  await db.pool.query('create table users (email text)');
  const refs: Node = { DatabaseUrl: db.pgUrl, AuthSecret: 's'.repeat(32), WakeUps: 'leasehold' };
  const template = JSON.parse(readFileSync(path, 'utf8'), (_, value: Value) => {
    if (!isNode(value)) return value;
    const { Ref: ref, 'Fn::Join': joined, 'Fn::GetAtt': attribute } = value;
    if (typeof ref === 'string') return refs[ref] ?? 'x';
    if (Array.isArray(joined)) return (joined[1] as string[]).join('');
    return Array.isArray(attribute) && String(attribute[0]).startsWith('WakeRole') ? ROLE : value;
  }) as Template;
  const listGrants = (name: string) =>
    statementsOf(template)
      .filter(({ owner }) => owner.startsWith(name))
      .map(({ actions, resources }) => [actions[0], ...resources]);
  const invoke = ['lambda:InvokeFunction', 'arn:x:lambda:x:x:function:shop-work'];
  expect(listGrants('WakeRole')).toEqual([invoke]);

  const cloud = await startCloud({ quota: 10, retriesMs: [], schedulerLateMs: 0 });
  onTestFinished(() => cloud.close());
  const logs: string[] = [];
  const deploy = (name: string) => {
    expect(listGrants(name)).toEqual([
      invoke,
      ['scheduler:CreateSchedule', 'arn:x:scheduler:x:x:schedule/leasehold/wake-*'],
      ['iam:PassRole', ROLE],
    ]);
    const handler = `index.${name}`;
    const { Properties: own = {}, Metadata: metadata } =
      Object.values(template.Resources).find((one) => one.Properties?.['Handler'] === handler) ??
      {};
    return cloud.deploy({
      name: (own['FunctionName'] ?? name) as string,
      folder: join(app.folder, 'cdk.out', metadata?.['aws:asset:path'] as string),
      handler,
      env: (own['Environment'] as Node)['Variables'] as Record<string, string>,
      timeoutMs: Number(own['Timeout']) * 1000,
      recursiveLoop: own['RecursiveLoop'] as 'Allow',
      log: (line) => void logs.push(line),
    });
  };
  const [signup, api, work] = [deploy('signup'), deploy('api'), deploy('work')];

  // Only the rules of EventBridge find a job that SQL has added.
  const [hourly, ...others] = Object.values(template.Resources)
    .filter(({ Type }) => Type === 'AWS::Events::Rule')
    .flatMap(({ Properties }) => Properties?.['Targets'] as Node[]);
  expect(others).toEqual([hourly]);
  expect(hourly?.['Arn']).toEqual({ 'Fn::GetAtt': [expect.stringMatching(/^work/), 'Arn'] });
  await db.pool.query('select leasehold.enqueue(leasehold.new_job_id(), $1, $1, $2)', [
    'email.welcome',
    { to: 'sql@example.com' },
  ]);
  await work.invoke(JSON.parse(hourly?.['Input'] as string));
  await expect.poll(() => logs, { timeout: 60_000 }).toContain('Welcome, sql@example.com!');

  await signup.invoke(
    functionUrlEvent({ method: 'POST', path: '/', body: '{"email":"ada@example.com"}' }),
  );
  await expect
    .poll(() => logs.filter((line) => /!$|_failed/.test(line)), { timeout: 120_000 })
    .toEqual(['Welcome, sql@example.com!', 'Welcome, ada@example.com!', 'Step!', 'Awake!']);
  for (const page of ['v1/health', 'jobs', 'assets/dashboard.js']) {
    const response = await api.invoke(
      functionUrlEvent({ method: 'GET', path: `/leasehold/${page}` }),
    );
    expect(bufferedResponse('result' in response && response.result).status).toBe(200);
  }
  expect(cloud.violations).toEqual([]);
});
