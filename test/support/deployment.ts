import { randomBytes } from 'node:crypto';
import { setTimeout as pause } from 'node:timers/promises';
import { uuidv7 } from 'uuidv7';
import { inject } from 'vitest';

import { isAlive } from '../../infra/dev/processes.ts';
import { localToken } from '../../infra/dev/secrets.ts';
import type { TokenClaims } from '../../infra/dev/secrets.ts';
import type { SqlEndpoint } from './sql-endpoint.ts';
import type { Job } from '../../shared/jobs/schemas.ts';
import type { JsonValue } from '../../shared/lib/json.ts';
import { SCOPES } from '../../shared/lib/names.ts';
import type { WorkerBuild } from './build-worker.ts';
import { createTestDatabase } from './database.ts';
import type { TestDatabase } from './database.ts';
import { createHttpSql } from './http-sql.ts';
import { startWorker } from './start-worker.ts';

/** A database with its `/sql` endpoint, and any number of Workers that use it. */
export interface Deployment {
  readonly database: TestDatabase;
  readonly endpoint: SqlEndpoint;
  /** Starts the built Worker in its own workerd process. */
  start(env?: Readonly<Record<string, string>>): Promise<DeployedWorker>;
  /** Signs a token for this deployment. */
  token(of: TokenOf): Promise<string>;
  /** Stops all Workers and drops the database. */
  close(): Promise<void>;
}

/** The subject of a token, its scopes and its queues. */
export type TokenOf = Pick<TokenClaims, 'subject' | 'scopes' | 'queues'>;

export interface DeployedWorker {
  readonly url: string;
  /** Process id of workerd. */
  readonly pid: number;
  /** The log of the Worker so far: one JSON text per line. */
  readonly logs: readonly string[];
  request(path: string, init?: RequestInit): Promise<Response>;
  /** Adds a job and returns its id. */
  enqueue(job: {
    readonly queue: string;
    readonly type: string;
    readonly payload: JsonValue;
    readonly delay_seconds?: number;
  }): Promise<string>;
  job(id: string): Promise<Job>;
  /** Runs a job of the queue now, and returns the answer. */
  poke(queue: string): Promise<{ readonly outcome: string; readonly attempt?: number }>;
  /** Runs the scheduled handler once. */
  runCron(): Promise<void>;
  /** Kills workerd with SIGKILL, so that no clean-up code runs. Resolves when the process has ended. */
  kill(): Promise<void>;
}

const DEATH_POLL_MS = 10;

/**
 * Creates a deployment without Workers.
 *
 * @param build default: the Worker as it is deployed
 * @param given default: a new database
 * @example
 * const deployment = await createDeployment();
 * const worker = await deployment.start({ LEASEHOLD_INSERT_POKES: 'off' });
 * afterAll(() => deployment.close());
 */
export async function createDeployment(
  build: WorkerBuild = inject('worker'),
  given?: TestDatabase,
): Promise<Deployment> {
  const database = given ?? (await createTestDatabase({ clock: 'running' }));
  const { endpoint, connectionString } = await createHttpSql(database);
  const authSecret = randomBytes(32).toString('base64url');
  const token = await localToken(authSecret, {
    subject: 'tester',
    scopes: SCOPES,
    days: 1,
  });
  const stops: (() => Promise<void>)[] = [];
  return {
    database,
    endpoint,
    start: async (env = {}) => {
      const logs: string[] = [];
      const worker = await startWorker({
        build,
        env: {
          DATABASE_URL: connectionString,
          LEASEHOLD_AUTH_SECRET: authSecret,
          // Without timed wake-ups, only `runCron` runs the dispatcher.
          LEASEHOLD_TIMED_WAKES: 'off',
          ...env,
        },
        log: (line) => void logs.push(line),
      });
      stops.push(() => worker.stop());
      return {
        ...clientOf(worker.url, token),
        url: worker.url,
        pid: worker.pid,
        logs,
        runCron: () => worker.runCron(),
        kill: () => kill(worker.pid),
      };
    },
    token: (of) => localToken(authSecret, { ...of, days: 1 }),
    close: async () => {
      await Promise.all(stops.map((stop) => stop()));
      await endpoint.close();
      await database.drop();
    },
  };
}

function clientOf(
  url: string,
  token: string,
): Pick<DeployedWorker, 'request' | 'enqueue' | 'job' | 'poke'> {
  const request = (path: string, init: RequestInit = {}): Promise<Response> =>
    fetch(`${url}${path}`, {
      ...init,
      headers: { authorization: `Bearer ${token}`, 'content-type': 'application/json' },
    });
  return {
    request,
    enqueue: async (job) => {
      const id = uuidv7();
      await answer(
        await request('/v1/jobs', { method: 'POST', body: JSON.stringify({ id, ...job }) }),
      );
      return id;
    },
    job: async (id) => (await answer(await request(`/v1/jobs/${id}`))) as Job,
    poke: async (queue) => {
      const body = JSON.stringify({ queue });
      return (await answer(await request('/v1/work', { method: 'POST', body }))) as {
        outcome: string;
        attempt?: number;
      };
    },
  };
}

async function answer(response: Response): Promise<unknown> {
  if (!response.ok) throw new Error(`${response.status}: ${await response.text()}`);
  return response.json();
}

async function kill(pid: number): Promise<void> {
  process.kill(pid, 'SIGKILL');
  while (isAlive(pid)) await pause(DEATH_POLL_MS);
}
