/** A migration that has to wait says for whom, and blocks nobody once it is interrupted. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createRequire } from 'node:module';
import { connect, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { build } from 'esbuild';
import pg from 'pg';
import { afterAll, afterEach, beforeEach, expect, onTestFinished, test } from 'vitest';

import { migrate } from '../../../infra/migrate.ts';
import { createTestDatabase } from '../../support/database.ts';
import { createNextRelease } from './support/next-release.ts';

const next = await createNextRelease();
afterAll(() => next.remove());

let db: Awaited<ReturnType<typeof createTestDatabase>>;
beforeEach(async () => {
  db = await createTestDatabase({ clock: 'real' });
});
afterEach(() => db.drop());

const rows = async (text: string) => (await db.pool.query(text)).rows;
const WAITING = `select from pg_locks where not granted and relation = 'leasehold.queues'::regclass`;
const untilWaiting = () => expect.poll(() => rows(WAITING), { timeout: 30_000 }).toHaveLength(1);

async function beginReport(text: string) {
  const client = new pg.Client({ connectionString: db.pgUrl, application_name: 'report' });
  onTestFinished(() => client.end());
  await client.on('error', () => undefined).connect();
  await client.query(`begin; ${text}`);
  return client;
}

/** Returns the URL of a proxy that spoils the setting's value, so that Postgres rejects it. */
async function rejectSetting(): Promise<string> {
  const url = new URL(db.pgUrl);
  const upstream = { host: url.hostname, port: Number(url.port) };
  const proxy = createServer((client) => {
    const server = connect(upstream).on('error', () => client.destroy());
    client.on('error', () => undefined).on('close', () => server.end());
    client.on('data', (bytes) =>
      server.write(bytes.toString('latin1').replace("val = '250ms'", "val = '-50ms'"), 'latin1'),
    );
    server.pipe(client);
  }).listen(0, '127.0.0.1');
  await once(proxy, 'listening');
  onTestFinished(() => void proxy.close());
  url.host = `127.0.0.1:${proxy.address().port}`;
  return url.href;
}

test.for([
  ['SIGINT', 'accepts'],
  ['SIGKILL', 'accepts'],
  ['SIGKILL', 'rejects'],
] as const)('%s frees the app, if the server %s the check of clients', async ([signal, verb]) => {
  await beginReport('select from leasehold.queues');
  const connectionString = verb === 'accepts' ? db.pgUrl : await rejectSetting();
  const options = JSON.stringify({ connectionString, lockTimeoutSeconds: 600 });
  const script = `import('${next.url}').then(({ migrate }) => migrate(${options}))`;
  const child = spawn(process.execPath, ['-e', script], { stdio: 'ignore' });
  onTestFinished(() => void child.kill('SIGKILL'));
  await untilWaiting();
  child.kill(signal);
  await rows(`set local lock_timeout = '5s'; select from leasehold.queues`);
  expect(await rows('select from leasehold.migrations where version = 9000')).toEqual([]);
});

test('a migration succeeds on a server that rejects the check of clients', async () => {
  const result = await next.migrate({ connectionString: await rejectSetting() });
  expect(result.applied).toEqual(['9000_rehearsal']);
});

test.for([
  ['a lock', 'select from leasehold.queues', undefined],
  ['a lock, with a lock time-out', 'select from leasehold.queues', 60],
  ['a snapshot', 'set transaction isolation level repeatable read; select', undefined],
] as const)('names the process that holds %s', async ([, text, lockTimeoutSeconds]) => {
  // So many rows that the new index is built beside the app.
  await rows(`select count(*) from generate_series(1, 1500) n,
    leasehold.enqueue(leasehold.new_job_id(), 'mail', 'mail', to_jsonb(n || repeat('x', 1000)))`);
  const report = await beginReport(text);
  const lines: string[] = [];
  const log = (line: string) => lines.push(line);
  const migration = next.migrate({ connectionString: db.pgUrl, lockTimeoutSeconds, log });
  const named = () => lines.filter((line) => line.includes(`process ${report.processID} (`));
  await expect.poll(named, { timeout: 30_000 }).toHaveLength(1);
  await report.query('commit');
  await migration;
  expect(named()).toEqual([expect.stringContaining('report, idle in transaction')]);
});

test('mentions adopt on a copy, and only there', async () => {
  const run = async () => {
    const lines: string[] = [];
    await migrate({ connectionString: db.pgUrl, log: (line) => lines.push(line) });
    return lines.join('\n');
  };
  await rows(`select leasehold.check_environment('production', true)`);
  expect(await run()).not.toContain('adopt');
  await rows(`update leasehold.installation set original = 'shop 1 2'`);
  expect(await run()).toMatch(/a copy or a restore of "production".*leasehold adopt/);
});

test.for(['esm', 'cjs'] as const)('in a %s bundle, migrate blames the bundler', async (format) => {
  const folder = mkdtempSync(join(tmpdir(), 'leasehold-bundle-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const outfile = join(folder, format === 'esm' ? 'app.mjs' : 'app.cjs');
  const entryPoints = ['functions/platforms/node/migrations/sql.ts'];
  await build({ entryPoints, outfile, format, bundle: true, platform: 'node', logLevel: 'error' });
  const { migrationSql } = createRequire(import.meta.url)(outfile);
  await expect(migrationSql()).rejects.toThrow('which a bundler leaves out');
});
