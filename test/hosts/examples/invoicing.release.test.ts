/** docs/examples/invoicing on the packed package: its own tests, its types, and the steps of its README on workerd. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from 'vitest';

import { freePort } from '../../../infra/dev/processes.ts';
import { ROOT } from '../../../infra/dev/state-folder.ts';
import { OWN_INSPECTOR_PORT, WITHOUT_DEV_WAKE_UPS } from '../package/support/app.ts';
import { openExample } from './support/example.ts';
import type { Example } from './support/example.ts';

vi.setConfig({ testTimeout: 300_000, hookTimeout: 300_000 });

let example: Example;
beforeAll(async () => {
  example = await openExample('invoicing');
});
afterAll(() => example.close());

test('its tests pass', async () => {
  expect(await example.app.run('npm', ['test'], { NO_COLOR: '1' })).toMatch(/Tests +4 passed/);
});

test('its types are right', async () => {
  const options = '--noEmit --strict --skipLibCheck --module preserve --target esnext --types node';
  const args = [...options.split(' '), 'src/index.ts', 'test/invoicing.test.ts'];
  expect(await example.app.run(join(ROOT, 'node_modules/.bin/tsc'), args)).toBe('');
});

test('on workerd, a tenant bills a customer, who pays and is erased', async () => {
  await example.query(readFileSync(join(example.app.folder, 'tables.sql'), 'utf8'));
  const port = await freePort();
  const server = example.app.start(
    'npm',
    ['run', 'dev', '--', '--port', String(port), OWN_INSPECTOR_PORT],
    { DATABASE_URL: example.databaseUrl, ...WITHOUT_DEV_WAKE_UPS },
  );
  onTestFinished(async () => {
    server.signal('SIGTERM');
    await server.exit;
  });
  await server.until('Ready on');
  let key = '';
  const call = async (method: string, path: string, body?: object) => {
    const request = { method, headers: { 'x-key': key }, body: JSON.stringify(body) };
    const response = await fetch(`http://127.0.0.1:${port}${path}`, request);
    return response.ok ? await response.json() : response.status;
  };
  expect(await call('POST', '/tenants', { timeZone: 'Mars/Olympus' })).toBe(400);
  expect(await example.query('select from tenants')).toEqual([]);
  ({ key } = await call('POST', '/tenants', { timeZone: 'Europe/Oslo' }));
  const { id } = await call('POST', '/customers', { email: 'ada@example.com', cents: 900 });
  await call('POST', '/runs');
  await server.until('To ada@example.com: Your invoice: 9.00');

  const { deliveries } = await call('GET', '/deliveries');
  expect(await call('GET', '/deliveries/unknown')).toBe(404);
  expect(await call('POST', `/invoices/${deliveries[0].invoice}/payment`)).toEqual({ paid: true });
  const POLLING = { timeout: 60_000 };
  await expect.poll(() => example.query('select from leasehold.job_state'), POLLING).toEqual([]);
  await call('DELETE', `/customers/${id}`);
  const tagged = `select from leasehold.jobs where 'customer:${id}' = any (tags)`;
  await expect.poll(() => example.query(tagged), POLLING).toEqual([]);
});
