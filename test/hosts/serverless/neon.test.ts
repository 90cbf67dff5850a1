import { neon, neonConfig } from '@neondatabase/serverless';
import pg from 'pg';
import { afterAll, expect, onTestFinished, test, vi } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import { neonOverHttp } from '../../../functions/package/neon.ts';
import { leasehold } from '../../../functions/package/serverless.ts';
import { createTestDatabase } from '../../support/database.ts';
import { startSqlEndpoint } from '../../support/sql-endpoint.ts';
import { startDatabaseProxy } from '../support/database-proxy.ts';

const db = await createTestDatabase({ clock: 'running' });
afterAll(() => db.drop());

const job = defineJob({ type: 'mail', run: (_job, ctx) => ctx.step('send', () => 'sent') });

async function runJob(databaseUrl: string): Promise<void> {
  vi.stubEnv('DATABASE_URL', databaseUrl);
  const tasks: Promise<unknown>[] = [];
  const waitUntil = (task: Promise<unknown>): void => void tasks.push(task);
  const jobs = leasehold({
    jobs: [job],
    database: neonOverHttp,
    waitUntil,
    maxDuration: 60,
    url: false,
  });
  const { id } = await jobs.enqueue(job);
  for (const task of tasks) await task;
  expect(await jobs.get(id)).toMatchObject({ state: 'succeeded' });
}

test('with neonOverHttp, a function runs a job on Neon and opens no connection', async () => {
  const url = new URL(db.pgUrl);
  const endpoint = await startSqlEndpoint({
    upstream: { host: url.hostname, port: Number(url.port) },
  });
  const { fetchEndpoint } = neonConfig;
  neonConfig.fetchEndpoint = endpoint.url;
  const connect = vi.spyOn(pg.Client.prototype, 'connect');
  onTestFinished(async () => {
    connect.mockRestore();
    neonConfig.fetchEndpoint = fetchEndpoint;
    await endpoint.close();
  });
  url.hostname = 'ep-shop.eu-central-1.aws.neon.tech';
  await runJob(url.href);
  expect(endpoint.requests).toBeGreaterThan(0);
  // The endpoint has connections of its own.
  const clients = connect.mock.contexts as pg.Client[];
  expect(clients.filter(({ host }) => host === url.hostname)).toHaveLength(0);
});

test('the same code connects to any other Postgres, as on a laptop', async () => {
  const proxy = await startDatabaseProxy(db.pgUrl);
  onTestFinished(() => proxy.close());
  await runJob(proxy.url);
  expect(proxy.connections()).toBeGreaterThan(0);
});

test("Neon's own client is not taken for neonOverHttp", async () => {
  const jobs = leasehold({ jobs: [job], database: neon(db.pgUrl) as never });
  await expect(jobs.enqueue(job)).rejects.toThrow('must be a pg Pool');
});
