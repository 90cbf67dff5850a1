import { expect, test } from 'vitest';

import { fitIntoQuota } from '../../../functions/platforms/aws/platform.ts';
import { readSettings } from '../../../functions/platforms/aws/settings.ts';
import type { LambdaExtension, Variables } from '../../../functions/platforms/aws/settings.ts';
import { parseConfig } from '../../../shared/lib/config.ts';

const LAMBDA = { AWS_LAMBDA_FUNCTION_NAME: 'app', AWS_REGION: 'eu-west-1' };
const read = (variables: Variables, ...use: LambdaExtension[]) =>
  readSettings(use, { ...LAMBDA, ...variables });

test('all settings may be missing: then one function does everything, and its schedule wakes it', async () => {
  expect(await read({ LEASEHOLD_SECRETS: '' })).toEqual({
    workerFunction: 'app',
    hasWorkerVariable: false,
    allowsLoops: false,
    quota: Infinity,
    schedule: undefined,
    env: LAMBDA,
  });
});

test('only the environment can specify the worker function, not a secret', async () => {
  const worker = { LEASEHOLD_WORKER_FUNCTION: 'work' };
  expect(await read(worker)).toMatchObject({ workerFunction: 'work', hasWorkerVariable: true });
  expect(
    await read({ LEASEHOLD_SECRETS: 'ssm:/shop' }, { secrets: { ssm: async () => worker } }),
  ).toMatchObject({ workerFunction: 'app', hasWorkerVariable: false });
});

test('code that runs elsewhere must name the function that runs jobs', async () => {
  await expect(readSettings([], {})).rejects.toThrow(
    'LEASEHOLD_WORKER_FUNCTION is not set. Set it to the name of the function whose handler is `work`.',
  );
});

test.each([
  ['LEASEHOLD_SECRETS', 'postgres://u:p@h/d'],
  ['LEASEHOLD_SECRETS', 'ssm:no-slash'],
  ['LEASEHOLD_SECRETS', 'secretsmanager:'],
  ['LEASEHOLD_WORKER_FUNCTION', 'a b'],
  ['LEASEHOLD_ACCOUNT_CONCURRENCY', '0'],
  ['LEASEHOLD_RECURSIVE_LOOP', 'true'],
])('%s=%s is rejected', async (path, value) => {
  await expect(read({ [path]: value })).rejects.toMatchObject({ problems: [{ path }] });
});

test.each([
  ['ssm:/shop', "use: [ssm], with ssm from 'leasehold/aws-ssm'"],
  ['secretsmanager:shop', "from 'leasehold/aws-secrets-manager'"],
])('%s names the part that the app must add', async (reference, remedy) => {
  await expect(read({ LEASEHOLD_SECRETS: reference })).rejects.toThrow(remedy);
});

test.each([
  [10, undefined, 4, false],
  [10, 2, 2, false],
  [250, undefined, undefined, true],
  [1000, 800, 400, true],
  [Infinity, 800, 800, true],
])(
  'with a quota of %d and a maxConcurrency of %s, the limit is %s, and producers poke: %s',
  (quota, wanted, maxConcurrency, insertPokes) => {
    const config = parseConfig({}, wanted === undefined ? {} : { maxConcurrency: wanted });
    expect(fitIntoQuota(config, quota)).toMatchObject({ maxConcurrency, insertPokes });
  },
);
