/** The service as `sam build` bundles it, with the variables of its stack. */
import { execFile } from 'node:child_process';
import { statSync } from 'node:fs';
import { promisify } from 'node:util';
import { describe, expect, test } from 'vitest';
import { findRecipe } from '../../../infra/cli/init/recipes.ts';
import { FEED_PACE_MS } from '../../../shared/lib/limits.ts';
import { view } from '../../engine/history/support/viewer.ts';
import { addJob } from '../../support/sql/lease-core.ts';
import { advanceClock } from '../../support/clock.ts';
import { hasPeer } from '../../support/peers.ts';
import { ROOT } from '../../../infra/generate/source-files.ts';
import { serviceSuite, TEST_JOB, useReceiver } from '../acceptance/service-suite.ts';
import { useHost, type DeploySettings, type Shop } from '../support/deploy.ts';
import { AUTH_SECRET } from '../support/host.ts';
import { apiGatewayEvent, responseTo } from '../support/lambda/http-events.ts';
import { serviceOnLambda, WORKER } from '../support/lambda/service.ts';
import type { ServiceDeployment, StackOptions } from '../support/lambda/service.ts';
import { readTemplate, type Node } from '../support/lambda/template.ts';

const withSam = describe.runIf(hasPeer('sam'));
const TICK = { leasehold: 'tick' };
const PULLED_JOB = { queue: 'pulled', type: 'write', payload: null };

const receiver = await useReceiver();
const deployService = useHost(serviceOnLambda);
const deploy = (settings: DeploySettings & StackOptions = { variables: receiver.variables }) =>
  deployService(settings);

/** The lines of the log with this event. */
function logged({ host }: Shop<ServiceDeployment>, event: string): Record<string, unknown>[] {
  const lines = host.output().split('\n');
  return lines
    .filter((line) => line.includes(`"event":"${event}"`))
    .map((line) => JSON.parse(line) as Record<string, unknown>);
}

