/** The Lambda handlers against rules of AWS: aliases, early schedules and Managed Instances. */
import { afterAll, beforeEach, describe, expect, onTestFinished, test, vi } from 'vitest';

import { scheduler } from '../../../functions/package/aws-scheduler.ts';
import { defineJob } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/lambda.ts';
import { readProblems } from '../../../shared/health/problems.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { startCloud } from '../support/lambda/cloud.ts';

const db = await useDatabase({ clock: 'running' });
// This account accepts events, and delivers none.
const cloud = await startCloud({ copies: () => 0 });
for (const name of ['work', 'work:live', 'work:next'])
  cloud.deploy({ name, folder: '', handler: '', env: {}, timeoutMs: 0, log: () => {} });
afterAll(() => cloud.close());
let invokedBefore = 0;
beforeEach(() => {
  invokedBefore = cloud.invocations.length;
  cloud.scheduler.schedules.clear();
  cloud.denied.clear();
});

let containers = 0;
function startContainer(variables: Record<string, string> = {}) {
  vi.unstubAllEnvs();
  const env = {
    AWS_ENDPOINT_URL: cloud.url,
    AWS_REGION: 'eu-west-1',
    AWS_ACCESS_KEY_ID: 'key',
    AWS_SECRET_ACCESS_KEY: 'secret',
    AWS_LAMBDA_FUNCTION_NAME: 'work',
    LEASEHOLD_WORKER_FUNCTION: 'work',
    ...variables,
  };
  for (const [name, value] of Object.entries(env)) vi.stubEnv(name, value);
  const app = `app${(containers += 1)}`;
  const job = defineJob({ type: app, run: () => {} });
  const log = new RecordingLog();
  const roleArn = 'arn:aws:iam::123456789012:role/wake';
  const use = [scheduler({ group: 'leasehold', roleArn })];
  const options = { name: app, path: `/${app}`, logger: log, database: db.pool, use };
  const jobs = leasehold({ ...options, jobs: [job] });
  /** @param as the function's name, with the alias or version by which it is invoked */
  const invoke = (event: object, as = 'work') =>
    jobs.work(
      { app, ...event },
      {
        getRemainingTimeInMillis: () => 60_000,
        invokedFunctionArn: `arn:aws:lambda:eu-west-1:123456789012:function:${as}`,
      },
    );
  /** Another function asks for a worker, and for a wake-up at `time`. */
  const forward = (as?: string, time: number | null = null) =>
    invoke({ leasehold: 'forward', queues: time ? [] : [app], time, relay: false }, as);
  return { jobs, job, invoke, forward };
}
const targets = () => [...new Set(cloud.invocations.slice(invokedBefore).map(({ name }) => name))];
const schedules = () =>
  [...cloud.scheduler.schedules.values()].map(({ at, input }) => {
    const { Arn, Input } = input['Target'] as { Arn: string; Input: string };
    return { at, name: Arn.split(':function:')[1], event: JSON.parse(Input) };
  });

/** An alias names one version, and the bare name runs `$LATEST`. */
describe('aliases', () => {
  test.each([
    ['work', 'work', 'work'],
    ['work', 'work:live', 'work:live'],
    ['work:next', 'work:live', 'work:next'],
    ['work:live', 'work', 'work:live'],
    // A version never moves, so its chain of invocations would run old code for ever.
    ['work', 'work:7', 'work'],
    ['work', 'work:$LATEST', 'work'],
    ['work', 'work:deleted', 'work'],
  ])('with the variable %s, an invocation as %s starts %s', async (variable, as, target) => {
    await startContainer({ LEASEHOLD_WORKER_FUNCTION: variable }).forward(as);
    expect(targets()).toEqual([target]);
  });

  test("another function's alias says nothing about the worker function", async () => {
    await startContainer({ AWS_LAMBDA_FUNCTION_NAME: 'api' }).forward('api:live');
    expect(targets()).toEqual(['work']);
  });

  test('if the policy allows only the bare name, jobs still start, and the permission is named', async () => {
    cloud.denied.add('work:live');
    const { forward } = startContainer();
    await forward('work:live');
    expect(targets()).toEqual(['work']);
    expect((await readProblems(db.sql)).problems).toMatchObject([
      { kind: 'missing_permission', permission: 'lambda:InvokeFunction on work:live' },
    ]);
    cloud.denied.clear();
    await startContainer().forward('work:live');
    expect((await readProblems(db.sql)).problems).toEqual([]);
  });

  test('a schedule calls the bare name, which its role may invoke, and its jobs run in the alias', async () => {
    const { jobs, job, invoke, forward } = startContainer();
    await forward('work:live', Date.now() + 300_000);
    const [{ name, event }] = schedules();
    expect(name).toBe('work');
    await jobs.enqueue(job);
    invokedBefore = cloud.invocations.length;
    const waking = invoke(event);
    await expect.poll(targets).toEqual(['work:live']);
    await invoke(cloud.invocations.at(-1)!.event as object, 'work:live');
    await db.pool.query('delete from leasehold.launches');
    await waking;
  });
});

/** Scheduler promises only the minute, and a schedule that has fired may still exist. */
describe('a schedule for 50 seconds past the minute', () => {
  const minute = Math.ceil(Date.now() / 60_000) * 60_000 + 600_000;
  async function fireAt(ms: number): Promise<number[]> {
    const { invoke, forward } = startContainer();
    await forward('work', minute + 50_000);
    const [{ event }] = schedules();
    vi.useFakeTimers({ toFake: ['Date'], now: minute + ms, shouldAdvanceTime: true });
    onTestFinished(() => void vi.useRealTimers());
    await invoke(event);
    return schedules().flatMap(({ at }) => (at < minute + 120_000 ? [at - minute] : []));
  }

  test('needs no other if it fires on time', async () => {
    expect(await fireAt(50_000)).toEqual([50_000]);
  });

  test('is replaced by one for the next minute if it fires early', async () => {
    expect(await fireAt(1000)).toEqual([50_000, 60_000]);
  });
});

test.each([
  ['on-demand', undefined],
  ['provisioned-concurrency', undefined],
  ['lambda-managed-instances', expect.stringContaining('Managed Instances')],
])('a function with the initialization type %s', async (type, error) => {
  const { forward } = startContainer({ AWS_LAMBDA_INITIALIZATION_TYPE: type });
  expect(await forward().then(() => undefined, String)).toEqual(error);
});
