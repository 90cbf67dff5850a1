/** A dev server calls `leasehold()` again after each edit. test/hosts/recipes/ does the same with Bun and Vite. */
import { afterAll, afterEach, beforeEach, expect, test, vi } from 'vitest';
import pg from 'pg';

import { defineJob } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { createTestDatabase } from '../../support/database.ts';

const db = await createTestDatabase({ clock: 'running' });
afterAll(() => db.drop());
beforeEach(() => {
  vi.stubEnv('NODE_ENV', 'development');
  vi.stubEnv('DATABASE_URL', db.pgUrl);
});
afterEach(() => void vi.unstubAllEnvs());

function load(type: string, version: string) {
  const job = defineJob({ type, run: () => version });
  const jobs = leasehold({ jobs: [job] });
  const run = async (): Promise<unknown> => {
    const { id } = await jobs.enqueue(job, undefined, { delay: '50 ms' });
    await expect
      .poll(() => jobs.get(id), { timeout: 20_000 })
      .toMatchObject({ state: 'succeeded' });
    return (await jobs.get(id))?.result;
  };
  return { jobs, run };
}

test('only the newest code runs, with one worker and one pool, also if it does not call start', async () => {
  const connect = vi.spyOn(pg.Pool.prototype, 'connect');
  const first = load('mail', 'first');
  const running = await first.jobs.start();
  expect(await first.run()).toBe('first');
  await load('mail', 'second').jobs.start();
  load('mail', 'third');
  const newest = load('mail', 'fourth');
  for (const copy of [first, newest, first, newest]) expect(await copy.run()).toBe('fourth');
  expect(
    new Set(connect.mock.contexts.filter((pool) => (pool as pg.Pool).options.max === 10)).size,
  ).toBe(1);

  // A handler of SIGTERM that the first version has set stops the newest worker.
  await running.stop();
  const job = defineJob({ type: 'mail' });
  await newest.jobs.enqueue(job);
  expect(await newest.jobs.runDue()).toMatchObject({ succeeded: 1 });
});

test('two apps with different jobs both keep their workers', async () => {
  const apps = [load('video', 'one'), load('report', 'other')];
  const running = await Promise.all(apps.map(({ jobs }) => jobs.start()));
  expect(await Promise.all(apps.map(({ run }) => run()))).toEqual(['one', 'other']);
  await Promise.all(running.map((one) => one.stop()));
});
