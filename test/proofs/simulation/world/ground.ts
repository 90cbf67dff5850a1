import pg from 'pg';
import { migrate } from '../../../../infra/migrate.ts';
import { addStateChecks } from '../../../support/sql/state-checks.ts';
import { createDatabase, runStatement } from '../../databases.ts';
import type { Fault } from '../routine-faults.ts';
import { Connections } from './connections.ts';
import { installSimulatedClock } from './simulated-clock.ts';

/** A database with a simulated clock. It is reset before each seed. */
export interface Ground {
  readonly url: string;
  readonly connections: Connections;
  /** Resets the tables and the clock. */
  clear(): Promise<void>;
  drop(): Promise<void>;
}

export interface GroundOptions {
  /** `postgres://user:password@host:port` */
  readonly server: string;
  /** Name of a migrated database without open connections. */
  readonly template: string;
  /** Changes to the routines, to test that the simulation finds faults. */
  readonly faults?: readonly Fault[];
  /** More statements for the same fault. */
  readonly statements?: string;
}

/** Tables of the simulated application. Producers, workers and consumers write to them in their own transactions. */
const APP = `
  create schema app;
  create table app.orders (id uuid primary key, note text);
  create table app.job_effects (job_id uuid, fencing_token bigint);
  create table app.step_effects (job_id uuid, name text);
  create table app.event_effects (
    at bigint generated always as identity, consumer text, sender text, event_id uuid, aggregate text, version bigint
  )`;

/**
 * Truncating tables is cheaper than copying a database. The schema `fresh` keeps the rows of a new database, to
 * restore them.
 */
const CLEARING = `
  create schema fresh;
  do $$
  declare t record;
  begin
    for t in select c.relname from pg_class c
      where c.relnamespace = 'leasehold'::regnamespace and c.relkind = 'r'
        and c.relname <> 'migrations'
    loop
      execute format('create table fresh.%I as table leasehold.%I', t.relname, t.relname);
    end loop;
  end $$;
  create procedure fresh.clear() language plpgsql as $$
  declare
    t record;
    v_has_rows boolean;
  begin
    set local session_replication_role = replica; -- triggers refuse changes to the log
    for t in
      select c.oid::regclass as place, f.oid::regclass as fresh
      from pg_class c
      left join pg_class f on f.relname = c.relname and f.relnamespace = 'fresh'::regnamespace
      where c.relnamespace in ('leasehold'::regnamespace, 'app'::regnamespace) and c.relkind = 'r'
        and c.relname <> 'migrations'
    loop
      execute format('select exists (select from %s)', t.place) into v_has_rows;
      continue when not v_has_rows;
      execute format('truncate %s restart identity', t.place);
      if t.fresh is not null then
        execute format('insert into %s overriding system value table %s', t.place, t.fresh);
      end if;
    end loop;
    for t in select c.oid::regclass as place from pg_class c
      where c.relkind = 'S' and c.relnamespace in ('leasehold'::regnamespace, 'virtual'::regnamespace)
    loop
      execute format('alter sequence %s restart', t.place);
    end loop;
  end $$`;

export async function prepareGround(options: GroundOptions): Promise<Ground> {
  const { server, template, faults, statements } = options;
  const { url, drop } = await createDatabase(server, { template });
  const client = new pg.Client({ connectionString: url });
  try {
    await client.connect();
    await installSimulatedClock(client, faults);
    await client.query(APP);
    await client.query(CLEARING);
    // The seed decides when dead rows are removed, not autovacuum.
    await client.query('alter table leasehold.job_state set (autovacuum_enabled = off)');
    if (statements !== undefined) await client.query(statements);
  } catch (error) {
    await client.end();
    await drop();
    throw error;
  }
  await client.end();
  const connections = new Connections(url);
  return {
    url,
    connections,
    clear: () => runStatement(url, 'call fresh.clear()'),
    drop: async () => {
      await connections.close();
      await drop();
    },
  };
}

/** Creates the migrated database from which simulated ones are copied. */
export async function createTemplate(server: string): Promise<GroundOptions> {
  const { name, url } = await createDatabase(server);
  await migrate({ connectionString: url });
  await addStateChecks(url);
  return { server, template: name };
}
