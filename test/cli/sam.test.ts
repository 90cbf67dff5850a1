/**
 * `leasehold sam` with plain functions and the real AWS SDK. test/hosts/recipes/sam.release.test.ts
 * adds jobs.
 */
import { mkdtempSync, realpathSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { get } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import { freePort } from '../../infra/dev/processes.ts';
import { readTemplate } from '../../infra/dev/sam/template.ts';
import { lacksPermission, listPackedSecrets } from '../../infra/dev/sam/warnings.ts';
import { ROOT } from '../../infra/generate/source-files.ts';
import { startProgram, type Program } from '../support/program.ts';

const POLLING = { timeout: 30_000 };
const TEMPLATE = `Transform: AWS::Serverless-2016-10-31
Parameters: { Greeting: { Type: String, Default: hi }, Secret: { Type: String } }
Conditions: { IsLive: !Equals [a, b] }
Globals: { Function: { Runtime: nodejs24.x, Timeout: 60 } }
Resources:
  Web:
    Type: AWS::Serverless::Function
    Metadata: { BuildMethod: esbuild, BuildProperties: { EntryPoints: [web.ts] } }
    Properties:
      Handler: web.handler
      Environment:
        Variables: { GREETING: !Sub '\${Greeting}!', SECRET: !Ref Secret, KEY: a, AWS_PROFILE: a }
      Events:
        Rest: { Type: Api, Properties: { Path: '/orders/{id}', Method: get } }
        New: { Type: HttpApi, Properties: { Path: /orders/new, Method: any, Auth: { Authorizer: A } } }
        Run: { Type: HttpApi, Properties: { Path: '/run/{action}', Method: post } }
  Plain:
    Type: AWS::Serverless::Function
    Properties:
      FunctionName: !Sub '\${AWS::StackName}-plain'
      Handler: plain.handler
      Layers: [a]
      Events:
        Word: { Type: HttpApi, Properties: { Path: /word, Method: get } }
        Queue: { Type: SQS }
  Slow:
    Type: AWS::Serverless::Function
    Properties:
      Handler: plain.never
      Timeout: 1
      Events: { Slow: { Type: HttpApi, Properties: { Path: /slow, Method: get } } }
  Stream:
    Type: AWS::Serverless::Function
    Properties: { Handler: plain.stream, FunctionUrlConfig: { AuthType: NONE } }
  Billing: { Type: AWS::Serverless::Application }
`;
/** Refuses a connection to another machine before it begins, so that a fault can't reach AWS. */
const GUARD = `const { Socket } = require('node:net');
const { connect } = Socket.prototype;
Socket.prototype.connect = function (...args) {
  const { host } = args.flat()[0];
  if (host !== '127.0.0.1') throw Object.assign(new Error(host), { name: 'Blocked' });
  return connect.apply(this, args);
};`;
const WEB = `import './guard.cjs';
import { InvokeCommand, LambdaClient } from '@aws-sdk/client-lambda';
import { CreateScheduleCommand, SchedulerClient } from '@aws-sdk/client-scheduler';
import { PublishCommand, SNSClient } from '@aws-sdk/client-sns';
const actions: Record<string, (input: any) => unknown> = {
  env: () => process.env,
  word: () => 'one',
  crash: () => process.exit(3),
  fail: () => { throw new Error('Broken.'); },
  key: async () => (await new SNSClient().config.credentials()).accessKeyId,
  invoke: async (input) => {
    const { Payload, FunctionError } = await new LambdaClient().send(new InvokeCommand(input));
    return { result: Payload?.transformToString(), FunctionError };
  },
  schedule: (input) => new SchedulerClient().send(new CreateScheduleCommand(input)),
  publish: () => new SNSClient({ maxAttempts: 1 }).send(new PublishCommand({ Message: 'a' })),
};
export async function handler(event: any) {
  const action = actions[event.pathParameters?.action];
  if (!action) return { statusCode: 200, body: JSON.stringify(event) };
  const result = action(JSON.parse(event.body));
  return { value: await Promise.resolve(result).catch(({ name, message }) => name + ': ' + message) };
}`;
const PLAIN = `const { existsSync } = require('node:fs');
const { word } = require('./word.js');
exports.handler = async (event) => {
  if (event.fail) throw new RangeError('No.');
  if (event.say) console.log('said ' + event.say);
  while (event.until && !existsSync(__dirname + '/' + event.until))
    await new Promise((resolve) => setTimeout(resolve, 20));
  if (event.exit) process.exit(1);
  return word;
};
exports.never = (event, context, callback) => {};
exports.stream = awslambda.streamifyResponse(async (event, stream) => {
  awslambda.HttpResponseStream.from(stream, { statusCode: 201 }).end(event.rawPath);
});`;

const folder = mkdtempSync(join(realpathSync(tmpdir()), 'leasehold-sam-'));
const write = (files: Readonly<Record<string, string>>): void => {
  for (const [name, text] of Object.entries(files)) writeFileSync(join(folder, name), text);
};
const programs: Program[] = [];
symlinkSync(join(ROOT, 'node_modules'), join(folder, 'node_modules'));
write({
  'template.yaml': TEMPLATE,
  'guard.cjs': GUARD,
  'web.ts': WEB,
  'plain.js': PLAIN,
  'word.js': "exports.word = 'one';",
  '.env': 'KEY=b\nOTHER=c\nAWS_ENDPOINT_URL_SNS=https://sns.invalid',
  'aws-config': `[profile shop]
region = eu-north-1
aws_access_key_id = OF_THE_PROFILE
aws_secret_access_key = fake
endpoint_url = https://aws.invalid
ignore_configured_endpoint_urls = true`,
});
afterAll(async () => {
  for (const program of programs) program.signal('SIGKILL');
  await Promise.all(programs.map(({ exit }) => exit));
  rmSync(folder, { recursive: true });
});

function run(args: readonly string[], more: NodeJS.ProcessEnv = {}): Program {
  const env = {
    PATH: process.env['PATH'],
    LEASEHOLD_DEV: '1',
    AWS_ACCESS_KEY_ID: 'AKIAIOSFODNN7EXAMPLE',
    AWS_SECRET_ACCESS_KEY: 'wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY',
    AWS_SESSION_TOKEN: 'EXAMPLE',
    AWS_PROFILE: 'shop',
    AWS_CONFIG_FILE: join(folder, 'aws-config'),
    AWS_SHARED_CREDENTIALS_FILE: join(folder, 'none'),
    AWS_ENDPOINT_URL_LAMBDA: 'https://lambda.invalid',
    AWS_EC2_METADATA_DISABLED: 'true',
    ...more,
  };
  const main = join(ROOT, 'infra/cli/main.ts');
  const program = startProgram(process.execPath, [main, 'sam', ...args], { cwd: folder, env });
  programs.push(program);
  return program;
}

async function start(...flags: string[]) {
  const port = await freePort();
  const url = `http://127.0.0.1:${port}`;
  const program = run(['--port', String(port), ...flags]);
  await program.until('your functions are running');
  const post = (action: string, input: object = {}) =>
    fetch(`${url}/run/${action}`, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify(input),
    });
  const call = async (action: string, input?: object): Promise<unknown> =>
    ((await (await post(action, input)).json()) as { value: unknown }).value;
  const invoke = (event: object, InvocationType = 'RequestResponse') =>
    call('invoke', { FunctionName: 'local-plain', InvocationType, Payload: JSON.stringify(event) });
  const schedule = (Name: string, time: number) =>
    call('schedule', {
      Name,
      ScheduleExpression: `at(${new Date(time).toISOString().slice(0, 19)})`,
      FlexibleTimeWindow: { Mode: 'OFF' },
      Target: { Arn: 'arn:aws:lambda:a:0:function:local-plain', Input: `{"say":"${Name}"}` },
    });
  return { ...program, port, url, post, call, invoke, schedule };
}

