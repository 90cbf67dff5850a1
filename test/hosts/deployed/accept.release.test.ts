/** `npm run accept`, from the prepared folder to the report. The host is the emulator for Cloudflare's free plan. */
import { mkdtempSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import { deployWorker } from '../support/cloudflare/host.ts';
import { createApp } from '../package/support/app.ts';
import { buildWorker } from '../../support/build-worker.ts';
import { readIfPresent } from '../../../infra/generate/source-files.ts';
import { CHECKS } from './checks.ts';
import { accept, createSettings } from './support.ts';

test('each check quotes the README', () => {
  const readme = readIfPresent('README.md') ?? '';
  expect(CHECKS.map(({ promise }) => promise).filter((one) => !readme.includes(one))).toEqual([]);
});

test('it reports what holds, and what does not', { timeout: 300_000 }, async () => {
  const app = await createApp();
  onTestFinished(() => app.remove());
  const folder = join(app.folder, 'prepared');
  const prepared = await accept(['--prepare', 'cloudflare', folder]);
  expect(prepared).toMatchObject({
    code: 0,
    output: expect.stringContaining('wrangler deploy') as string,
  });
  await app.run('npm', ['install', '--prefix', folder, '--prefer-offline', '--no-audit']);
  const config = join(folder, 'wrangler.json');
  const { vars } = JSON.parse(readFileSync(config, 'utf8')) as { vars: Record<string, string> };
  const { db, settings } = await createSettings('cloudflare');
  onTestFinished(() => db.drop());
  const build = await buildWorker(join(folder, 'dist'), undefined, config);
  const storage = mkdtempSync(join(folder, 'storage-'));
  const host = await deployWorker(build, { ...settings, variables: vars }, storage);
  onTestFinished(() => host.stop());

  const stranger = await accept([host.url, '--short'], 'x'.repeat(40));
  expect(stranger).toMatchObject({ code: 1, output: expect.stringContaining('403') as string });

  // As on a host that runs fewer functions at once than we have asked for.
  await db.pool.query(
    `select leasehold.configure_queue('image.resize', '{"concurrency": 7}', 'test')`,
  );
  const { code, output } = await accept([host.url, '--short']);
  expect(output).toMatch(/Bursts scale up +FAILS: 20 jobs in 20 attempts, 7 at once/);
  expect(output).toContain('7 hold, 1 fail, 2 not checked.');
  expect([code, await host.violations()]).toEqual([1, []]);
});
