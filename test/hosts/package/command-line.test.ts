/** `npx leasehold` in an app that has installed the package. */
import { symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest';

import { freePort } from '../../../infra/dev/processes.ts';
import { processesWith } from '../../support/processes.ts';
import { createTestDatabase } from '../../support/database.ts';
import type { Program } from '../../support/program.ts';
import { ROOT } from '../../../infra/generate/source-files.ts';
import { createApp, OWN_INSPECTOR_PORT } from './support/app.ts';
import type { App } from './support/app.ts';

const LONG_MS = 240_000;

/** Asks the database of the app over both protocols. */
const BOTH = `
import { neon, neonConfig } from '@neondatabase/serverless';
import pg from 'pg';
const url = process.env.DATABASE_URL;
neonConfig.fetchEndpoint = (host, port) => 'http://' + host + ':' + port + '/sql';
const client = new pg.Client(url);
await client.connect();
await client.query('create table if not exists runs ()');
await client.query('insert into runs default values');
const overPostgres = (await client.query('select count(*)::int as runs from runs')).rows;
await client.end();
const overHttp = await neon(url).query("select to_regclass('leasehold.jobs') is not null as migrated");
console.log(JSON.stringify({ overPostgres, overHttp, dev: process.env.LEASEHOLD_DEV }));
`;

/** Needs a moment to clean up. */
const SERVER = `
const timer = setInterval(() => {}, 1000);
process.on('SIGINT', () => {
  clearInterval(timer);
  process.exitCode = 3;
});
process.on('exit', () => console.log('cleaned up'));
console.log('server is up');
`;

const DASHBOARD = `
import { createServer } from 'node:http';
import { leasehold } from 'leasehold/node';
const jobs = leasehold({ jobs: [] });
createServer(async ({ url, headers }, out) => {
  const response = await jobs.fetch(new Request('http://localhost' + url, { headers }));
  out.writeHead(response.status, Object.fromEntries(response.headers)).end(await response.text());
}).listen(process.env.PORT, '127.0.0.1', () => console.log('server is up'));
`;

/** It lacks `jobs.start()`. */
const FORGETFUL = `
import { createServer } from 'node:http';
import { defineJob } from 'leasehold';
import { leasehold } from 'leasehold/node';
const [later, mail] = ['later', 'mail'].map((type) => defineJob({ type, run: () => undefined }));
const jobs = leasehold({ jobs: [later, mail] });
await jobs.enqueue(later, {}, { delay: '1 h' });
const { id } = await jobs.enqueue(mail);
console.log('a token for', (await jobs.watchToken(id)).jobId);
createServer(jobs.handler).listen(process.env.PORT, '127.0.0.1');
`;

/** Like a dev server that loads the app at its first request. A time of the schedule has passed while it was down. */
const LAZY = `
import { createServer } from 'node:http';
import { defineJob } from 'leasehold';
import { leasehold } from 'leasehold/node';
import pg from 'pg';
const report = defineJob({ type: 'report', run: () => console.log('the report has run') });
const jobs = leasehold({ jobs: [report] });
await jobs.schedules.upsert('daily', report, { cron: '0 0 * * *' });
await new pg.Pool({ connectionString: process.env.DATABASE_URL }).query(
  "update leasehold.schedules set next_slot_at = next_slot_at - interval '24 h', decided_until = decided_until - interval '24 h'",
);
// The check of the token is a GET, and must not stand in for the wake-up.
createServer(async (req, res) => { if (req.method === 'POST') await jobs.start(); jobs.handler(req, res); }).listen(process.env.PORT, '127.0.0.1');
`;

const WORKER = `
export default {
  fetch: (request, env) => Response.json({ names: Object.keys(env).sort(), url: env.DATABASE_URL }),
};
`;

let app: App;
let running: Program | undefined;
beforeAll(async () => {
  const port = await freePort();
  app = await createApp({
    'package.json': JSON.stringify({
      type: 'module',
      scripts: {
        dev: `node node_modules/wrangler/bin/wrangler.js dev --port ${port} ${OWN_INSPECTOR_PORT}`,
      },
    }),
    'both.js': BOTH,
    'server.js': SERVER,
    'dashboard.js': DASHBOARD,
    'forgetful.js': FORGETFUL,
    'lazy.js': LAZY,
    'worker.js': WORKER,
    'wrangler.json': '{ "name": "app", "main": "worker.js", "compatibility_date": "2026-11-17" }',
    '.dev.vars': 'MAIL_KEY=secret',
  });
  // As if the app had installed them.
  for (const name of ['embedded-postgres', 'wrangler']) {
    symlinkSync(join(ROOT, 'node_modules', name), join(app.folder, 'node_modules', name));
  }
}, LONG_MS);
afterEach(async () => {
  running?.signal('SIGKILL');
  await running?.exit;
  for (const pid of processesWith(app.folder)) process.kill(pid, 'SIGKILL');
});
afterAll(() => app.remove());

function start(args: readonly string[], env?: Readonly<Record<string, string>>): Program {
  running = app.start('npx', ['leasehold', ...args], env);
  return running;
}

test('it prints its help', { timeout: LONG_MS }, async () => {
  expect(await app.run('npx', ['leasehold', '--help'])).toMatch(/^Usage: leasehold <command>/);
});

test('migrate creates the tables', { timeout: LONG_MS }, async () => {
  const database = await createTestDatabase({ clock: 'running' });
  try {
    await database.pool.query('drop schema leasehold cascade');
    const run = start(['migrate'], { DATABASE_URL: database.pgUrl });
    expect(await run.exit).toBe(0);
    expect(run.output()).toContain('The Leasehold tables are up to date.');
    const { rows } = await database.pool.query('select * from leasehold.schema_version()');
    expect(rows).toHaveLength(1);
  } finally {
    await database.drop();
  }
});

describe('dev', { timeout: LONG_MS }, () => {
  test('one port speaks Postgres and HTTP, and the data stays', async () => {
    for (const runs of [1, 2]) {
      const output = await app.run('npx', ['leasehold', 'dev', '--', 'node', 'both.js']);
      expect(JSON.parse(output.trim().split('\n').at(-1) ?? '')).toEqual({
        overPostgres: [{ runs }],
        overHttp: [{ migrated: true }],
        dev: '1',
      });
    }
    expect(processesWith(app.folder)).toEqual([]);
  });

  test('it ends with the exit code of the command', async () => {
    const run = start(['dev', '--', 'node', '-e', 'process.exit(7)']);
    expect(await run.exit).toBe(7);
  });

  test('a second run in the same folder shares the database, and Ctrl-C in the first stops everything', async () => {
    const run = start(['dev', '--', 'node', 'server.js']);
    await run.until('server is up');
    expect(await app.run('npx', ['leasehold', 'dev', '--', 'node', 'both.js'])).toContain(
      '"runs":3',
    );
    const second = app.start('npx', ['leasehold', 'dev', '--', 'node', 'server.js']);
    await second.until('server is up');
    run.signal('SIGINT');
    await run.exit;
    expect(await second.exit).toBe(1);
    expect(second.output()).toContain('The database has stopped');
    expect(run.output()).toContain('cleaned up');
    expect(processesWith(app.folder)).toEqual([]);
  });

  test('--fresh has the secret for watch tokens too, and it names due work that nobody takes', async () => {
    const run = start(['dev', '--fresh', '--', 'node', 'forgetful.js'], {
      PORT: String(await freePort()),
    });
    await run.until('a token for');
    await run.until('look for wake_failed in the log.\n');
    run.signal('SIGTERM');
    await run.exit;
    expect(run.output().match(/(?<=jobs in ")\w+/g)).toEqual(['mail']);
  });

  test('a due schedule wakes an app that has had no request', async () => {
    const run = start(['dev', '--fresh', '--', 'node', 'lazy.js'], {
      PORT: String(await freePort()),
    });
    await run.until('the report has run');
    run.signal('SIGTERM');
    await run.exit;
    expect(run.output()).not.toContain('no worker is claiming');
  });

  test('the printed link and the command line get in, and nobody else does', async () => {
    const PORT = String(await freePort());
    const run = start(['dev', '--', 'node', 'dashboard.js'], { PORT });
    await run.until('server is up');
    const LEASEHOLD_URL = `http://127.0.0.1:${PORT}/leasehold`;
    expect((await fetch(`${LEASEHOLD_URL}/v1/queues`)).status).toBe(401);
    const link = /the dashboard: (\S+)/.exec(run.output())?.[1] ?? '';
    // A dev server may have cleared the terminal.
    await expect.poll(() => run.output().split('server is up')[1]).toContain(link);
    const signedIn = await fetch(link.replace('localhost', '127.0.0.1'), { redirect: 'manual' });
    const [cookie = ''] = signedIn.headers.get('set-cookie')?.split(';') ?? [];
    expect((await fetch(`${LEASEHOLD_URL}/v1/queues`, { headers: { cookie } })).status).toBe(200);
    expect(
      await app.start('npx', ['leasehold', 'api', 'list-queues'], { LEASEHOLD_URL }).exit,
    ).toBe(0);
    run.signal('SIGTERM');
    await run.exit;
  });

  test.for(['LEASEHOLD_DEV_TOKEN', 'DATABASE_URL'])(
    'it notices that a tool has filtered out %s',
    async (name) => {
      const run = start(['dev', '--', 'env', '-u', name, 'node', 'dashboard.js'], {
        PORT: String(await freePort()),
      });
      await run.until('rejected the dashboard sign-in link');
      run.signal('SIGTERM');
      await run.exit;
      expect(run.output()).toContain('let DATABASE_URL and LEASEHOLD_* through');
    },
  );

  test.for([
    ['NODE_OPTIONS', 'did not reach this Worker'],
    ['LEASEHOLD_DEV_WORKERS', 'did not reach this process'],
  ] as const)(
    'if a tool drops %s, no Worker starts, and the output says why',
    async ([name, message]) => {
      const run = start(['dev', '--', 'env', '-u', name, 'npm', 'run', 'dev']);
      await run.until(message);
      expect(await run.exit).toBe(1);
      expect(run.output()).not.toContain('Ready on');
    },
  );

  test('a Worker gets the address of the database, but not the environment', async () => {
    const run = start(['dev', '--', 'npm', 'run', 'dev'], { SECRET_OF_THE_SHELL: 'x' });
    await run.until('Ready on');
    const url = /Ready on (http:\S+)/.exec(run.output())?.[1] ?? '';
    const seen = (await (await fetch(url)).json()) as Record<string, unknown>;
    expect(seen['names']).toEqual([
      'DATABASE_URL',
      'LEASEHOLD_DEV',
      'LEASEHOLD_DEV_TOKEN',
      'LEASEHOLD_URL',
      'MAIL_KEY',
    ]);
    expect(run.output()).toContain(
      `the dashboard: http://localhost:${new URL(url).port}/leasehold/`,
    );
    expect(seen['url']).toMatch(/^postgres:\/\/.*@127\.0\.0\.1:\d+\/leasehold$/);
    run.signal('SIGTERM');
    await run.exit;
    expect(processesWith(app.folder)).toEqual([]);
  });
});
