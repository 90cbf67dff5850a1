import { vi } from 'vitest';

import { mcp } from '../../../functions/extensions/mcp.ts';
import { createNodeJobs } from '../../../functions/platforms/node/leasehold.ts';
import { tick } from '../../../shared/dispatch/dispatcher.ts';
import { runTask } from '../../../shared/dispatch/tasks.ts';
import { createTestDatabase } from '../../support/database.ts';
import { JOBS } from '../../support/service-jobs.ts';
import { RecordingLog } from '../../unit/support/recording-log.ts';
import type { StartForm } from './form.ts';

const ORIGIN = 'https://leasehold.test';

/** The app in this Node process. It runs its tasks itself, one job each, and has no clock. */
export const startProcessForm: StartForm = async (variables, given) => {
  const database = given ?? (await createTestDatabase({ clock: 'running' }));
  const background = new Set<Promise<unknown>>();
  const waitUntil = (task: Promise<unknown>): void => {
    background.add(task);
    void task.then(() => background.delete(task));
  };
  const { jobs, getDeps }: ReturnType<typeof createNodeJobs> = createNodeJobs(
    { jobs: JOBS, path: '/', database: database.pool, use: [mcp], logger: new RecordingLog() },
    {
      options: [],
      isDev: false,
      getSettings: () => ({ timeLimit: undefined, environment: undefined, databaseUrl: undefined }),
      serve: () => undefined,
      platform: () => ({
        waitUntil,
        launch: async (tasks) => {
          const deps = await getDeps();
          for (const task of tasks) waitUntil(runTask(deps, task));
        },
      }),
    },
  );
  // The first call reads the settings from the environment.
  for (const [name, value] of Object.entries(variables)) vi.stubEnv(name, value);
  await jobs.fetch(new Request(`${ORIGIN}/v1/health`));
  vi.unstubAllEnvs();
  return {
    fetch: (path, init) => jobs.fetch(new Request(`${ORIGIN}${path}`, init)),
    drain: async () => await tick(await getDeps()),
    close: async () => {
      while (background.size > 0) await Promise.all(background);
      await database.drop();
    },
  };
};
