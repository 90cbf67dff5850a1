/** What tells production's database from a copy of it, on real servers with Postgres's own tools. */
import { execFileSync } from 'node:child_process';
import { chmodSync, existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import pg from 'pg';
import { describe, expect, onTestFinished, test } from 'vitest';

import { defineEvent, defineJob } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { publisher } from '../../../functions/package/relay.ts';
import { withClient } from '../../../infra/cli/with-client.ts';
import { postgresUser } from '../../../infra/dev/postgres-programs.ts';
import { startPostgres } from '../../../infra/dev/postgres.ts';
import { migrate } from '../../../infra/migrate.ts';
import { useRealDate } from '../../support/clock.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { BINARIES, ReplicatedPostgres } from '../../support/replicated-postgres.ts';

const POLLING = { timeout: 30_000 };
const ALL_WORK = ['charge', 'event'];

useRealDate();

describe.runIf(existsSync(join(BINARIES, 'bin/pg_upgrade')))('production', () => {
  test('goes on after a restart and after pg_upgrade, and no preview can take it', async () => {
    const first = await startServer();
    await fill(first.url('shop'));
    await first.stop();
    const restarted = await startServer(first.dataDir);
    await expectOriginal(restarted.url('shop'));
    await restarted.stop();

    const next = await startServer();
    await withClient(next.url(), (client) => client.query('drop database shop'));
    await next.stop();
    const folders = ['-d', first.cluster, '-D', next.cluster, '-b', join(BINARIES, 'bin')];
    // It logs in to both servers, through a socket in its own folder.
    for (const { cluster } of [first, next])
      writeFileSync(
        join(cluster, 'pg_hba.conf'),
        'local all all trust\nhost all all 127.0.0.1/32 scram-sha-256',
      );
    run('pg_upgrade', [...folders, '-U', 'postgres', '--no-sync'], { cwd: next.cluster });
    writeFileSync(join(next.dataDir, 'password'), first.password);
    const url = (await startServer(next.dataDir)).url('shop');
    await expectOriginal(url);
    expect(await finishWork(url)).toEqual([]);
  }, 180_000);

  test('goes on after a failover', async () => {
    const postgres = await ReplicatedPostgres.start();
    onTestFinished(() => postgres.stop());
    await fill(postgres.url());
    await (await postgres.addStandby()).promote();
    await expectOriginal(postgres.url());
    expect(await finishWork(postgres.url())).toEqual([]);
  });

  test.for(['a dump', 'a template', 'a new timeline on Neon'])(
    'runs nothing in %s, says so, and does all its work once after an adoption',
    async (kind) => {
      const server = await startServer();
      await fill(server.url('shop'));
      const url = await copy(server, kind);
      const appId = await value(url, 'select leasehold.app_id()');
      const app = await startApp(url);
      await expect
        .poll(() => app.alerts, POLLING)
        .toMatchObject([
          {
            kind: 'not_adopted',
            severity: 'critical',
            status: 'firing',
            message: expect.stringContaining('npx leasehold adopt production --keep'),
          },
        ]);
      await app.jobs.enqueue(app.charge);
      await expect(app.jobs.runDue()).rejects.toMatchObject({ code: 'environment_mismatch' });
      expect(app.log.text).toContain('adopt production --keep');
      expect(app.effects).toEqual([]);

      expect(await adopt(url, 'production', false)).toBe('adopted');
      // The adoption alone protects it, before its app has come back.
      expect(await adopt(url, 'preview', true)).toBe('in_use');
      await expect.poll(() => app.effects.toSorted(), POLLING).toEqual(['charge', ...ALL_WORK]);
      expect(await value(url, 'select leasehold.app_id()')).toBe(appId);
      expect(await value(url, `select leasehold.problems() -> 'problems'`)).toEqual([]);
    },
  );

  test('is told from a restore on another new server, which gives it the same object ids', async () => {
    const first = await startServer();
    await fill(first.url('shop'));
    const moved = await startServer();
    const url = await restore(first, moved);
    await adopt(url, 'production', false);
    const staging = await restore(moved, await startServer());
    const instance = 'select leasehold.database_instance()';
    expect(await value(staging, instance)).toBe(await value(url, instance));
    await expectOriginal(url);
    expect(await value(staging, `select leasehold.check_environment('production')`)).toContain(
      'is a copy',
    );
    expect(await adopt(staging, 'staging', true)).toBe('adopted');
  });

  test('keeps the jobs that were added before its first worker ran', async () => {
    const url = (await startServer()).url('shop');
    await migrate({ connectionString: url });
    await value(url, `select leasehold.enqueue(leasehold.new_job_id(), 'mail', 'mail', 'null')`);
    expect(await adopt(url, 'preview', true)).toBe('in_use');
  });

  test('pages nobody from a copy on a laptop, which can still be discarded', async () => {
    const server = await startServer();
    await fill(server.url('shop'));
    const url = await copy(server, 'a template');
    const app = await startApp(url, 'development');
    await expect.poll(() => app.statements(), POLLING).toBeGreaterThan(10);
    expect(await adopt(url, 'development', true)).toBe('adopted');
    await app.jobs.enqueue(app.charge);
    await expect.poll(() => app.effects, POLLING).toEqual(['charge']);
    expect(app.alerts).toEqual([]);
  });
});

/** Starts a server with an empty database `shop`, or the server that was in `dataDir` before. */
async function startServer(
  dataDir = mkdtempSync(join(tmpdir(), `leasehold-test-${process.pid}-`)),
) {
  chmodSync(dataDir, 0o755);
  const postgres = await startPostgres({ dataDir, binaries: BINARIES, settings: { fsync: 'off' } });
  onTestFinished(async () => {
    await postgres.stop();
    for (const path of [dataDir, postgres.cluster]) rmSync(path, { recursive: true, force: true });
  });
  const url = (name = 'postgres') =>
    `postgres://${postgres.user}:${postgres.password}@127.0.0.1:${postgres.port}/${name}`;
  if (!(await value(url(), `select true from pg_database where datname = 'shop'`)))
    await value(url(), 'create database shop');
  return { ...postgres, dataDir, url };
}

async function copy(server, kind) {
  if (kind === 'a template') {
    await value(server.url(), 'create database staging template shop');
    return server.url('staging');
  }
  if (kind === 'a dump') return await restore(server, await startServer());
  await value(server.url(), `alter database shop set neon.timeline_id = 'restored'`);
  return server.url('shop');
}

async function restore(from, to) {
  run('psql', ['-q', to.url('shop')], { input: run('pg_dump', [from.url('shop')]) });
  return to.url('shop');
}

function run(program, args, options = {}) {
  return execFileSync(join(BINARIES, 'bin', program), args, {
    cwd: '/',
    maxBuffer: 2 ** 26,
    ...postgresUser(),
    ...options,
  });
}

/** Lets production use the database, and leaves a job and an event in it. */
async function fill(url) {
  await migrate({ connectionString: url });
  const { jobs, charge, paid, close } = createApp(url, 'production');
  await jobs.runDue();
  await close();
  await value(
    url,
    `select leasehold.enqueue(leasehold.new_job_id(), '${charge.queue}', '${charge.type}', 'null'),
      leasehold.append_event(leasehold.new_job_id(), 'order', '1', '${paid.type}', 'null')`,
  );
}

function createApp(url, environment) {
  const effects: string[] = [];
  const [alerts, log] = [[], new RecordingLog()];
  const charge = defineJob({ type: 'charge', run: () => void effects.push('charge') });
  const paid = defineEvent({ type: 'paid' });
  const pool = new pg.Pool({ connectionString: url }).on('error', () => undefined);
  let statements = 0;
  pool.on('release', () => (statements += 1));
  const jobs = leasehold({
    jobs: [charge],
    use: [publisher(() => void effects.push('event'))],
    database: pool,
    environment,
    logger: log,
    onAlert: (alert) => alerts.push(alert),
  });
  const close = () => pool.end();
  return { jobs, charge, paid, effects, alerts, log, close, statements: () => statements };
}

async function startApp(url, environment = 'production') {
  const app = createApp(url, environment);
  const running = await app.jobs.start({ pollInterval: '50 ms' });
  onTestFinished(async () => {
    await running.stop();
    await app.close();
  });
  return app;
}

async function expectOriginal(url) {
  expect(await adopt(url, 'preview', true)).toBe('in_use');
  expect(await value(url, `select leasehold.check_environment('production')`)).toBeNull();
}

/** Waits for the stored work, and returns the alerts that came meanwhile. */
async function finishWork(url) {
  const app = await startApp(url);
  await expect.poll(() => app.effects.toSorted(), POLLING).toEqual(ALL_WORK);
  return app.alerts;
}

function adopt(url, environment, discard) {
  return value(url, `select outcome from leasehold.adopt('${environment}', ${discard})`);
}

function value(url, text) {
  return withClient(
    url,
    async (client) => (await client.query({ text, rowMode: 'array' })).rows[0]?.[0],
  );
}
