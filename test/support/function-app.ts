import { leasehold } from '../../functions/package/serverless.ts';

/** An app in a function with `waitUntil`. It never polls, so it runs only what its wake-ups start. */
export function createFunctionApp(options: Parameters<typeof leasehold>[0]) {
  const tasks: Promise<unknown>[] = [];
  const waitUntil = (task: Promise<unknown>): void => void tasks.push(task);
  return {
    jobs: leasehold({ url: false, maxDuration: 60, ...options, waitUntil }),
    /** Waits for all background work, also for what starts meanwhile. */
    idle: async (): Promise<void> => {
      for (const task of tasks) await task;
    },
  };
}
