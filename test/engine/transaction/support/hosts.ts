import { AsyncLocalStorage } from 'node:async_hooks';
import { randomUUID } from 'node:crypto';

import { leasehold as onNode } from '../../../../functions/package/node.ts';
import { leasehold as onFunctions } from '../../../../functions/package/serverless.ts';
import type { NodeJobs, NodeOptions } from '../../../../functions/platforms/node/leasehold.ts';

export interface InProcessHost {
  readonly jobs: NodeJobs;
  request<Value>(run: () => Promise<Value>): Promise<Value>;
  stop(): Promise<void>;
}

/** Hosts without a regular poll, so that only a wake-up starts a job. */
export const HOSTS = {
  Node: async (options: NodeOptions): Promise<InProcessHost> => {
    const jobs = onNode(options);
    const worker = await jobs.start({ pollInterval: false });
    return { jobs, request: (run) => run(), stop: () => worker.stop() };
  },
  'a function with waitUntil': async (options: NodeOptions): Promise<InProcessHost> => {
    const requests = new AsyncLocalStorage<true>();
    const tasks: Promise<unknown>[] = [];
    const waitUntil = (task: Promise<unknown>): void => {
      if (!requests.getStore()) throw new Error('There is no request.');
      tasks.push(task);
    };
    return {
      jobs: onFunctions({ ...options, name: randomUUID(), url: false, maxDuration: 60, waitUntil }),
      request: (run) => requests.run(true, run),
      stop: async () => {
        for (const task of tasks) await task;
      },
    };
  },
};
