/** Node as on a server: a web process that only adds jobs, a worker process, and a supervisor that restarts them. */
import { readFileSync } from 'node:fs';

import { freePort } from '../../../infra/dev/processes.ts';
import type { App } from '../package/support/app.ts';
import type { Program } from '../../support/program.ts';
import { installShop, shopVariables } from './host.ts';
import type { Deployment, Host } from './host.ts';

export interface NodeDeployment extends Deployment {
  /** The worker serves the shop too. */
  readonly workerUrl: string;
  /** The current process of the worker. */
  worker(): Program;
  /** As `kill`, for the process that only adds jobs. */
  killWeb(): Promise<unknown>;
}

export const nodeHost: Host<NodeDeployment> = {
  name: 'Node',
  promises: {
    timer: 'exact',
    letsDatabaseSleep: false,
    defaultTimeoutMs: 900_000,
    longTimeout: { given: '7200 s' },
    hasProcesses: true,
  },
  install: async () => {
    const main = readFileSync(new URL('../acceptance/app/node.ts', import.meta.url), 'utf8');
    const app = await installShop({ 'main.ts': main });
    return {
      remove: () => app.remove(),
      start: async (settings) => {
        const [webPort, workerPort] = await Promise.all([freePort(), freePort()]);
        const workerUrl = `http://127.0.0.1:${workerPort}`;
        const variables = { NODE_ENV: 'production', ...shopVariables(settings) };
        const web = supervise(app, {
          PORT: String(webPort),
          WAKE_URL: `${workerUrl}/leasehold`,
          ...variables,
        });
        const worker = supervise(app, {
          ROLE: 'worker',
          PORT: String(workerPort),
          // So a poll can't make up for a wake-up that is missing.
          START_OPTIONS: '{ "pollInterval": false }',
          ...variables,
        });
        const stop = async () => {
          await Promise.all([web.stop(), worker.stop()]);
        };
        await Promise.all([web.ready(), worker.ready()]).catch(async (error: unknown) => {
          await stop();
          throw error;
        });
        return {
          url: `http://127.0.0.1:${webPort}`,
          workerUrl,
          worker: worker.current,
          killWeb: () => web.kill().then(web.ready),
          fireCron: async () => undefined,
          fireTimer: async () => undefined,
          wakeUps: async () => [],
          loseWakeUps: async () => undefined,
          violations: async () => [],
          kill: async () => {
            await worker.kill();
            await worker.ready();
          },
          output: () => web.output() + worker.output(),
          stop,
        };
      },
    };
  },
};

/** Runs the shop, and starts it again when it ends, unless it never listened. */
export function supervise(app: App, variables: Readonly<Record<string, string>>) {
  const all: Program[] = [];
  let isStopped = false;
  const start = (): Program => {
    const program = app.start('node', ['main.ts'], variables);
    all.push(program);
    void program.exit.then(() => {
      if (!isStopped && program.output().includes('listening')) current = start();
    });
    return program;
  };
  let current = start();
  const kill = async (): Promise<void> => {
    current.signal('SIGKILL');
    await current.exit;
  };
  return {
    kill,
    current: () => current,
    ready: () => current.until('listening'),
    output: () => all.map((program) => program.output()).join(''),
    stop: async () => {
      isStopped = true;
      await kill();
    },
  };
}
