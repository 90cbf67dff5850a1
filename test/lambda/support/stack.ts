import { randomBytes } from 'node:crypto';
import { rmSync } from 'node:fs';
import { uuidv7 } from 'uuidv7';
import { afterAll } from 'vitest';

import { localToken } from '../../../infra/dev/secrets.ts';
import type { Job } from '../../../shared/jobs/schemas.ts';
import type { JsonValue } from '../../../shared/lib/json.ts';
import { SCOPES } from '../../../shared/lib/names.ts';
import { createTestDatabase } from '../../support/database.ts';
import type { TestDatabase } from '../../support/database.ts';
import { startCloud } from './cloud.ts';
import type { Cloud, CloudOptions } from './cloud.ts';
import { functionUrlEvent, responseTo } from './http-events.ts';
import type { HttpCall } from './http-events.ts';
import { buildLambda } from './lambda-build.ts';
import type { LambdaBuild } from './lambda-build.ts';
import type { LambdaFunction } from './lambda-function.ts';

/** The stack of infra/aws on this machine: its bundle in processes, its secret, its schedules and its database. */
export interface LambdaStack {
  readonly database: TestDatabase;
  readonly cloud: Cloud;
  readonly api: LambdaFunction;
  readonly worker: LambdaFunction;
  /** The log of the functions so far, one JSON object per line. */
  readonly logs: readonly string[];
  readonly token: string;
  /** Sends a request through the function URL, which streams. */
  request(path: string, init?: RequestInit): Promise<Response>;
  enqueue(job: {
    readonly queue: string;
    readonly type: string;
    readonly payload: JsonValue;
  }): Promise<string>;
  job(id: string): Promise<Job>;
  /** Runs a tick as the schedule does, but without retries. Throws if it failed. */
  tick(): Promise<void>;
  close(): Promise<void>;
}

export interface StackOptions {
  /** Default: a bundle from this checkout's packages. `close` removes a folder that you pass. */
  readonly build?: { readonly folder: string };
  readonly env?: Readonly<Record<string, string>>;
  readonly timeoutMs?: { readonly api?: number; readonly worker?: number };
  readonly cloud?: CloudOptions;
  /** Default: a new one. `close` drops it. */
  readonly database?: TestDatabase;
}

const SECRET = 'arn:aws:secretsmanager:eu-west-1:123456789012:secret:leasehold-AbCdEf';
/** What the template sets. */
const STACK_VARIABLES = {
  LEASEHOLD_WORKER_FUNCTION: 'leasehold-worker',
  LEASEHOLD_WAKE_SCHEDULE_GROUP: 'leasehold',
  LEASEHOLD_RECURSIVE_LOOP: 'Allow',
  LEASEHOLD_WAKE_ROLE_ARN: 'arn:aws:iam::123456789012:role/leasehold-SchedulerRole-1A2B',
  LEASEHOLD_WAKE_DEAD_LETTER_ARN: 'arn:aws:sqs:eu-west-1:123456789012:leasehold-DeadLetters-3C4D',
};

/** The stacks of a test file share one bundle. */
let sharedBuild: Promise<LambdaBuild> | undefined;
afterAll(async () => {
  if (sharedBuild) rmSync((await sharedBuild).folder, { recursive: true, force: true });
});

export async function createLambdaStack(options: StackOptions = {}): Promise<LambdaStack> {
  const build = options.build ?? (await (sharedBuild ??= buildLambda('WorkerFunction')));
  const database = options.database ?? (await createTestDatabase({ clock: 'running' }));
  const cloud = await startCloud({ retriesMs: [50, 100], schedulerLateMs: 0, ...options.cloud });
  const authSecret = randomBytes(32).toString('base64url');
  cloud.secrets.set(
    SECRET,
    JSON.stringify({ DATABASE_URL: database.pgUrl, LEASEHOLD_AUTH_SECRET: authSecret }),
  );
  const logs: string[] = [];
  const functionOf = (name: string, handler: string, timeoutMs: number): LambdaFunction =>
    cloud.deploy({
      name,
      folder: build.folder,
      handler,
      recursiveLoop: 'Allow',
      timeoutMs,
      concurrency: 4,
      log: (line) => void logs.push(line),
      env: {
        ...STACK_VARIABLES,
        LEASEHOLD_SECRETS: `secretsmanager:${SECRET}`,
        // A dispatcher needs one of the containers.
        LEASEHOLD_MAX_CONCURRENCY: '2',
        ...options.env,
      },
    });
  const api = functionOf('leasehold-api', 'lambda.stream', options.timeoutMs?.api ?? 30_000);
  const worker = functionOf('leasehold-worker', 'lambda.work', options.timeoutMs?.worker ?? 60_000);
  const token = await localToken(authSecret, { subject: 'tester', scopes: SCOPES, days: 1 });
  const request = async (path: string, init: RequestInit = {}): Promise<Response> => {
    const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' };
    return await call(api, {
      ...callOf(path, init),
      headers: { ...headers, ...plain(init.headers) },
    });
  };
  return {
    database,
    cloud,
    api,
    worker,
    logs,
    token,
    request,
    enqueue: async (job) => {
      const id = uuidv7();
      const body = JSON.stringify({ id, ...job });
      await jsonOf(await request('/v1/jobs', { method: 'POST', body }));
      return id;
    },
    job: async (id) => (await jsonOf(await request(`/v1/jobs/${id}`))) as Job,
    tick: async () => {
      const outcome = await worker.invoke({ leasehold: 'tick' });
      if (outcome.kind !== 'returned') throw new Error(`The tick ended with "${outcome.kind}".`);
    },
    close: async () => {
      await cloud.close();
      await database.drop();
      if (options.build) rmSync(build.folder, { recursive: true, force: true });
    },
  };
}

/** Sends a call through the function URL of a streaming function. */
export async function call(fn: LambdaFunction, request: HttpCall): Promise<Response> {
  return responseTo(await fn.invoke(functionUrlEvent(request)));
}

function callOf(path: string, { method = 'GET', body }: RequestInit): HttpCall {
  return { method, path, ...(typeof body === 'string' ? { body } : {}) };
}

function plain(headers: RequestInit['headers']): Record<string, string> {
  return Object.fromEntries(new Headers(headers));
}

async function jsonOf(response: Response): Promise<unknown> {
  if (!response.ok) throw new Error(`${response.status}: ${await response.text()}`);
  return response.json();
}
