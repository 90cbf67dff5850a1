import { vi } from 'vitest';

import { createNodeJobs } from '../../../functions/node/node-jobs.ts';
import { mcp } from '../../../functions/routes/mcp.ts';
import { JOBS } from '../../../functions/service/jobs.ts';
import { createTestDatabase } from '../../support/database.ts';
import { RecordingLog } from '../../unit/support/recording-log.ts';
import type { StartForm } from './form.ts';

const ORIGIN = 'https://leasehold.test';

/** The app in this Node process. It does its own work behind each answer, as in Next.js, and has no wake clock. */
export const startProcessForm: StartForm = async (variables, given) => {
  const database = given ?? (await createTestDatabase());
  const background = new Set<Promise<void>>();
  const jobs = createNodeJobs(
    { jobs: JOBS, path: '/', database: database.pool, use: [mcp], log: new RecordingLog() },
    {
      runsOwnJobs: true,
      run: (task) => {
        const done = task().finally(() => background.delete(done));
        background.add(done);
      },
    },
  );
  // The first call reads the settings from the environment.
  const settings = { LEASEHOLD_JOBS_PER_INVOCATION: '1', ...variables };
  for (const [name, value] of Object.entries(settings)) vi.stubEnv(name, value);
  await jobs.fetch(new Request(`${ORIGIN}/v1/health`));
  vi.unstubAllEnvs();
  return {
    fetch: (path, init) => jobs.fetch(new Request(`${ORIGIN}${path}`, init)),
    drain: () => jobs.tick(),
    close: async () => {
      while (background.size > 0) await Promise.all(background);
      await database.drop();
    },
  };
};