withSam('C.1 C.6 the service on Lambda', { timeout: 60_000 }, () => {
  serviceSuite(deploy, receiver);

  test("the commands of the service's page send a first request from a checkout", async () => {
    const { host } = await deploy();
    const script = (findRecipe('run/standalone-service.md', 'The first job')?.commands ?? [])
      .join('\n')
      .replace('https://…', host.url)
      .replace('https://example.com/', receiver.url);
    const env = { ...process.env, LEASEHOLD_AUTH_SECRET: AUTH_SECRET };
    await promisify(execFile)('bash', ['-ec', script], { cwd: ROOT, env });
    await host.cloud.settled();
    expect(receiver.received).toMatchObject([{ body: { hello: 'world' } }]);
  });

  test('its bundle stays small', async () => {
    const { host } = await deploy();
    expect(statSync(`${host.folder}/lambda.cjs`).size).toBeLessThan(2.5 * 1024 * 1024);
  });

  test('a tick starts a job that no wake-up knows of, and logs its age for the alarm of the stack', async () => {
    const service = await deploy();
    const { host, db } = service;
    await host.cloud.settled();
    await addJob(db.sql, { ...TEST_JOB, queue: TEST_JOB.type });
    await advanceClock(db.pool, '10 min');

    expect(await host.work.invoke(TICK)).toEqual({ kind: 'returned', result: null });
    await service.finish();
    const ages = logged(service, 'dispatching').map((line) => Number(line['oldest_due_seconds']));
    expect(ages.map((seconds) => Math.floor(seconds / 60))).toContain(10);
  });

  test('an event that fails, or has an unknown shape, is tried three times and then kept', async () => {
    const service = await deploy();
    const { cloud } = service.host;
    const unknown = { Records: [{ eventSource: 'aws:sqs', body: '{}' }] };
    await cloud.settled();
    await service.select('alter schema leasehold rename to away');
    for (const event of [TICK, unknown]) {
      cloud.invokeAsync(WORKER, event);
      await cloud.settled();
    }
    await service.select('alter schema away rename to leasehold');

    expect(cloud.deadLetters).toEqual([TICK, unknown]);
    expect(logged(service, 'invocation_failed')).toHaveLength(6);
  });

  test('S2.7 an HTTP API, which buffers responses, returns the events since Last-Event-ID, and when to ask again', async () => {
    const { api, host } = await deploy();
    const ask = async (lastEventId?: string) => {
      const headers = {
        authorization: `Bearer ${await api.token()}`,
        ...(lastEventId !== undefined && { 'last-event-id': lastEventId }),
      };
      const event = apiGatewayEvent({ method: 'GET', path: '/v1/events/stream', headers }, 'live');
      const { body } = responseTo(await host.work.invoke(event));
      const viewer = view(body as ReadableStream<Uint8Array>, { lastEventId });
      await viewer.ended();
      expect(viewer.messages.at(-1)).toMatchObject({ event: 'hand_over' });
      expect(viewer.retryMs()).toBe(FEED_PACE_MS);
      return viewer;
    };

    const first = await ask();
    const missed = [await api.enqueue(PULLED_JOB), await api.enqueue(PULLED_JOB)];
    const { events } = await ask(first.lastEventId());
    expect(events.map((event) => event.job_id)).toEqual(missed);
  });

  test('S2.7 a function URL streams the changes of another process, and ends before its time limit', async () => {
    const { api, db } = await deploy({ apiTimeoutMs: 8000 });
    let isOver = false;
    const streaming = api.send('GET', '/v1/events/stream').finally(() => (isOver = true));
    // The emulator delivers a stream only when it has ended, so jobs are added all the time.
    const added: string[] = [];
    const addOne = async () => added.push(await addJob(db.sql, PULLED_JOB)) > 0 && isOver;
    await expect.poll(addOne, { timeout: 30_000, interval: 200 }).toBe(true);

    const viewer = view((await streaming).body as ReadableStream<Uint8Array>);
    await viewer.ended();
    expect(viewer.events.length).toBeGreaterThan(0);
    for (const event of viewer.events) expect(added).toContain(event.job_id);
    expect(viewer.messages.at(-1)).toMatchObject({ event: 'hand_over', data: { reason: 'time' } });
  });
});

withSam('C.6 the schedule of the SAM template', { timeout: 120_000 }, () => {
  const { Parameters: parameters, Resources: resources } = readTemplate();
  const schedule = resources['SafetySweepSchedule']?.Properties ?? {};
  const fire = async ({ host }: Shop<ServiceDeployment>): Promise<void> => {
    host.cloud.invokeAsync(
      WORKER,
      JSON.parse((schedule['Target'] as Node)['Input'] as string) as object,
    );
    await host.cloud.settled();
  };

  test('fires every minute, and starts a job that was added in SQL each time, even just after another tick', async () => {
    const getDefault = (name: string) =>
      parameters[(schedule[name] as Node)['Ref'] as string]?.['Default'];
    expect(['State', 'ScheduleExpression'].map(getDefault)).toEqual(['ENABLED', 'rate(1 minute)']);

    const service = await deploy({});
    await service.host.cloud.settled();
    for (let cron = 1; cron <= 3; cron += 1) {
      await service.host.loseWakeUps();
      const id = await addJob(service.db.sql, { ...TEST_JOB, queue: TEST_JOB.type });
      await fire(service);
      expect(await service.api.job(id)).toMatchObject({ state: 'succeeded', attempt: 1 });
    }
  });

  test('is all that wakes an idle service, so its database sleeps with a longer SafetySweep', async () => {
    const triggers = Object.values(resources).filter(
      (one) => /::(?:Schedule|Rule)$/.test(one.Type) || 'Events' in one.Properties,
    );
    expect(triggers).toMatchObject([
      { Properties: { ScheduleExpression: { Ref: 'SafetySweep' } } },
    ]);

    const service = await deploy({ isCold: true });
    await fire(service);
    expect(service.proxy.statements).not.toEqual([]);
    expect(await service.host.wakeUps()).toEqual([]);
  });
});

