import { execFileSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, expect, test } from 'vitest';

import { nodeOptions } from '../../infra/dev/dev.ts';
import { ROOT } from '../../infra/dev/state-folder.ts';

const folder = mkdtempSync(join(tmpdir(), 'leasehold-'));
const cli = join(folder, 'wrangler-dist', 'cli.js');
mkdirSync(join(folder, 'wrangler-dist'));
writeFileSync(cli, 'console.log(process.argv.slice(2).join(" "))');
afterAll(() => rmSync(folder, { recursive: true }));

test.each([
  ['dev', 'dev --var LEASEHOLD_DEV:1'],
  ['--config app.json dev', '--config app.json dev --var LEASEHOLD_DEV:1'],
  ['deploy --env dev', 'deploy --env dev'],
])('wrangler %s becomes: wrangler %s', (given, run) => {
  const preload = join(ROOT, 'infra/dev/wrangler-variables.cjs');
  const args = ['--require', preload, cli, ...given.split(' ')];
  const env = { LEASEHOLD_DEV: '1' };
  expect(execFileSync(process.execPath, args, { env, encoding: 'utf8' }).trim()).toBe(run);
});

test('a Worker gets each name of the database, and no other variable', () => {
  const args = ['--require', join(ROOT, 'infra/dev/wrangler-variables.cjs'), cli, 'dev'];
  const env = { DATABASE_URL: 'local', POSTGRES_URL: 'local', SECRET: 'other' };
  expect(execFileSync(process.execPath, args, { env, encoding: 'utf8' }).trim()).toBe(
    'dev --var DATABASE_URL:local --var POSTGRES_URL:local',
  );
});

test.each(['--require ./own.cjs', '--require=./own.cjs', '-r "./my own.cjs"'])(
  'the preload in %s runs once, also if only the last --require is kept, as by Next.js',
  (given) => {
    for (const name of ['own.cjs', 'my own.cjs'])
      writeFileSync(join(folder, name), 'console.log("own")');
    const all = nodeOptions({ NODE_OPTIONS: given });
    expect(all.match(/--require=/g)).toHaveLength(2);
    for (const kept of [all, all.slice(all.lastIndexOf('--require='))]) {
      const env = { NODE_OPTIONS: kept, LEASEHOLD_DEV: '1' };
      expect(
        execFileSync(process.execPath, [cli, 'dev'], { env, cwd: folder, encoding: 'utf8' }).trim(),
      ).toBe('own\ndev --var LEASEHOLD_DEV:1');
    }
  },
);
