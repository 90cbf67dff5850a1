import { fork } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { buildWorker } from '../../../infra/local/build-worker.ts';
import { startCloud } from '../../lambda/support/cloud.ts';
import { buildLambda } from '../../lambda/support/lambda-build.ts';
import { createLambdaFunction } from '../../lambda/support/lambda-function.ts';
import { createTestDatabase } from '../../support/database.ts';
import type { TestDatabase } from '../../support/database.ts';
import { createDeployment } from '../../support/deployment.ts';

/** The order example, deployed. */
export interface Platform {
  readonly database: TestDatabase;
  /** What the cron of the platform does. It may fail during a kill. */
  tick(): Promise<unknown>;
  /** Kills the running functions with SIGKILL. New ones take their place. */
  kill(): Promise<void>;
  close(): Promise<void>;
}

type Variables = Readonly<Record<string, string>>;

export async function onWorkerd(env: Variables): Promise<Platform> {
  const folder = mkdtempSync(join(tmpdir(), 'leasehold-order-'));
  const deployment = await createDeployment(
    await buildWorker(folder, 'test/runtime/worker/order-on-workerd.ts'),
  );
  rmSync(folder, { recursive: true });
  let worker = await deployment.start(env);
  return {
    ...deployment,
    tick: () => worker.runCron(),
    kill: async () => {
      await worker.kill();
      worker = await deployment.start(env);
    },
  };
}

export async function onLambda(env: Variables): Promise<Platform> {
  const { folder } = await buildLambda('WorkerFunction', ['test/steps/support/order-on-lambda.ts']);
  const database = await createTestDatabase();
  const cloud = await startCloud({ retriesMs: [], runsSchedules: false });
  const worker = createLambdaFunction({
    folder,
    handler: 'order-on-lambda.work',
    timeoutMs: 60_000,
    concurrency: 2,
    log: () => undefined,
    env: {
      ...env,
      AWS_REGION: 'eu-west-1',
      AWS_ACCESS_KEY_ID: 'key',
      AWS_SECRET_ACCESS_KEY: 'secret',
      AWS_ENDPOINT_URL: cloud.url,
      DATABASE_URL: database.pgUrl,
      LEASEHOLD_WORKER_FUNCTION: 'work',
    },
  });
  cloud.run = async (_name, event, depth) => void (await worker.invoke(event, depth));
  return {
    database,
    tick: () =>
      worker.invoke({ source: 'aws.events', 'detail-type': 'Scheduled Event', detail: {} }),
    kill: async () => worker.killRunning(),
    close: async () => {
      await cloud.close();
      await worker.close();
      await database.drop();
      rmSync(folder, { recursive: true });
    },
  };
}

export async function onNode(env: Variables): Promise<Platform> {
  const database = await createTestDatabase();
  const start = () => {
    const child = fork(new URL('order-on-node.ts', import.meta.url), {
      env: { ...env, DATABASE_URL: database.pgUrl },
      execArgv: [],
      stdio: 'ignore',
    });
    return { child, exited: once(child, 'exit') };
  };
  let running = start();
  const stop = async (): Promise<void> => {
    running.child.kill('SIGKILL');
    await running.exited;
  };
  return {
    database,
    tick: () => new Promise((resolve) => void running.child.send('wake', resolve)),
    kill: async () => {
      await stop();
      running = start();
    },
    close: async () => {
      await stop();
      await database.drop();
    },
  };
}
