import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, test } from 'vitest';

import { buildWorker } from '../../support/build-worker.ts';
import { workerOnCloudflare } from '../support/cloudflare/host.ts';
import { POLLING, useHost } from '../support/deploy.ts';

const deploy = useHost({
  install: async () => {
    const folder = mkdtempSync(join(tmpdir(), 'leasehold-traced-'));
    const build = await buildWorker(folder, 'test/hosts/cloudflare/workers/traced-app.ts');
    rmSync(folder, { recursive: true });
    return await workerOnCloudflare(build).install();
  },
});

test('on workerd, middleware carries a tenant and a trace, and flushes the spans', async () => {
  const { api, host } = await deploy();
  for (const tenant of ['/acme', '/globex']) {
    const { id } = (await (await fetch(`${host.url}${tenant}`)).json()) as { id: string };
    await expect
      .poll(() => api.job(id), POLLING)
      .toMatchObject({ state: 'succeeded', result: tenant });
  }
  const traces = (name: string): string[] =>
    host
      .output()
      .split('\n')
      .filter((line) => line.startsWith(`span: ${name}`))
      .map((line) => line.slice(-32));
  await expect.poll(() => traces('process who')).toHaveLength(2);
  expect(traces('process who')).toEqual(traces('enqueue who'));
  expect(new Set(traces('process who')).size).toBe(2);
}, 60_000);
