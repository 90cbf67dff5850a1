/** Wake-ups on AWS. The requests that the SDK sends to Scheduler are checked against the model of the service. */
import { afterAll, beforeEach, describe, expect, test, vi } from 'vitest';

import { scheduler } from '../../../functions/platforms/aws/extensions/scheduler.ts';
import { createLaunchers, parseWorkEvent } from '../../../functions/platforms/aws/platform.ts';
import { readSettings } from '../../../functions/platforms/aws/settings.ts';
import { parseConfig } from '../../../shared/lib/config.ts';
import { startCloud } from '../support/lambda/cloud.ts';
import { ManualClock } from '../../support/manual-clock.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const NOON = Date.parse('2099-12-01T12:00:00Z');
const VARIABLES = {
  AWS_REGION: 'eu-west-1',
  LEASEHOLD_WORKER_FUNCTION: 'work',
};
const WAKE = {
  group: 'leasehold',
  roleArn: 'arn:aws:iam::123456789012:role/leasehold-SchedulerRole-1A2B',
  deadLetterArn: 'arn:aws:sqs:eu-west-1:123456789012:leasehold-DeadLetters-3C4D',
};

// This account accepts events, and delivers none.
const cloud = await startCloud({ copies: () => 0 });
afterAll(() => cloud.close());
cloud.deploy({ name: 'work', folder: '', handler: '', env: {}, timeoutMs: 0, log: () => {} });
const service = cloud.scheduler;
vi.stubEnv('AWS_ENDPOINT_URL', cloud.url);
vi.stubEnv('AWS_REGION', 'eu-west-1');
vi.stubEnv('AWS_ACCESS_KEY_ID', 'key');
vi.stubEnv('AWS_SECRET_ACCESS_KEY', 'secret');

let clock: ManualClock;
let invokedBefore: number;
beforeEach(() => {
  clock = new ManualClock(NOON);
  invokedBefore = cloud.invocations.length;
  service.schedules.clear();
  service.calls.length = 0;
});

/** Each container has its own memory. Returns the launcher of an invocation, by its event. */
async function startContainer(variables: Readonly<Record<string, string>> = {}, app?: string) {
  const settings = await readSettings([scheduler(WAKE)], { ...VARIABLES, ...variables });
  const create = createLaunchers(
    settings,
    {
      clock,
      config: parseConfig({}),
      log: new RecordingLog(),
    },
    app,
  );
  return (event?: object) => create(parseWorkEvent(event));
}
const startProducer = async () => (await startContainer())();
const invoked = (): unknown[] => cloud.invocations.slice(invokedBefore).map(({ event }) => event);
/** In seconds after noon. */
const scheduled = (): number[] =>
  [...service.schedules.values()].map(({ at }) => (at - NOON) / 1000).toSorted((a, b) => a - b);

test('Scheduler can wake a function that is named by its ARN', async () => {
  const functionArn = 'arn:aws:lambda:us-east-1:210987654321:function:work';
  const producer = (await startContainer({ LEASEHOLD_WORKER_FUNCTION: functionArn }))();
  await producer.wakeAt(NOON + 60_000);
  expect(JSON.stringify([...service.schedules.values()])).toContain(`"${functionArn}"`);
});

test('apps that wake at the same time get a schedule each, whatever their names', async () => {
  const apps = [undefined, 'eu', '@shop/eu '.repeat(7)];
  for (const app of apps) await (await startContainer({}, app))().wakeAt(NOON + 60_000);
  expect([...service.schedules.values()]).toMatchObject(
    apps.map((app) => ({
      input: { Target: { Input: JSON.stringify({ leasehold: 'wake', app, at: NOON + 60_000 }) } },
    })),
  );
});

describe('the time of a wake-up', () => {
  test.each([
    ['within ten seconds, a dispatcher starts at once', 10_000, 1, []],
    ['a later multiple of ten seconds is scheduled', 60_000, 0, [60]],
    ['other times are rounded up, so that the job is due by then', 60_001, 0, [70]],
  ])('%s', async (_case, inMs, dispatchers, times) => {
    await (await startProducer()).wakeAt(NOON + inMs);
    expect([invoked().length, scheduled()]).toEqual([dispatchers, times]);
  });

  test('many commits of one container share a few dispatchers, and one polls after the last commit', async () => {
    const producer = await startProducer();
    for (let ms = 0; ms < 500; ms += 10) {
      await Promise.all([producer.wakeAt(clock.now()), producer.wakeAt(clock.now())]);
      clock.jump(10);
    }
    clock.jump(250);
    await producer.wakeAt(clock.now());
    const delays = invoked().map((event) => (event as { delay_ms: number }).delay_ms);
    // The first two requests are sent together, so either may arrive first.
    expect([new Set(delays.slice(0, 2)), ...delays.slice(2)]).toEqual([new Set([0, 250]), 250, 0]);
  });

  test('a dispatcher that could not be invoked is asked for again', async () => {
    const producer = (await startContainer({ LEASEHOLD_WORKER_FUNCTION: 'late' }))();
    const missing = { name: 'ResourceNotFoundException' };
    await Promise.all(
      [0, 1].map(() => expect(producer.wakeAt(NOON)).rejects.toMatchObject(missing)),
    );
    cloud.deploy({ name: 'late', folder: '', handler: '', env: {}, timeoutMs: 0, log: () => {} });
    await producer.wakeAt(NOON);
    expect(invoked()).toHaveLength(1);
  });
});

