import { chmodSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import pg from 'pg';
import type { TestProject } from 'vitest/node';

import { writeDashboard } from '../../infra/build-dashboard.ts';
import { natsServerBinary, NO_NATS_SERVER } from '../../infra/dev/nats-server.ts';
import { startPostgres, stopLeftoverPostgres } from '../../infra/dev/postgres.ts';
import type { PostgresPackage } from '../../infra/dev/postgres-programs.ts';
import { isAlive } from './processes.ts';
import { migrate } from '../../infra/migrate.ts';
import { inParallel } from '../../shared/lib/async.ts';
import { chromiumBinary, NO_CHROMIUM } from '../dashboard/browser/support/chromium-binary.ts';
import { installTestClock } from './clock.ts';
import { findOrInstallFastPostgres } from './fast-postgres.ts';
import { poolerBinary, startPooler } from './pooler.ts';
import type { TestServer } from './server.ts';

const TEMPLATES = { template: 'leasehold_template', clockTemplate: 'leasehold_clock_template' };
/** Start of the folder name. The process id of the run follows, so that a later run can find what a killed run left. */
const PREFIX = 'leasehold-test-';

/** The data is deleted after the run, so it need not be flushed to disk. */
const SETTINGS = {
  fsync: 'off',
  synchronous_commit: 'off',
  // The checks of the history ask which of two transactions has committed first.
  track_commit_timestamp: 'on',
  full_page_writes: 'off',
  wal_init_zero: 'off',
  max_connections: '200',
  max_wal_size: '4GB',
  // Some tests read the write-ahead log.
  wal_keep_size: '4GB',
};

/** Starts one Postgres for each test worker, with a migrated template database. */
export default async function setup(project: TestProject): Promise<() => Promise<void>> {
  if (natsServerBinary() === undefined) {
    process.stderr.write(`The tests on a broker are left out. ${NO_NATS_SERVER}\n`);
  }
  if (chromiumBinary() === undefined) {
    process.stderr.write(`The tests of the dashboard in a browser are left out. ${NO_CHROMIUM}\n`);
  }
  // `vitest` may run without `npm test`. If the build fails, its own test fails, and the other tests still run.
  await writeDashboard().catch((error: unknown) => process.stderr.write(`${String(error)}\n`));
  await removeLeftovers();
  const programs = choosePrograms(project);
  const cleanup = new AsyncDisposableStack();
  try {
    const servers: TestServer[] = [];
    while (servers.length < project.globalConfig.maxWorkers)
      servers.push(await startServer(programs, cleanup));
    project.provide('servers', servers);
  } catch (error) {
    await cleanup.disposeAsync();
    throw error;
  }
  return () => cleanup.disposeAsync();
}

type Programs = { readonly binaries: string } | { readonly programs: PostgresPackage | undefined };

function choosePrograms({ vitest }: TestProject): Programs {
  // The folder above the `bin/` of another Postgres, such as /usr/lib/postgresql/15.
  const binaries = process.env['TEST_POSTGRES'];
  if (binaries) return { binaries };
  // A release is tested on the build from npm, because `leasehold dev` installs that one.
  const isRelease = vitest.projects.every(({ name }) => name.startsWith('release'));
  return { programs: isRelease ? undefined : findOrInstallFastPostgres() };
}

async function startServer(programs: Programs, cleanup: AsyncDisposableStack): Promise<TestServer> {
  const folder = mkdtempSync(join(tmpdir(), `${PREFIX}${process.pid}-`));
  cleanup.defer(() => rmSync(folder, { recursive: true, force: true }));
  chmodSync(folder, 0o755); // Postgres may run as another user
  const postgres = await startPostgres({ dataDir: folder, ...programs, settings: SETTINGS });
  cleanup.defer(async () => {
    await postgres.stop();
    rmSync(postgres.cluster, { recursive: true, force: true });
  });
  const { host, port, user, password } = postgres;
  const url = `postgres://${user}:${password}@${host}:${port}`;
  // Neon's driver hashes the password in JavaScript, which takes 4,096 rounds for each connection. Postgres 15 has no such setting.
  await withConnection(`${url}/postgres`, (admin) =>
    admin.query(`select set_config(name, '1', false) from pg_settings where name = 'scram_iterations';
      alter role current_user password ${pg.escapeLiteral(password)}`),
  );
  await makeTemplates(url);
  const server = { host, port, user, password, url, ...TEMPLATES };
  const binary = poolerBinary();
  if (binary === undefined) return { ...server, pooler: undefined };
  const pooler = await startPooler(binary, server);
  cleanup.defer(() => pooler.stop());
  return { ...server, pooler: { host, port: pooler.port } };
}

async function makeTemplates(url: string): Promise<void> {
  await inParallel(Object.values(TEMPLATES), 2, async (name) => {
    await withConnection(`${url}/postgres`, (admin) => admin.query(`create database ${name}`));
    if (name === TEMPLATES.clockTemplate) await withConnection(`${url}/${name}`, installTestClock);
    await migrate({ connectionString: `${url}/${name}`, log: () => undefined });
  });
}

async function withConnection(
  url: string,
  use: (pool: pg.Pool) => Promise<unknown>,
): Promise<void> {
  const pool = new pg.Pool({ connectionString: url });
  try {
    await use(pool);
  } finally {
    await pool.end();
  }
}

/** Stops the Postgres of killed runs, and deletes their files. */
async function removeLeftovers(): Promise<void> {
  for (const name of readdirSync(tmpdir())) {
    const owner = name.startsWith(PREFIX) ? Number(name.slice(PREFIX.length).split('-')[0]) : NaN;
    if (!Number.isInteger(owner) || isAlive(owner)) continue;
    const folder = join(tmpdir(), name);
    try {
      await stopLeftoverPostgres(join(folder, 'cluster'));
      rmSync(folder, { recursive: true, force: true });
    } catch {
      // Not our files, or another run is deleting them. This is no reason to fail.
    }
  }
}
