import { fork } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { startCloud } from '../../lambda/support/cloud.ts';
import { buildLambda } from '../../lambda/support/lambda-build.ts';
import { buildWorker } from '../../support/build-worker.ts';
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
  const database = await createTestDatabase({ clock: 'running' });
  const cloud = await startCloud({ retriesMs: [] });
  const worker = cloud.deploy({
    name: 'work',
    folder,
    handler: 'order-on-lambda.work',
    timeoutMs: 60_000,
    concurrency: 2,
    log: () => undefined,
    env: {
      ...env,
      DATABASE_URL: database.pgUrl,
      LEASEHOLD_WORKER_FUNCTION: 'work',
    },
  });
  return {
    database,
    tick: () =>
      worker.invoke({ source: 'aws.events', 'detail-type': 'Scheduled Event', detail: {} }),
    kill: () => worker.kill(),
    close: async () => {
      await cloud.close();
      await database.drop();
      rmSync(folder, { recursive: true });
    },
  };
}

export async function onNode(env: Variables): Promise<Platform> {
  const database = await createTestDatabase({ clock: 'running' });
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
