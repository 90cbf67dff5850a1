/**
 * Events that are not requests, handled by the bundle. Failed events are retried, and then kept where a person can see
 * them.
 */
import { afterEach, describe, expect, test, vi } from 'vitest';
import { addJob } from '../sql/support/lease-core.ts';
import { createLambdaStack } from './support/stack.ts';
import type { LambdaStack, StackOptions } from './support/stack.ts';

const JOB = { queue: 'reports', type: 'report.csv', payload: { rows: [{ a: 1 }] } };

let stack: LambdaStack;
const deploy = async (options: StackOptions = {}): Promise<LambdaStack> => {
  stack = await createLambdaStack(options);
  return stack;
};
afterEach(() => stack.close());

/** Names of the logged events. */
function logged(): string[] {
  return stack.logs.map((line) => (JSON.parse(line) as { readonly event: string }).event);
}

async function counts(): Promise<{ readonly live: number; readonly done: number }> {
  const { rows } = await stack.database.pool.query<{ live: number; done: number }>(
    `select (select count(*)::int from leasehold.job_state) as live,
       (select count(*)::int from leasehold.finished_jobs) as done`,
  );
  return rows[0] ?? { live: -1, done: -1 };
}

/** Adds a job that has been due for ten minutes, and that no wake-up knows of. */
async function addUnnoticed(): Promise<string> {
  const id = await addJob(stack.database.sql, JOB);
  await stack.database.pool.query(
    `update leasehold.job_state set run_at = now() - interval '10 min'`,
  );
  return id;
}

/** Hides a routine that every invocation needs, until some invocations have failed. */
async function breakInvocations(count: number): Promise<void> {
  const { invoke } = stack.worker;
  let left = count;
  await stack.database.pool.query('alter function leasehold.schema_version rename to hidden');
  vi.spyOn(stack.worker, 'invoke').mockImplementation(async (...invocation) => {
    const outcome = await invoke(...invocation);
    if (outcome.kind === 'threw' && (left -= 1) === 0) {
      await stack.database.pool.query('alter function leasehold.hidden rename to schema_version');
    }
    return outcome;
  });
}

describe('C.1 a scheduler event', () => {
  test('starts a tick, and is never answered like a request', async () => {
    await deploy();
    const id = await addUnnoticed();
    expect(await stack.worker.invoke({ leasehold: 'tick' })).toEqual({
      kind: 'returned',
      result: null,
    });
    // The alarm of the stack uses this value. It is in whole seconds and stays small even on a slow machine.
    const line = stack.logs.find((one) => one.includes('"dispatching"')) ?? '';
    const waited = (JSON.parse(line) as { oldest_due_seconds: number }).oldest_due_seconds;
    expect(Math.floor(waited / 60)).toBe(10);
    await stack.cloud.settled();
    expect(await stack.job(id)).toMatchObject({ state: 'succeeded' });
  });

  test('fails when its tick fails; Lambda tries it again, and it succeeds', async () => {
    await deploy();
    await breakInvocations(1);
    stack.cloud.invokeAsync('leasehold-worker', { leasehold: 'tick' });
    await stack.cloud.settled();
    expect(logged()).toEqual(['invocation_failed', 'old_data_deleted']);
    expect(stack.cloud.deadLetters).toEqual([]);
  });

  test('that fails in every attempt is kept', async () => {
    const event = { leasehold: 'tick' };
    await deploy();
    await breakInvocations(3);
    stack.cloud.invokeAsync('leasehold-worker', event);
    await stack.cloud.settled();
    expect(stack.cloud.deadLetters).toEqual([event]);
    expect(logged().filter((one) => one === 'invocation_failed')).toHaveLength(3);
  });

  test('with an unknown shape is kept and not handled', async () => {
    await deploy();
    const event = { Records: [{ eventSource: 'aws:sqs', body: '{}' }] };
    stack.cloud.invokeAsync('leasehold-worker', event);
    await stack.cloud.settled();
    expect(stack.cloud.deadLetters).toEqual([event]);
    expect(logged()).toEqual(['invocation_failed', 'invocation_failed', 'invocation_failed']);
  });

  test('that arrives two or three times at once runs each job once', async () => {
    await deploy();
    const ids = [await addUnnoticed(), await addUnnoticed()];
    for (let sent = 0; sent < 3; sent += 1) {
      stack.cloud.invokeAsync('leasehold-worker', { leasehold: 'tick' });
    }
    await stack.cloud.settled();
    for (const id of ids) {
      expect(await stack.job(id)).toMatchObject({ state: 'succeeded', attempt: 1 });
    }
    expect(stack.cloud.deadLetters).toEqual([]);
  });
});

