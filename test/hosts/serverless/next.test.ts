/** `leasehold/next` outside of Vercel. test/hosts/acceptance/vercel.release.test.ts has the rest, and test/hosts/examples has `next dev`. */
import { afterAll, afterEach, expect, test, vi } from 'vitest';

import { defineJob, unchecked } from '../../../functions/package/index.ts';
import type { NodeJobs, NodeOptions } from '../../../functions/platforms/node/leasehold.ts';
import { createTestDatabase } from '../../support/database.ts';

interface Module {
  leasehold(options: NodeOptions): NodeJobs & {
    readonly route: { GET(request: Request): Promise<Response> };
  };
}

// This repository has no copy of Next.js, so the compiler must not follow this import.
const file: string = '../../../functions/platforms/serverless/next.ts';
vi.mock('next/server.js', () => ({ after: () => undefined }));
const next = (await import(file)) as Module;

const db = await createTestDatabase({ clock: 'running' });
afterAll(() => db.drop());
afterEach(() => void vi.unstubAllEnvs());

test.each([
  [{}, '/leasehold/cron'],
  [{ path: '/jobs/' }, '/jobs/cron'],
  [{ path: '/' }, '/cron'],
] as const)('with %j, the cron calls %s, and needs the secret', async (options, cron) => {
  const { route } = next.leasehold({ jobs: [], ...options });
  const headers = { authorization: 'Bearer undefined' };
  const response = await route.GET(new Request(`https://app.test${cron}`, { headers }));
  expect(response.status).toBe(401);
  expect(await response.text()).toMatch(/^CRON_SECRET is not set/);
});

/** Next.js loads the app's modules once for `instrumentation.ts`, and again for its routes. */
function loadApp(name: string, run: () => unknown) {
  const job = defineJob({ type: name, schema: unchecked<null>(), run });
  const jobs = next.leasehold({ name, jobs: [job], database: db.pool });
  return { jobs, add: () => jobs.enqueue(job, null) };
}

test('on a server, the jobs of routes run in the worker that start() has made', async () => {
  const ranIn: string[] = [];
  const instrumentation = loadApp('server', () => void ranIn.push('worker'));
  const route = loadApp('server', () => void ranIn.push('route'));
  const running = await instrumentation.jobs.start({ pollInterval: false });
  await Promise.all([route.add(), route.add(), route.add()]);
  await expect.poll(() => ranIn, { timeout: 20_000 }).toEqual(['worker', 'worker', 'worker']);
  await running.stop();
});

test('on Vercel, start() runs no worker, because the process is frozen between requests', async () => {
  vi.stubEnv('VERCEL_REGION', 'iad1');
  const query = vi.spyOn(db.pool, 'connect');
  await loadApp('vercel', () => undefined).jobs.start();
  expect(query).not.toHaveBeenCalled();
});