describe('C.3 the request to EventBridge Scheduler', () => {
  test('creates a complete one-time schedule that is named after its time, and deletes itself', async () => {
    await (await startProducer()).wakeAt(NOON + 90_000);
    expect(service.faults).toEqual([]);
    expect(service.calls).toEqual(['CreateSchedule']);
    expect([...service.schedules.values()]).toEqual([
      {
        name: 'wake-20991201T120130Z',
        group: 'leasehold',
        at: NOON + 90_000,
        input: {
          GroupName: 'leasehold',
          ClientToken: expect.stringMatching(/^[\w-]{36}$/) as unknown,
          ScheduleExpression: 'at(2099-12-01T12:01:30)',
          ScheduleExpressionTimezone: 'UTC',
          FlexibleTimeWindow: { Mode: 'OFF' },
          ActionAfterCompletion: 'DELETE',
          Target: {
            Arn: 'arn:aws:lambda:eu-west-1:123456789012:function:work',
            RoleArn: WAKE.roleArn,
            Input: expect.stringMatching(/^{"leasehold":"wake","at":\d+}$/),
            DeadLetterConfig: { Arn: WAKE.deadLetterArn },
            RetryPolicy: { MaximumEventAgeInSeconds: 3600, MaximumRetryAttempts: 8 },
          },
        },
      },
    ]);
  });

  test('is refused by the test service if it does not match the model', async () => {
    const bent = await fetch(`${cloud.url}/schedules/a%20b`, {
      method: 'POST',
      body: JSON.stringify({ ScheduleExpression: 'at(12:00)', Target: { Arn: 7 }, Colour: 'red' }),
    });
    expect(bent.status).toBe(400);
    expect(service.faults).toEqual([
      'FlexibleTimeWindow is missing',
      'Name is out of its bounds',
      'ScheduleExpression is out of its bounds',
      'Target.RoleArn is missing',
      'Target.Arn must be a text',
      'Colour is not a member',
    ]);
  });
});

describe('the earliest wake-up counts', () => {
  test('the jobs of a producer that fall due within ten seconds share one request', async () => {
    const invocation = await startContainer();
    for (let second = 51; second <= 70; second += 1)
      await invocation().wakeAt(NOON + second * 1000);
    expect([scheduled(), service.calls.length]).toEqual([[60, 70], 2]);
  });

  test('a dispatcher asks once for each time, and so replaces a schedule that got lost', async () => {
    const invocation = await startContainer();
    await invocation().wakeAt(NOON + 60_000);
    service.schedules.clear();
    const dispatcher = invocation({ leasehold: 'wake' });
    for (const seconds of [55, 58, 3600]) await dispatcher.wakeAt(NOON + seconds * 1000);
    expect([scheduled(), service.calls.length]).toEqual([[60, 3600], 3]);
  });

  test('S1.16 when fifty containers request wake-ups at once, the earliest is kept in any order', async () => {
    const waits = Array.from({ length: 50 }, (_, index) => (((index * 37) % 50) + 1) * 60_000);
    await Promise.all(waits.map(async (wait) => (await startProducer()).wakeAt(NOON + wait)));
    expect(scheduled()[0]).toBe(60);
  });
});

describe('C.3 conflicts and failures of EventBridge Scheduler', () => {
  test('a conflict means that another caller requested the same time, and is no error', async () => {
    const [first, second] = [await startProducer(), await startProducer()];
    for (const producer of [first, second, second]) await producer.wakeAt(NOON + 60_000);
    expect([scheduled(), service.calls.length]).toEqual([[60], 2]);
  });

  test.each([
    ['a lost response', [{ kind: 'lost_answer' }]],
    ['no response', [{ kind: 'hang' }]],
    ['throttling', [{ kind: 'error', type: 'ThrottlingException', status: 429 }]],
  ] as const)(
    'after %s, the request is repeated and creates one schedule',
    async (_case, faults) => {
      service.next.push(...faults);
      await (await startProducer()).wakeAt(NOON + 60_000);
      expect([scheduled(), service.next]).toEqual([[60], []]);
    },
  );

  test.each([
    ['InternalServerException', 500],
    ['ThrottlingException', 429],
    ['ServiceQuotaExceededException', 402],
    ['AccessDeniedException', 403],
  ])('if %s continues, the call fails, and the next call tries again', async (type, status) => {
    vi.spyOn(Math, 'random').mockReturnValue(0);
    const producer = await startProducer();
    service.next.push(
      ...Array.from({ length: 3 }, () => ({ kind: 'error', type, status }) as const),
    );
    await expect(producer.wakeAt(NOON + 60_000)).rejects.toMatchObject({ name: type });
    service.next.length = 0;
    await producer.wakeAt(NOON + 60_000);
    expect(scheduled()).toEqual([60]);
  });
});
