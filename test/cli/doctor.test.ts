import { describe, expect, onTestFinished, test } from 'vitest';

import { openDatabase } from '../../infra/cli/doctor/database.ts';
import type { Finding } from '../../infra/cli/doctor/finding.ts';
import { checkVacuum } from '../../infra/cli/doctor/tables.ts';
import { SCHEMA_VERSION } from '../../shared/database/schema.ts';
import { useApp } from '../support/app.ts';
import { breaksInvariant } from '../support/audit.ts';
import { advanceClock, useRealDate } from '../support/clock.ts';
import { askDoctor } from '../support/ask-doctor.ts';
import { createTestDatabase } from '../support/database.ts';
import { withCli } from '../support/with-cli.ts';

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;

// The doctor compares the clock with the times of sessions, which are real.
useRealDate();
const cli = await withCli(await useApp({ clock: 'running', changesSchema: true }));
// The fixture turns autovacuum off, and the doctor would warn of that.
const tables = await cli.app.database.select<string>(
  `select tablename from pg_tables where schemaname = 'leasehold'`,
);
for (const table of tables)
  await cli.app.database.pool.query(`alter table leasehold.${table} reset (autovacuum_enabled)`);

/** Changes the database with `statement`, runs the doctor, and returns the findings of one check. */
async function findingsWhile(statement: string, undo: string, check: string): Promise<Finding[]> {
  const { pool } = cli.app.database;
  await pool.query(statement);
  try {
    const { findings } = await askDoctor(cli);
    return findings.filter((finding) => finding.check === check);
  } finally {
    await pool.query(undo);
  }
}

