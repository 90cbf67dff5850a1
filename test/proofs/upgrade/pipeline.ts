/** What the pipelines do in the proof: `migrate` is killed in each phase, then finishes, and at last runs from older releases. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { setTimeout as pause } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import type pg from 'pg';

import { AUTOVACUUM, rowVersions } from '../../engine/migrations/support/schema-facts.ts';
import type { Lab } from '../experiment.ts';
import { shapeOf } from './check-upgraded.ts';
import type { Ledger } from './ledger.ts';
import type { Stage } from './stage.ts';

const TIMEOUT_MS = 120_000;
const MIGRATOR = `from pg_stat_activity where application_name = 'migrator' and backend_type = 'client backend'`;
const waitsFor = (lock: string): string =>
  `pid in (select pid from pg_locks where not granted and ${lock})`;
const builds = (command: string): string =>
  `pid in (select pid from pg_stat_progress_create_index where command = '${command} CONCURRENTLY' and phase like '%old snapshots')`;

/** Each of these migrations ends before its commit, and must leave the schema as it was. */
export async function failToMigrate(lab: Lab, stage: Stage, ledger: Ledger): Promise<void> {
  const { pool, next, migratorUrl } = stage;
  ledger.phase = 'migration refused';
  const before = await shapeOf(pool);
  await until(pool, AUTOVACUUM);
  await kill(lab, stage, 'waited for the vacuum', waitsFor(`mode = 'ShareUpdateExclusiveLock'`));
  {
    await using _reader = await begin(pool, 'select from leasehold.jobs where false');
    await kill(lab, stage, 'waited for the tables', waitsFor(`mode = 'AccessExclusiveLock'`));
    const end = await next.migrate({ connectionString: migratorUrl }).then(() => 'success', String);
    if (!end.includes('A long transaction')) ledger.fault(`beside an open transaction: ${end}`);
  }
  {
    await using _routine = await begin(pool, 'alter function leasehold.iso stable');
    await kill(
      lab,
      stage,
      'wrote the routines',
      waitsFor(`locktype in ('transactionid', 'object')`),
    );
  }
  if (!isDeepStrictEqual(before, await shapeOf(pool)))
    ledger.fault('a migration that was cut off has changed the schema');
}

export async function migrateToNext(lab: Lab, stage: Stage, ledger: Ledger): Promise<void> {
  const { pool, freshPool, next, receiver, migratorUrl } = stage;
  await until(pool, AUTOVACUUM);
  ledger.phase = 'migration';
  receiver.hold();
  const deadline = performance.now() + TIMEOUT_MS;
  while (receiver.held === 0 && performance.now() < deadline) await pause(15);
  const committed = until(pool, 'select from leasehold.migrations where version = 9000').then(
    () => {
      receiver.letGo();
      ledger.phase = 'index';
    },
  );
  {
    // An old transaction anywhere on the server keeps the retired functions, and an old snapshot keeps a build from ending.
    await using _old = await begin(freshPool, 'select pg_current_xact_id()');
    {
      await using _snapshot = await begin(
        pool,
        'set transaction isolation level repeatable read; select',
      );
      await Promise.all([committed, kill(lab, stage, 'built the index', builds('CREATE INDEX'))]);
      await kill(lab, stage, 'repaired the index', builds('REINDEX'), { serverGoesOn: true });
    }
    await kill(
      lab,
      stage,
      'waited to drop functions',
      `query like '%select from pg_proc p%retired%'`,
    );
  }
  await next.migrate({ connectionString: migratorUrl });
}

/** The pipeline of each earlier release must succeed, and write nothing. */
export async function rollBack(
  { pool, release, next, migratorUrl }: Stage,
  ledger: Ledger,
): Promise<void> {
  ledger.phase = 'rollback';
  const before = await rowVersions(pool);
  await next.migrate({ connectionString: migratorUrl });
  await pool.query(await next.migrationSql());
  await release.library.migrate({ connectionString: migratorUrl });
  if ((await rowVersions(pool)) !== before)
    ledger.fault('an older migrator has changed the schema');
}

/** Kills a migrator when its session meets the condition. Postgres would finish the statement, so the session is ended too. */
async function kill(
  lab: Lab,
  { pool, next, migratorUrl }: Stage,
  what: string,
  condition: string,
  { serverGoesOn = false } = {},
): Promise<void> {
  const script =
    'await (await import(process.argv[1])).migrate({ connectionString: process.argv[2] })';
  const child = spawn(process.execPath, [
    '--input-type=module',
    '-e',
    script,
    next.url,
    migratorUrl,
  ]);
  let errors = '';
  child.stderr.on('data', (text: Buffer) => (errors += text.toString()));
  const exited = once(child, 'exit');
  try {
    await until(pool, `select ${MIGRATOR} and ${condition}`, () => {
      if (child.exitCode !== null)
        throw new Error(`migrate ended before it ${what}: ${errors.slice(0, 800)}`);
    });
  } finally {
    child.kill('SIGKILL');
  }
  if (!serverGoesOn) await pool.query(`select pg_terminate_backend(pid, 10000) ${MIGRATOR}`);
  await exited;
  lab.print(`  killed migrate while it ${what}`);
}

async function until(pool: pg.Pool, query: string, check?: () => void): Promise<void> {
  const deadline = performance.now() + TIMEOUT_MS;
  while ((await pool.query(query)).rowCount === 0) {
    check?.();
    if (performance.now() > deadline) throw new Error(`Never had a row: ${query}`);
    await pause(15);
  }
}

async function begin(pool: pg.Pool, statement: string): Promise<AsyncDisposable> {
  const client = await pool.connect();
  await client.query(`begin; ${statement}`);
  return {
    [Symbol.asyncDispose]: async () => {
      await client.query('rollback');
      client.release();
    },
  };
}