withSam('C.1 the settings of a container', { timeout: 60_000 }, () => {
  test('that are invalid are logged by name, and every event is rejected', async () => {
    const service = await deploy({ variables: { LEASEHOLD_ACCOUNT_CONCURRENCY: 'many' } });
    const response = await service.api.send('GET', '/v1/health');

    expect(await response.json()).toMatchObject({ status: 500, code: 'config_invalid' });
    expect(await service.host.work.invoke(TICK)).toMatchObject({ kind: 'threw' });
    expect(logged(service, 'config_invalid')[0]?.['setting']).toBe('LEASEHOLD_ACCOUNT_CONCURRENCY');
  });

  test('include its time limit: with 3 s it runs no jobs, and says why', async () => {
    const service = await deploy({ workerTimeoutMs: 3000 });

    expect(await service.host.work.invoke(TICK)).toMatchObject({ kind: 'threw' });
    expect(logged(service, 'config_invalid')[0]?.['rule']).toMatch(
      /^is 3 s. Set it to at least 10/,
    );
    expect((await service.api.send('GET', '/v1/health')).status).toBe(200);
  });

  test('are read again with the next event when the secret could not be read', async () => {
    const { api, host } = await deploy({});
    const { secrets } = host.cloud;
    const [[name, secret]] = [...secrets] as [[string, string]];
    secrets.clear();
    expect((await api.send('GET', '/v1/health')).status).toBe(500);
    secrets.set(name, secret);
    expect((await api.send('GET', '/v1/health')).status).toBe(200);

    expect(host.web.started).toBe(1);
    expect(host.output()).toContain('cannot be read: ResourceNotFoundException');
    expect(host.output()).not.toContain('postgres://');
  });

  test.for(['secretsmanager', 'ssm'] as const)(
    'follow a password that was rotated in %s, without a failed call',
    async (store) => {
      const service = await deploy({ store });
      const { api, host } = service;
      const { secrets } = host.cloud;
      await host.cloud.settled();
      const role = `rotated_${crypto.randomUUID().slice(0, 8)}`;
      const setSecret = (password: string): void => {
        for (const [name, value] of secrets)
          secrets.set(name, value.replace(/\/\/[^@]+@/, `//${role}:${password}@`));
      };
      const setPassword = async (password: string): Promise<void> => {
        await host.cloud.settled();
        await service.select(`alter role ${role} password '${password}'`);
        await service.select(
          'select pg_terminate_backend(pid, 60000) from pg_stat_activity where usename = $1',
          role,
        );
      };
      await service.select(`create role ${role} login password 'hunter1'`);
      await service.select(`select leasehold.grant_role('service', $1)`, role);
      setSecret('hunter1');
      await api.enqueue(TEST_JOB);

      await setPassword('hunter2');
      setSecret('hunter2');
      await api.enqueue(TEST_JOB);

      // During a rotation, the database has the new password before the secret does.
      await setPassword('hunter3');
      expect((await api.send('GET', '/v1/queues')).status).toBe(500);
      setSecret('hunter3');
      await api.enqueue(TEST_JOB);

      await service.finish();
      expect(host.web.started).toBe(1);
      expect(host.output()).not.toContain('hunter');
    },
  );

  test('can take secrets from parameters of Systems Manager', async () => {
    // The template sets most variables to an empty value, which keeps the default.
    const service = await deploy({ store: 'ssm', variables: { LEASEHOLD_AUTH_SECRET: '' } });
    const id = await service.api.enqueue(TEST_JOB);
    await service.finish();
    expect(await service.api.job(id)).toMatchObject({ state: 'succeeded' });
  });
});
