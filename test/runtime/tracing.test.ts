import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { buildWorker } from '../support/build-worker.ts';
import { createDeployment } from '../support/deployment.ts';

test(
  'J.7 on workerd, middleware carries a tenant and a trace, and flushes the spans',
  { timeout: 120_000 },
  async () => {
    const folder = mkdtempSync(join(tmpdir(), 'leasehold-traced-'));
    onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
    const build = await buildWorker(folder, 'test/runtime/worker/traced-app.ts');
    const deployment = await createDeployment(build);
    onTestFinished(() => deployment.close());
    const worker = await deployment.start();

    for (const tenant of ['/acme', '/globex']) {
      const { id } = (await (await worker.request(tenant)).json()) as { id: string };
      const read = async (): Promise<unknown> =>
        await (await worker.request(`/leasehold/v1/jobs/${id}`)).json();
      await expect.poll(read).toMatchObject({ state: 'succeeded', result: tenant });
    }
    const traces = (name: string): string[] =>
      worker.logs.filter((line) => line.startsWith(`span: ${name}`)).map((line) => line.slice(-32));
    await expect.poll(() => traces('process who')).toHaveLength(2);
    expect(traces('process who')).toEqual(traces('enqueue who'));
    expect(new Set(traces('process who')).size).toBe(2);
  },
);
