import { expect, test } from 'vitest';

import { fitIntoQuota } from '../../../functions/platforms/aws/platform.ts';
import { readSettings } from '../../../functions/platforms/aws/settings.ts';
import type {
  LambdaExtension,
  Variables,
  WakeTarget,
} from '../../../functions/platforms/aws/settings.ts';
import { parseConfig } from '../../../shared/lib/config.ts';

const LAMBDA = { AWS_LAMBDA_FUNCTION_NAME: 'app', AWS_REGION: 'eu-west-1' };
const WAKE = {
  LEASEHOLD_WAKE_SCHEDULE_GROUP: 'leasehold',
  LEASEHOLD_WAKE_ROLE_ARN: 'arn:aws:iam::123456789012:role/wake',
};
const read = (variables: Variables, ...use: LambdaExtension[]) =>
  readSettings(use, { ...LAMBDA, ...variables });

test('all settings may be missing: then one function does everything, and its schedule wakes it', async () => {
  expect(await read({ LEASEHOLD_SECRETS: '' })).toEqual({
    workerFunction: 'app',
    allowsLoops: false,
    quota: Infinity,
    schedule: undefined,
    env: LAMBDA,
  });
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
  ['LEASEHOLD_WAKE_SCHEDULE_GROUP', 'a/b'],
  ['LEASEHOLD_WAKE_ROLE_ARN', 'role'],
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
  [WAKE, "use: [scheduler], with scheduler from 'leasehold/aws-scheduler'"],
  [{ ...WAKE, LEASEHOLD_WAKE_ROLE_ARN: '' }, 'LEASEHOLD_WAKE_ROLE_ARN is not set'],
  [{ ...WAKE, LEASEHOLD_WAKE_SCHEDULE_GROUP: '' }, 'LEASEHOLD_WAKE_SCHEDULE_GROUP is not set'],
])('W.9: with %j the app starts, and a wake-up says what is missing', async (variables, remedy) => {
  const { schedule } = await read(variables);
  await expect(schedule?.(0)).rejects.toThrow(remedy);
});

test('Scheduler can wake a function that is named by its ARN', async () => {
  const functionArn = 'arn:aws:lambda:us-east-1:210987654321:function:work:live';
  const targets: WakeTarget[] = [];
  const { schedule } = await read(
    { ...WAKE, LEASEHOLD_WORKER_FUNCTION: functionArn },
    { createSchedule: async (target) => void targets.push(target) },
  );
  await schedule?.(0);
  expect(targets).toMatchObject([{ functionArn }]);
});

test.each([
  [10, undefined, 4, false],
  [10, '2', 2, false],
  [250, undefined, 100, true],
  [1000, '800', 400, true],
  [Infinity, '800', 800, true],
])(
  'W.1: with a quota of %d and a maxConcurrency of %s, %i workers run, and producers poke: %s',
  (quota, wanted, maxConcurrency, insertPokes) => {
    const config = parseConfig({ LEASEHOLD_MAX_CONCURRENCY: wanted });
    expect(fitIntoQuota(config, quota)).toMatchObject({ maxConcurrency, insertPokes });
  },
);
