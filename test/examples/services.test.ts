/** The examples for code that talks to an app with Leasehold from outside: Python and plain SQL. */
import { randomBytes } from 'node:crypto';
import { cpSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import { freePort } from '../../infra/dev/processes.ts';
import { ROOT } from '../../infra/dev/state-folder.ts';
import { OWN_INSPECTOR_PORT } from '../package/support/app.ts';
import type { Program } from '../support/program.ts';
import { openExample } from './support/example.ts';
import type { Example } from './support/example.ts';

const LONG_MS = 300_000;
const EXAMPLES = join(ROOT, 'docs/examples');

let example: Example;
let server: Program;
let env: Readonly<Record<string, string>>;
const programs: Program[] = [];

beforeAll(async () => {
  const port = await freePort();
  example = await openExample('cloudflare-hono');
  const { app, databaseUrl } = example;
  cpSync(join(EXAMPLES, 'python'), join(app.folder, 'python'), { recursive: true });
  const settings = {
    LEASEHOLD_AUTH_SECRET: randomBytes(32).toString('base64url'),
  };
  const lines = Object.entries(settings).map(([name, value]) => `${name}=${value}\n`);
  app.write({ '.dev.vars': lines.join('') });
  const args = ['run', 'dev', '--', '--port', String(port), OWN_INSPECTOR_PORT];
  server = app.start('npm', args, { DATABASE_URL: databaseUrl });
  programs.push(server);
  await server.until('Ready on');
  const scopes = ['enqueue', 'work', 'operate', 'read'].flatMap((scope) => ['--scope', scope]);
  const token = await app.run('npx', ['leasehold', 'token', '--actor', 'me', ...scopes], settings);
  env = {
    LEASEHOLD_URL: `http://127.0.0.1:${port}/leasehold`,
    LEASEHOLD_TOKEN: token.trim(),
    PYTHONDONTWRITEBYTECODE: '1',
  };
}, LONG_MS);

afterAll(async () => {
  for (const program of programs) program.signal('SIGTERM');
  await Promise.all(programs.map(({ exit }) => exit));
  await example.close();
}, LONG_MS);

describe('P.9', { timeout: LONG_MS }, () => {
  test('a job is added and run by Python', async () => {
    const worker = example.app.start('python3', ['python/worker.py'], env);
    programs.push(worker);
    expect(await example.app.run('python3', ['python/add_job.py', 'January'], env)).toMatch(
      /^added [0-9a-f-]{36}\n$/,
    );
    await worker.until('done Report for January');
  });

  test('a job that plain SQL adds starts after the call that its page shows', async () => {
    await example.query(readFileSync(join(EXAMPLES, 'plain-sql/add-job.sql'), 'utf8'));
    const response = await fetch(`${env['LEASEHOLD_URL']}/v1/wake`, {
      method: 'POST',
      headers: { authorization: `Bearer ${env['LEASEHOLD_TOKEN']}` },
    });
    expect(response.status).toBe(202);
    await server.until('Welcome, ada@example.com!');
  });
});
