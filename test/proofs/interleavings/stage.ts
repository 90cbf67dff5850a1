/**
 * A *stage* is a Postgres server that runs one race at a time. Each needs a server of its own, because transaction ids belong to
 * the whole server, and our watermarks and feeds react to any open transaction.
 *
 * Its clock moves only when a call says so, and by a millisecond for each transaction. So a race ends the same on a busy machine.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import pg from 'pg';

import { startPostgres } from '../../../infra/dev/postgres.ts';
import { migrate } from '../../../infra/migrate.ts';
import { installTestClock, pauseClock } from '../../support/clock.ts';
import { findOrInstallFastPostgres } from '../../support/fast-postgres.ts';
import { WATCH_PERMITS } from '../../support/sql/invariants.ts';
import { addStateChecks } from '../../support/sql/state-checks.ts';
import type { Fault } from '../simulation/routine-faults.ts';
import { START_MS } from './app.ts';
import type { Row, Session } from './app.ts';
import { installGaps, prepareGaps } from './gaps.ts';
import type { Gaps } from './gaps.ts';

/** Its `query` runs a statement that is not part of a race. */
export interface Stage extends Session {
  readonly version: string;
  /** A superuser's connection, which skips triggers and policies. */
  readonly admin: pg.Client;
  /** The connections of the two calls that race. */
  readonly clients: readonly [pg.Client, pg.Client];
  gaps: Gaps;
  /** Replaces the routines with versions that have these faults. */
  plant(faults: readonly Fault[]): Promise<void>;
  /** Remembers all rows and sequences as the start of a scene. */
  save(): Promise<void>;
  restore(to: 'empty' | 'scene'): Promise<void>;
}

/** Begins each transaction. It fixes `now()` and `statement_timestamp()`, which must not move while the transaction is paused. */
export const TICK = `select test_clock.advance('1 ms'), set_config('test_clock.offset_us', test_clock.ahead_us()::text, true)`;

const SETTINGS = {
  fsync: 'off',
  synchronous_commit: 'off',
  full_page_writes: 'off',
  track_commit_timestamp: 'on',
  // An analyze would take a transaction id in the middle of a race.
  autovacuum: 'off',
  jit: 'off',
};
/** Rows that a restore deletes stay in the tables, and slow every scan down. So truncate the tables after this many. */
const RESTORES_PER_TRUNCATE = 150;

/** Lets a scene decide whether claims use watermarks, instead of the rows that earlier races left. The sequence is saved and restored with the clock. */
const MANY_ENTRIES: readonly Fault[] = [
  {
    routine: 'many_entries',
    from: 'immutable\nparallel safe\nreturn 200',
    to: `stable\nreturn test_clock.read('test_clock.many_entries')`,
  },
  { routine: 'has_met_dead_entries', from: '- 4 * p_jobs', to: '+ 1' },
];