describe('doctor', () => {
  test('finds no fault in a healthy deployment', async () => {
    await cli.app.database.sql.query(`select leasehold.begin_maintenance('tick', 1)`, []);
    const { code, ok, findings } = await askDoctor(cli);
    expect(findings.filter(({ status }) => status !== 'ok')).toMatchObject([{ check: 'config' }]);
    expect([code, ok]).toEqual([0, true]);
    expect(findings.map(({ check }) => check)).toEqual([
      'config',
      'service.reachable',
      'service.token',
      'service.clock',
      'service.ready',
      'service.tick',
      'database.reachable',
      'database.clock',
      'database.version',
      'database.settings',
      'database.timeouts',
      'database.connections',
      'database.failover',
      'database.schema',
      'database.routines',
      'database.indexes',
      'database.event_log',
      'database.triggers',
      'database.search_path',
      'database.environment',
      'database.replication',
      'database.restore',
      'database.roles',
      'database.closed',
      'database.own_rights',
      'database.plans',
      'database.dead_rows',
      'database.autovacuum',
      'database.old_snapshots',
      'database.transaction_ids',
      'database.retention',
      'database.space',
      'database.events',
      'database.health',
      'database.quarantine',
    ]);
  });

  test('warns when expired data has waited for days, and says for how long', async () => {
    const { pool } = cli.app.database;
    await pool.query('select leasehold.retain_outbox(1, 30, 90, 60)');
    await advanceClock(pool, -70 * DAY_MS);
    await pool.query(
      `insert into leasehold.inbox_events (consumer, sender, event_id, at) values ('c', '', 'e', now())`,
    );
    await advanceClock(pool, 30 * DAY_MS);
    await pool.query(`select leasehold.enqueue(leasehold.new_job_id(), 'old', 't', '{}')`);
    await pool.query(`select leasehold.cancel(id, 'test') from leasehold.jobs where queue = 'old'`);
    await advanceClock(pool, 40 * DAY_MS);
    const findings = (await askDoctor(cli)).findings.filter(
      ({ check }) => check === 'database.retention',
    );
    expect(findings).toMatchObject([{ status: 'warn' }]);
    expect(findings[0]?.found).toMatch(/jobs for 33 d.*, inbox records for 10 d/);
    await pool.query('select leasehold.retain(100, 24), leasehold.retain_outbox(100, 30, 90, 60)');
    expect((await pool.query('select * from leasehold.retention_backlog()')).rows).toEqual([]);
  });

  test('says how much space the tables take, and which is the largest', async () => {
    const [space] = await findingsWhile(
      `insert into leasehold.inbox_versions select 'c', '', 't', i, 1 from generate_series(1, 10000) i`,
      'truncate leasehold.inbox_versions',
      'database.space',
    );
    expect(space?.found).toMatch(
      /^Leasehold uses \d+ kB of the database's \d+ [kM]B; largest: inbox_versions 1\d{3} kB, /,
    );
  });

  test('prints what it found and what to do', async () => {
    const env = { DATABASE_URL: '', LEASEHOLD_TOKEN: 'none' };
    const { code, out } = await cli.run(['doctor'], { env });
    expect(code).toBe(1);
    expect(out).toMatch(/^ok +service\.reachable +http:\/\/127\.0\.0\.1:\d+ responded in \d+ ms$/m);
    expect(out).toMatch(/^fail +service\.token .*\n +→ Create one: leasehold token --help$/m);
    expect(out).toMatch(/^skipped +database .*\n +→ To check the database, set DATABASE_URL/m);
  });

  test("doesn't list what an older schema lacks", async () => {
    const findings = await findingsWhile(
      `update leasehold.migrations set version = 0 where version = ${SCHEMA_VERSION};
       alter index leasehold.outbox_events_by_adder rename to other`,
      `update leasehold.migrations set version = ${SCHEMA_VERSION} where version = 0;
       alter index leasehold.other rename to outbox_events_by_adder`,
      'database.indexes',
    );
    expect(findings).toMatchObject([{ status: 'ok' }]);
  });

  test.each<[check: string, status: string, todo: RegExp, change: string, undo: string]>([
    [
      'database.schema',
      'fail',
      /npx leasehold migrate/,
      `update leasehold.migrations set version = 0 where version = ${SCHEMA_VERSION}`,
      `update leasehold.migrations set version = ${SCHEMA_VERSION} where version = 0`,
    ],
    [
      'database.schema',
      'fail',
      /Use a release that supports schema 99/,
      `update leasehold.migrations set version = 99, oldest_code = 99 where version = ${SCHEMA_VERSION}`,
      `update leasehold.migrations set version = ${SCHEMA_VERSION}, oldest_code = 1 where version = 99`,
    ],
    [
      'database.routines',
      'fail',
      /npx leasehold migrate/,
      'alter function leasehold.iso rename to away',
      'alter function leasehold.away rename to iso',
    ],
    [
      'database.indexes',
      'fail',
      /npx leasehold migrate/,
      'alter index leasehold.job_state_claim rename to away',
      'alter index leasehold.away rename to job_state_claim',
    ],
    [
      'database.indexes',
      'fail',
      /reindex index concurrently leasehold\.job_state_claim_id;/,
      `update pg_index set indisvalid = false where indexrelid = 'leasehold.job_state_claim_id'::regclass`,
      `update pg_index set indisvalid = true where indexrelid = 'leasehold.job_state_claim_id'::regclass`,
    ],
    [
      'database.plans',
      'fail',
      /analyze/,
      'alter index leasehold.job_state_claim rename to away',
      'alter index leasehold.away rename to job_state_claim',
    ],
    [
      'database.plans',
      'fail',
      /npx leasehold migrate/,
      'alter function leasehold.claim reset enable_seqscan',
      'alter function leasehold.claim set enable_seqscan = off',
    ],
    [
      'database.event_log',
      'fail',
      /job_events enable trigger job_events_append_only;/,
      'alter table leasehold.job_events disable trigger all',
      'alter table leasehold.job_events enable trigger all',
    ],
    [
      'database.roles',
      'fail',
      /npx leasehold migrate/,
      `select leasehold.grant_role('worker', 'pg_monitor'); revoke execute on function leasehold.claim from pg_monitor`,
      `select leasehold.revoke_role('worker', 'pg_monitor')`,
    ],
    [
      'database.closed',
      'fail',
      /revoke any remaining privileges/,
      'grant select on leasehold.jobs to public',
      'revoke select on leasehold.jobs from public',
    ],
    [
      'database.closed',
      'fail',
      /npx leasehold migrate/,
      'grant execute on function leasehold.cancel to public',
      'revoke execute on function leasehold.cancel from public',
    ],
    [
      'database.autovacuum',
      'warn',
      /alter table leasehold\.job_state reset \(autovacuum_enabled\);/,
      'alter table leasehold.job_state set (autovacuum_enabled = off)',
      'alter table leasehold.job_state reset (autovacuum_enabled)',
    ],
  ])('reports %s as %s, with the remedy %s', async (check, status, todo, change, undo) => {
    const [finding, ...more] = await findingsWhile(change, undo, check);
    expect(finding).toMatchObject({ check, status });
    expect(finding?.todo).toMatch(todo);
    expect(more).toEqual([]);
  });

  test('warns when the last tick was hours ago', async () => {
    await cli.app.database.sql.query(`select leasehold.begin_maintenance('tick', 1)`, []);
    const { findings } = await askDoctor(cli, { now: () => Date.now() + 3 * HOUR_MS });
    expect(findings.filter(({ check }) => check === 'service.tick')).toMatchObject([
      { status: 'warn', todo: expect.stringContaining('cron or schedule') as string },
    ]);
  });

  test('names queues whose due jobs are not taken', async () => {
    const { id } = await cli.client.enqueue('try', 1, { queue: 'left alone' });
    const [finding] = await findingsWhile(
      `select test_clock.advance('3 hours')`,
      `select test_clock.advance('-3 hours')`,
      'database.health',
    );
    await cli.client.cancel(id);
    expect(finding).toMatchObject({ status: 'warn' });
    expect(finding?.found).toMatch(/No job has started for 3 h in left alone/);
  });

  test('names a job that cannot be processed, with its SQLSTATE', async () => {
    const { id } = await cli.client.enqueue('try', 1, { queue: 'broken' });
    breaksInvariant('accepted_is_kept');
    const [finding] = await findingsWhile(
      `update leasehold.job_state set attempt = 2147483647 where queue = 'broken';
       select leasehold.quarantine_broken('broken')`,
      `delete from leasehold.job_state where queue = 'broken'; delete from leasehold.quarantine`,
      'database.quarantine',
    );
    expect(finding).toMatchObject({ status: 'warn' });
    expect(finding?.found).toContain(`job ${id} cannot be processed (22003: `);
  });

  test('names a schedule that fails, with the reason', async () => {
    const [finding] = await findingsWhile(
      `select leasehold.put_schedule(
         '{"name": "broken", "cron": "* * * * *", "time_zone": "Mars/Base", "queue": "q", "type": "t"}', now(), 'test');
       select leasehold.quarantine_schedule('broken', decided_until, 'XX000', 'time_zone is not known') from leasehold.schedules`,
      `select leasehold.delete_schedule('broken')`,
      'database.health',
    );
    expect(finding).toMatchObject({
      status: 'warn',
      found: 'The schedule broken in q is failing: time_zone is not known',
    });
  });

  test('finds a wrong clock, compared with the service and with the database', async () => {
    const { code, findings } = await askDoctor(cli, { now: () => Date.now() + 6 * 60_000 });
    expect(code).toBe(1);
    const clocks = findings.filter(({ check }) => check.endsWith('clock'));
    expect(clocks).toMatchObject([
      { check: 'service.clock', status: 'fail' },
      { check: 'database.clock', status: 'fail' },
    ]);
    expect(clocks[1]?.found).toMatch(/^the database is (5 min 59 s|6 min) behind this machine$/);
    const slow = await askDoctor(cli, { now: () => Date.now() - 60_000 });
    expect(slow.findings.find(({ check }) => check === 'database.clock')?.status).toBe('warn');
  });

  test('names the session that holds an old snapshot, and tables with dead rows', async () => {
    // The doctor names only the worst five tables, so the dead rows of other tests must not count.
    const own = await createTestDatabase({ clock: 'real' });
    onTestFinished(() => own.drop());
    const { pool, pgUrl } = own;
    await pool.query(`insert into leasehold.queues (name) values ('mail')`);
    const holder = await pool.connect();
    const writer = await pool.connect();
    const database = await openDatabase(pgUrl);
    try {
      await holder.query('begin isolation level repeatable read');
      await holder.query('select 1');
      const { rows } = await holder.query<{ pid: number }>('select pg_backend_pid() as pid');
      for (const weight of [2, 3, 1]) {
        await writer.query('update leasehold.queues set weight = $1', [weight]);
      }
      await writer.query('select pg_stat_force_next_flush()');
      const findings = await checkVacuum(database.query, { deadRows: 0, snapshotSeconds: -1 });
      const snapshots = findings.find(({ check }) => check === 'database.old_snapshots');
      expect(snapshots?.status).toBe('warn');
      const dead = findings.find(({ check }) => check === 'database.dead_rows');
      expect(dead?.found).toMatch(/queues has \d+ dead rows and \d+ live rows/);
      expect(dead?.todo).toContain('vacuum leasehold.queues;');
      expect(snapshots?.todo).toContain(`select pg_terminate_backend(${rows[0]?.pid});`);
    } finally {
      await holder.query('rollback');
      holder.release();
      writer.release();
      await database.close();
    }
  });
});