describe('without a profile', { timeout: 60_000 }, () => {
  let sam: Awaited<ReturnType<typeof start>>;
  beforeAll(async () => void (sam = await start()), 60_000);
  const read = async (path: string, init?: RequestInit) =>
    (await fetch(sam.url + path, init)).text();

  test('each kind of route gets its own kind of event', async () => {
    const headers = { 'X-Shop': 'a', cookie: 'b=c' };
    expect(JSON.parse(await read('/orders/a%20b?x=1&x=2', { headers }))).toMatchObject({
      httpMethod: 'GET',
      pathParameters: { id: 'a b' },
      multiValueQueryStringParameters: { x: ['1', '2'] },
      headers,
    });
    const init = { method: 'PUT', headers, body: new Uint8Array([255]) };
    expect(JSON.parse(await read('/orders/new', init))).toMatchObject({
      version: '2.0',
      cookies: ['b=c'],
      body: '/w==',
      isBase64Encoded: true,
    });
    expect(JSON.parse(await read('/orders/new'))).toMatchObject({ routeKey: 'ANY /orders/new' });
    expect(await read('/nothing')).toContain('No route matches');
    const port = /Stream: ANY http:\/\/localhost:(\d+)/.exec(sam.output())?.[1];
    const streamed = await fetch(`http://127.0.0.1:${port}/a/b`);
    expect([streamed.status, await streamed.text()]).toEqual([201, '/a/b']);
  });

  test('an error, a crash and a timeout end only their own invocation', async () => {
    expect((await sam.post('fail')).status).toBe(502);
    await sam.until('web.ts:9');
    expect(await (await sam.post('crash')).text()).toContain('exited with code 3');
    expect(await read('/slow')).toContain('timed out after 1 s');
    expect(await sam.call('word')).toBe('one');
  });

  test('a function gets only its declared variables, and no request leaves loopback', async () => {
    const env = (await sam.call('env')) as Record<string, string>;
    expect(env).toMatchObject({ GREETING: 'hi!', KEY: 'b' });
    expect(JSON.stringify(env)).not.toMatch(/EXAMPLE|OTHER|invalid|AWS_PROFILE|aws-config/);
    expect(await sam.call('key')).toBe('local');
    await sam.call('publish');
    await sam.until("Web called sns, which isn't emulated");
  });

  test('web pages can neither invoke a function, nor use another host name', async () => {
    const { AWS_ENDPOINT_URL: url = '' } = (await sam.call('env')) as Record<string, string>;
    const guess = new URL('/a/Web/2015-03-31/functions/local-plain/invocations', url);
    expect((await fetch(guess, { method: 'POST' })).status).toBe(403);
    const status = await new Promise((resolve) =>
      get(`${sam.url}/word`, { headers: { host: 'shop.invalid' } }, (one) =>
        resolve(one.resume().statusCode),
      ),
    );
    expect(status).toBe(403);
  });

  test("the SDK's Invoke and CreateSchedule reach the functions", async () => {
    expect(await sam.invoke({})).toEqual({ result: '"one"' });
    expect(await sam.invoke({ fail: true })).toEqual({
      FunctionError: 'Unhandled',
      result: '{"errorType":"RangeError","errorMessage":"No."}',
    });
    expect(await sam.call('invoke', { FunctionName: 'a' })).toContain('ResourceNotFoundException');
    await sam.until('Web has no permission to invoke Plain');
    const later = Date.parse('2999-01-01');
    await sam.schedule('later', later);
    expect(await sam.schedule('later', later)).toContain('ConflictException');
    await sam.schedule('due', 0);
    await sam.until('said due');
    expect(sam.output()).not.toContain('said later');
  });

  test('a fifth worker waits, but requests and the dispatcher do not', async () => {
    for (const at of [1, 2, 3, 4, 5])
      await sam.invoke({ leasehold: 'work', say: `work ${at}`, until: 'done' }, 'Event');
    await sam.invoke({ leasehold: 'wake', say: 'wake' }, 'Event');
    for (const text of ['said work 4', 'said wake']) await sam.until(text);
    expect(await read('/word')).toBe('one');
    expect(sam.output()).not.toContain('said work 5');
    write({ done: '' });
    await sam.until('said work 5');
  });

  test('it says what it does not emulate', () => {
    for (const text of [
      'not emulated: authorizers (Web)',
      'not emulated: layers (Plain)',
      'not emulated: event sources (SQS of Plain)',
      'not emulated: conditions (IsLive)',
      'not emulated: nested stacks (Billing)',
      'only a deploy gives SECRET a value',
      `"sam build" would deploy ${join(folder, '.env')}`,
    ])
      expect(sam.output()).toContain(text);
  });

  test('a save reloads, and after a syntax error even new containers run the old code', async () => {
    const readBoth = async () => [await sam.call('word'), await read('/word')];
    const save = (word: string) =>
      write({ 'web.ts': WEB.replace("'one'", word), 'word.js': `exports.word = ${word};` });
    save("'two'");
    await expect.poll(readBoth, POLLING).toEqual(['two', 'two']);
    save("'three");
    for (const id of ['Web', 'Plain']) await sam.until(`cannot build ${id}`);
    await sam.post('crash');
    await sam.invoke({ exit: true });
    expect(await readBoth()).toEqual(['two', 'two']);
    write({ 'template.yaml': `${TEMPLATE}[` });
    await sam.until('is not a valid template');
    expect(await readBoth()).toEqual(['two', 'two']);
    write({ 'template.yaml': TEMPLATE });
    save("'one'");
    await expect.poll(readBoth, POLLING).toEqual(['one', 'one']);
  });

  test('a port that is taken is explained', async () => {
    const second = run(['--port', String(sam.port)]);
    expect(await second.exit).toBe(1);
    expect(second.output()).toContain(`Port ${sam.port} is in use`);
  });
});