/** `TEST_POSTGRES` names another installation, as in the tests. */
export async function openStage(cleanup: AsyncDisposableStack): Promise<Stage> {
  const dataDir = mkdtempSync(join(tmpdir(), 'leasehold-interleavings-'));
  cleanup.defer(() => rmSync(dataDir, { recursive: true, force: true }));
  const binaries = process.env['TEST_POSTGRES'];
  const programs = binaries ? { binaries } : { programs: findOrInstallFastPostgres() };
  const postgres = await startPostgres({ dataDir, ...programs, settings: SETTINGS });
  cleanup.defer(async () => {
    await postgres.stop();
    rmSync(postgres.cluster, { recursive: true, force: true });
  });
  const { host, port, user, password } = postgres;
  const toUrl = (role: string, database = 'stage') =>
    `postgres://${role}:${password}@${host}:${port}/${database}`;
  const connect = async (url: string): Promise<pg.Client> => {
    const client = cleanup.adopt(new pg.Client(url), (own) => own.end());
    await client.connect();
    return client;
  };

  const server = await connect(toUrl(user, 'postgres'));
  await server.query(`create role owner login password ${pg.escapeLiteral(password)}`);
  await server.query('create database stage owner owner');
  const admin = await connect(toUrl(user));
  await installTestClock(admin);
  await migrate({ connectionString: toUrl('owner') });
  await addStateChecks(toUrl('owner'));
  await pauseClock(admin);
  await admin.query(`${WATCH_PERMITS};
    create sequence test_clock.many_entries minvalue 0;
    select setval('test_clock.many_entries', 1000000);
    grant all on all sequences in schema test_clock to owner;
    create or replace function pg_catalog.statement_timestamp() returns timestamptz stable return transaction_timestamp();
    select setval('test_clock.slowdown', 1000000000000);
    select test_clock.advance(to_timestamp(${START_MS / 1000}) - clock_timestamp());
    set session_replication_role = replica`);
  const owner = await connect(toUrl('owner'));
  await prepareGaps(owner);
  const tables = await installCopies(admin);
  await admin.query(`select gaps.save('empty')`);

  const clients = [await connect(toUrl('owner')), await connect(toUrl('owner'))] as const;
  for (const client of clients) await client.query('create temporary sequence gaps');
  const { rows } = await admin.query<{ server_version: string }>('show server_version');
  let restores = 0;
  const stage: Stage = {
    version: rows[0]?.server_version ?? '',
    admin,
    clients,
    query: async (text, options) => {
      options?.onBegin?.();
      const results = await owner.query<Row>(`${TICK}; ${text}`);
      return (results as unknown as pg.QueryResult<Row>[])[1]?.rows ?? [];
    },
    gaps: await installGaps(owner, MANY_ENTRIES),
    plant: async (faults) =>
      void (stage.gaps = await installGaps(owner, [...MANY_ENTRIES, ...faults])),
    save: async () => {
      await admin.query(`select gaps.save('scene')`);
    },
    restore: async (to) => {
      restores += 1;
      if (restores % RESTORES_PER_TRUNCATE === 0) await admin.query(`truncate ${tables.join()}`);
      await admin.query({ name: 'restore', text: 'select gaps.restore($1)', values: [to] });
    },
  };
  return stage;
}

/** Creates `gaps.dump`, `gaps.save` and `gaps.restore`, and returns the tables that they copy. */
async function installCopies(admin: pg.Client): Promise<string[]> {
  const { rows } = await admin.query<{ name: string }>(`
    select oid::regclass::text as name from pg_class
    where relkind = 'r' and relnamespace::regnamespace::text in ('leasehold', 'test_audit') and relname <> all ('{migrations,roles}')`);
  const tables = rows.map(({ name }) => name);
  const forEach = (toSql: (table: string) => string, separator = '\n') =>
    tables.map(toSql).join(separator);
  await admin.query(`
    create table gaps.saved (slot text, name text, rows jsonb);
    create function gaps.dump() returns table (name text, rows jsonb) language plpgsql as $$
    begin
      return query ${forEach((t) => `select '${t}', jsonb_agg(x) from ${t} x having count(*) > 0`, ' union all ')};
    end $$;

    create function gaps.save(p_slot text) returns void language sql as $$
      delete from gaps.saved where slot = p_slot;
      insert into gaps.saved
      select p_slot, * from gaps.dump()
      union all
      select p_slot, schemaname || '.' || sequencename, to_jsonb(coalesce(last_value, 1))
      from pg_sequences where schemaname in ('leasehold', 'test_clock')
    $$;

    create function gaps.restore(p_slot text) returns void language plpgsql as $$
    declare
      r record;
    begin
      ${forEach((t) => `if pg_relation_size('${t}'::regclass) > 0 then delete from ${t}; end if;`)}
      for r in select * from gaps.saved where slot = p_slot loop
        case r.name
          ${forEach((t) => `when '${t}' then insert into ${t} overriding system value select * from jsonb_populate_recordset(null::${t}, r.rows);`)}
          else perform setval(r.name, (r.rows ->> 0)::bigint);
        end case;
      end loop;
    end $$`);
  return tables;
}