describe('C.1 settings of a container', () => {
  test('that are invalid are logged by name, and every event is refused', async () => {
    await deploy({
      env: {
        LEASEHOLD_WAKE_ROLE_ARN: 'role',
        LEASEHOLD_ACCOUNT_CONCURRENCY: 'many',
      },
    });
    const response = await stack.request('/v1/health');
    expect(response.status).toBe(500);
    expect(await response.json()).toMatchObject({ code: 'config_invalid' });
    await expect(stack.tick()).rejects.toThrow('threw');
    const settings = stack.logs.map((line) => JSON.parse(line) as Record<string, unknown>);
    expect(settings.filter(({ event }) => event === 'config_invalid')).toMatchObject([
      { setting: 'LEASEHOLD_ACCOUNT_CONCURRENCY' },
      { setting: 'LEASEHOLD_WAKE_ROLE_ARN' },
      { setting: 'LEASEHOLD_ACCOUNT_CONCURRENCY' },
      { setting: 'LEASEHOLD_WAKE_ROLE_ARN' },
    ]);
  });

  test.each([
    [
      20,
      /^"http.request" of queue "http" has a timeout of 25 s, but AWS Lambda with a time-out of 20 s stops a job after 15 s/,
    ],
    [3, /^is 3 s. Set it to at least 10 s/],
  ])(
    'include its own time limit: with %i s it runs no jobs, and says why',
    async (seconds, rule) => {
      await deploy({ timeoutMs: { worker: seconds * 1000 } });
      await expect(stack.tick()).rejects.toThrow('threw');
      const [fault] = stack.logs.map((line) => JSON.parse(line) as Record<string, unknown>);
      expect(fault).toMatchObject({ event: 'config_invalid' });
      expect(fault?.['rule']).toMatch(rule);
      expect((await stack.request('/v1/health')).status).toBe(200);
    },
  );

  test('are read again with the next event when a secret could not be read', async () => {
    await deploy();
    const [[name, secret]] = [...stack.cloud.secrets] as [[string, string]];
    stack.cloud.secrets.clear();
    expect((await stack.request('/v1/health')).status).toBe(500);
    stack.cloud.secrets.set(name, secret);
    expect((await stack.request('/v1/health')).status).toBe(200);
    expect(stack.api.started).toBe(1);
    expect(stack.logs.join('\n')).toContain('cannot be read: ResourceNotFoundException');
    expect(stack.logs.join('\n')).not.toContain('postgres://');
  });

  test('can take secrets from parameters of Systems Manager', async () => {
    // The template sets every setting, most of them to an empty value. Empty values keep the defaults.
    await deploy({ env: { LEASEHOLD_SECRETS: 'ssm:/leasehold/live', LEASEHOLD_AUTH_SECRET: '' } });
    const [secret = '{}'] = [...stack.cloud.secrets.values()];
    for (const [name, value] of Object.entries(JSON.parse(secret) as Record<string, string>)) {
      stack.cloud.secrets.set(`/leasehold/live/${name}`, value);
    }
    const id = await stack.enqueue(JOB);
    await stack.cloud.settled();
    expect(await stack.job(id)).toMatchObject({ state: 'succeeded' });
  });
});

describe('B.1 wake-ups on AWS', () => {
  test('a delayed job creates one schedule, and nothing runs before its time', async () => {
    await deploy({ cloud: { schedulerLateMs: 59_000 } });
    const runAt = Date.now() + 3_600_000;
    const response = await stack.request('/v1/jobs', {
      method: 'POST',
      body: JSON.stringify({ ...JOB, run_at: new Date(runAt).toISOString() }),
    });
    expect(response.status).toBe(201);
    await stack.cloud.settled();
    const instants = [...stack.cloud.scheduler.schedules.values()].map(({ at }) => at);
    expect(instants).toHaveLength(1);
    expect((instants[0] ?? 0) - runAt).toBeGreaterThanOrEqual(0);
    expect((instants[0] ?? 0) - runAt).toBeLessThanOrEqual(10_000);
    expect([stack.api.running, stack.worker.running]).toEqual([0, 0]);
    expect(stack.cloud.invocations).toEqual([]);
  });

  test('a delayed job starts when its schedule runs', async () => {
    await deploy();
    const body = JSON.stringify({ ...JOB, delay_seconds: 3600 });
    await stack.request('/v1/jobs', { method: 'POST', body });
    await stack.database.pool.query('update leasehold.job_state set run_at = now()');
    stack.cloud.runNextSchedule();
    await stack.cloud.settled();
    expect(await counts()).toEqual({ live: 0, done: 1 });
  });
});

describe('C.2 invocations for twelve jobs', () => {
  const countWorkers = async (env: Readonly<Record<string, string>>): Promise<number> => {
    await deploy({ env: { LEASEHOLD_INSERT_POKES: 'off', ...env } });
    const body = JSON.stringify({ jobs: Array.from({ length: 12 }, () => JOB) });
    expect((await stack.request('/v1/jobs/batch', { method: 'POST', body })).status).toBe(201);
    await stack.cloud.settled();
    expect(await counts()).toEqual({ live: 0, done: 12 });
    return stack.cloud.invocations.filter(({ event }) => 'queue' in (event as object)).length;
  };

  test('by default, each job has its own', async () => {
    expect(await countWorkers({})).toBeGreaterThanOrEqual(12);
  });

  test('workers that may take more jobs need fewer', async () => {
    expect(await countWorkers({ LEASEHOLD_JOBS_PER_INVOCATION: '100' })).toBeLessThan(12);
  });
});