test('with a profile, only Lambda and Scheduler stay local', { timeout: 60_000 }, async () => {
  const sam = await start('--profile', 'shop');
  expect(await sam.call('key')).toBe('OF_THE_PROFILE');
  expect(await sam.call('env')).toMatchObject({ AWS_REGION: 'eu-north-1' });
  expect(await sam.call('publish')).toBe('Blocked: aws.invalid');
  expect(await sam.invoke({})).toEqual({ result: '"one"' });
  await sam.schedule('due', 0);
  await sam.until('said due');
});

test.for([
  [[], { LEASEHOLD_DEV: '' }, 'needs a database on this machine'],
  [['--profile', 'other'], {}, 'There is no AWS profile "other"'],
  [['--template', 'word.js'], {}, 'is not a valid template'],
] as const)('it does not start with %j and %j', { timeout: 60_000 }, async ([args, env, text]) => {
  const program = run(args, env);
  expect(await program.exit).not.toBe(0);
  expect(program.output()).toContain(text);
});

const allow = (action: string, resource: string) =>
  `Policies: [{ Statement: [{ Effect: Allow, Action: ${action}, Resource: ${resource} }] }]`;

test.for([
  ['Timeout: 3', true],
  ['Policies: AmazonS3FullAccess', true],
  ['Policies: [{ LambdaInvokePolicy: { FunctionName: other } }]', true],
  ['Policies: [{ SQSPollerPolicy: { QueueName: a } }]', true],
  [allow("'s3:*'", "'*'"), true],
  [allow('lambda:InvokeFunction', "'arn:aws:lambda:*:*:function:other-*'"), true],
  ['Policies: [AWSLambdaRole]', false],
  ['Policies: [!Ref SharedPolicy]', false],
  ['Policies: [{ LambdaInvokePolicy: { FunctionName: !Ref Work } }]', false],
  [allow("['lambda:Invoke*']", '!GetAtt Work.Arn'), false],
  [allow("'*'", "'arn:aws:lambda:*:*:function:Wo*'"), false],
  [allow("'*'", "'arn:aws:lambda:*'"), false],
  ['Role: !ImportValue role', false],
] as const)('a function with %s lacks the permission to invoke: %s', ([lines, expected]) => {
  write({
    'policies.yaml': `Resources:
  Caller: { Type: AWS::Serverless::Function, Properties: { Handler: a.b, ${lines} } }
  Work: { Type: AWS::Serverless::Function, Properties: { Handler: a.work } }`,
  });
  const template = readTemplate(join(folder, 'policies.yaml'));
  const [caller, work] = template.functions;
  expect(lacksPermission(template, caller!, work!)).toBe(expected);
});

test.for([
  ['tests/*', 1],
  ['.env.local', 1],
  ['/.env\r\n', 0],
  ['.env*', 0],
  ['*.env', 0],
] as const)('with %j in .npmignore, there are %i warnings about .env', ([list, count]) => {
  const own = mkdtempSync(join(folder, '.package-'));
  for (const [name, text] of Object.entries({
    'package.json': '{}',
    '.env': '',
    '.npmignore': list,
  }))
    writeFileSync(join(own, name), text);
  const plain = readTemplate(join(folder, 'template.yaml')).functions[1]!;
  expect(listPackedSecrets([{ ...plain, folder: own }])).toHaveLength(count);
});
