import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import { freePort } from '../../../infra/dev/processes.ts';
import { createTestDatabase } from '../../support/database.ts';
import { openExample } from './support/example.ts';

const MEMBERS = `select m.tenant, m.welcomed_by, j.payload ->> 'tenant' as job
  from members m full join leasehold.jobs j on j.payload ->> 'tenant' = m.tenant order by 1`;

test('the members and jobs of a tenant stay in its database', { timeout: 300_000 }, async () => {
  const eu = await openExample('tenants');
  onTestFinished(() => eu.close());
  const us = await createTestDatabase({ clock: 'running' });
  onTestFinished(() => us.drop());
  const { app } = eu;
  await app.run('npx', ['leasehold', 'migrate'], { DATABASE_URL: eu.databaseUrl });
  const tables = readFileSync(join(app.folder, 'tables.sql'), 'utf8');
  await Promise.all([eu.query(tables), us.pool.query(tables)]);
  const PORT = String(await freePort());
  const urls = { DATABASE_URL_EU: eu.databaseUrl, DATABASE_URL_US: us.pgUrl };
  // In development, the second app could be taken for a hot reload of the first.
  const server = app.start('node', ['server.ts'], { ...urls, PORT, NODE_ENV: 'development' });
  onTestFinished(async () => {
    server.signal('SIGTERM');
    await server.exit;
  });
  await server.until('listening');

  const statuses: number[] = [];
  for (const tenant of ['acme', 'globex', 'initech', 'globex', 'nobody']) {
    const url = `http://127.0.0.1:${PORT}/${tenant}?email=ada@example.com`;
    statuses.push((await fetch(url, { method: 'POST' })).status);
  }
  expect(statuses).toEqual([200, 200, 200, 500, 404]);
  const read = async () => [await eu.query(MEMBERS), (await us.pool.query<object>(MEMBERS)).rows];
  await expect
    .poll(read, { timeout: 25_000 })
    .toEqual([
      ['acme', 'initech'].map((tenant) => ({ tenant, job: tenant, welcomed_by: 'eu' })),
      [{ tenant: 'globex', job: 'globex', welcomed_by: 'us' }],
    ]);
});
