/** All commands take their database, their URL and their secret from the same places. */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test, vi } from 'vitest';

import { leasehold } from '../../functions/package/node.ts';
import { findDatabase, readSettings } from '../../infra/cli/settings.ts';
import { findAppDatabase } from '../../infra/dev/app-database.ts';
import { parseEnvFile } from '../../infra/dev/env-file.ts';
import { announceDev, openStateFolder } from '../../infra/dev/state-folder.ts';
import { useApp } from '../support/app.ts';
import { useRealDate } from '../support/clock.ts';
import { serveFetch } from '../support/loopback-server.ts';
import { withCli } from '../support/with-cli.ts';

useRealDate();
const cli = await withCli(await useApp({ clock: 'running' }));
const { pgUrl, pool } = cli.app.database;
const NOTHING = { LEASEHOLD_URL: '', LEASEHOLD_TOKEN: '' };

function createFolder(files: Record<string, string> = {}): string {
  const folder = mkdtempSync(join(tmpdir(), 'leasehold-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  for (const [path, text] of Object.entries(files)) writeFileSync(join(folder, path), text);
  return folder;
}

test.for([
  ['B=1\nA=x${B}y$B', 'x1y1'],
  ['A=${B}\nB=${C}\nC=1', '1'],
  ['A=${SHELL_ONLY}', 'sh$B'],
  ['A=${B:-5432}', '5432'],
  ['B=\nA=${B:-5432}', '5432'],
  ['B=1\nA=${B:-5432}', '1'],
  ['A=pa$sword${x}$$1$', 'pa$sword${x}$$1$'],
  ['A=$constructor', '$constructor'],
  ['B=p$&w$C\nA=u:${B}@', 'u:p$&w$C@'],
  ['B=1\nA=\\$B', '$B'],
  ['A=$(echo 1)', '$(echo 1)'],
  ['# old Mac\rB=1\rA=$B\r', '1'],
  ['A=x$B\nB=y$A', 'xy$A'],
])('%j gives %s', ([text, value]) => {
  expect(parseEnvFile(text, { SHELL_ONLY: 'sh$B' })['A']).toBe(value);
});

const URL_OF_APP = 'postgres://app:pa$sword@localhost:2/shop';

test.for([
  `DATABASE_URL=${URL_OF_APP}`,
  'PORT=2\nDATABASE_URL=postgres://app:pa$sword@localhost:${PORT}/shop',
  'export DATABASE_URL="postgres://app:pa$sword@localhost:${PORT:-2}/shop" # mine\r\n',
  `POSTGRES_URL_NON_POOLING=${URL_OF_APP}2\nPOSTGRES_URL=${URL_OF_APP}`,
  `TEST_DB=${URL_OF_APP}2\nSHOP_DB=${URL_OF_APP}`,
  `POSTGRES_URL=${URL_OF_APP}\nDATABASE_URL=\${POSTGRES_URL}`,
])('dev and --env-file take the same database from %j', (text) => {
  const folder = createFolder({ '.env': text });
  expect(findAppDatabase(folder, {}).local?.url).toBe(URL_OF_APP);
  expect(findDatabase(readSettings({ env: {}, folder }, '.env'))?.url).toBe(URL_OF_APP);
});

test('under dev, .env.local overrides a variable that .env refers to', () => {
  const folder = createFolder({
    '.env': 'PORT=1\nDATABASE_URL=postgres://app:pa$sword@localhost:${PORT}/shop',
    '.env.local': 'PORT=2',
  });
  expect(findAppDatabase(folder, {}).local?.url).toBe(URL_OF_APP);
});

test.for([
  [['migrate'], 'up to date'],
  [['doctor'], 'is compatible with this code'],
  [['adopt', 'production', '--keep'], 'belongs to "production"'],
  [['rename-app', 'nobody', 'shop', '--yes'], 'nobody'],
  [['list'], 'No job'],
  [['token', '--scope', 'read', '--actor', 'ada'], 'eyJ'],
] as const)('%j reads an env file', async ([args, words]) => {
  const { port } = new URL(pgUrl);
  const folder = createFolder({
    '.env': `PORT=${port}
      POSTGRES_URL=${pgUrl.replace(`:${port}`, ':${PORT}')}?sslmode=prefer
      LEASEHOLD_URL=${cli.url}
      LEASEHOLD_TOKEN=${cli.token}
      LEASEHOLD_AUTH_SECRET=${'s'.repeat(32)}`,
  });
  const { out, err } = await cli.run([...args, '--env-file', '.env'], { folder, env: NOTHING });
  expect(out + err).toContain(words);
});

test('beside a running dev, commands find its app, but migrate wants to be told', async () => {
  const token = 't'.repeat(43);
  const variables = { LEASEHOLD_DEV: '1', LEASEHOLD_DEV_TOKEN: token, DATABASE_URL: pgUrl };
  for (const [name, value] of Object.entries(variables)) vi.stubEnv(name, value);
  const jobs = leasehold({ jobs: [], database: pool });
  const server = await serveFetch((request) => jobs.fetch(request));
  onTestFinished(() => server.close());
  const root = createFolder();
  const state = openStateFolder(root);
  writeFileSync(state.authorization, `authorization: Bearer ${token}\n`);
  const url = server.url('/leasehold');
  announceDev(state, { folder: join(root, 'shop'), url, databaseUrl: pgUrl, token });
  mkdirSync(join(root, 'shop/src'), { recursive: true });
  const run = (args: string[], env = {}, folder = 'shop/src') =>
    cli.run(args, { folder: join(root, folder), env: { ...NOTHING, ...env } });

  expect(await run(['list'])).toMatchObject({ code: 0 });
  expect((await run(['doctor'])).out).toMatch(/ok +service\.ready[^]*ok +database\.schema/);
  const made = await run(['token', '--scope', 'read', '--actor', 'ada']);
  expect(made.err).toContain(`only works at ${url}`);
  expect(await run(['list'], { LEASEHOLD_TOKEN: made.out })).toMatchObject({ code: 0 });
  expect((await run(['pause', 'mail'], { LEASEHOLD_TOKEN: made.out })).err).toContain('scope');
  expect(await run(['migrate'])).toMatchObject({ code: 2 });
  expect((await run(['list'], {}, 'blog')).err).toContain('Set LEASEHOLD_URL');
});

test('doctor fails if it can check nothing, or if the URL is wrong', async () => {
  const none = await cli.run(['doctor'], { folder: createFolder(), env: NOTHING });
  expect([none.code, none.out]).toEqual([1, expect.stringContaining('nothing could be checked')]);
  const wrong = await cli.run(['doctor'], { env: { LEASEHOLD_URL: 'shop', DATABASE_URL: pgUrl } });
  expect([wrong.code, wrong.out]).toEqual([1, expect.stringMatching(/fail +service /)]);
});
