import { AsyncLocalStorage } from 'node:async_hooks';
import { expect, onTestFinished, test, vi } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/serverless.ts';
import { useDatabase } from '../../support/fixture.ts';

const db = await useDatabase({ clock: 'running' });

test.for([
  [{ waitUntil: () => undefined }, 'maxDuration is required with waitUntil'],
  [{ maxDuration: 3 }, 'maxDuration is too short'],
  [{ url: 'example.com' }, 'url must be a URL'],
] as const)('a wrong option is rejected at once: %o', ([options, message]) => {
  expect(() => leasehold({ jobs: [], ...options })).toThrow(message);
});

test('a request that inherits the context of a finished one uses its own waitUntil', async () => {
  vi.stubEnv('CRON_SECRET', 'secret');
  onTestFinished(() => void vi.unstubAllEnvs());
  const requests = new AsyncLocalStorage<Promise<unknown>[]>();
  let inOldContext: ReturnType<typeof AsyncLocalStorage.snapshot> | undefined;
  const job = defineJob({
    type: 'leak',
    run: () => void (inOldContext ??= AsyncLocalStorage.snapshot()),
  });
  const waitUntil = (task: Promise<unknown>): void => void requests.getStore()?.push(task);
  const jobs = leasehold({
    jobs: [job],
    database: db.pool,
    waitUntil,
    maxDuration: 60,
    url: false,
  });
  /** Returns how many tasks the request had. */
  const invoke = async (handle: () => Promise<unknown>): Promise<number> => {
    const tasks: Promise<unknown>[] = [];
    await requests.run(tasks, handle);
    for (const task of tasks) await task;
    return tasks.length;
  };
  await db.pool.query(`select leasehold.enqueue(leasehold.new_job_id(), 'leak', 'leak', 'null')`);
  await invoke(() =>
    jobs.fetch(
      new Request('https://app.test/leasehold/cron', {
        headers: { authorization: 'Bearer secret' },
      }),
    ),
  );
  // The first task only asks whether there is a request.
  expect(await inOldContext?.(() => invoke(() => jobs.enqueue(job)))).toBeGreaterThan(1);
});
