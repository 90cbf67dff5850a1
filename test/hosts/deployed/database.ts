/**
 * The test database also holds the record of its run. The record and both schemas are created in one transaction before anything
 * else, and dropped in one after everything else. So whatever exists in the account has a record, from any checkout.
 */
import pg from 'pg';

import { toPgUrl } from '../../../shared/database/pg-url.ts';

export interface Run {
  readonly host: string;
  readonly account: string;
  /** Begins the name of everything in the account. It has a random part, so nothing that the run didn't create has this name. */
  readonly name: string;
  readonly hyperdrive: boolean;
  /** The app's `LEASEHOLD_AUTH_SECRET`. It only guards this database, so whoever can read it here gains nothing. */
  readonly secret: string;
}

const OTHER_SCHEMAS = `select oid from pg_catalog.pg_namespace
  where nspname !~ '^(pg_.*|information_schema|leasehold|leasehold_accept)$'`;
const OTHER_RELATIONS = `select oid from pg_catalog.pg_class where relnamespace in (${OTHER_SCHEMAS})`;

/** @throws if the database has a schema named `leasehold` that no run created */
export function findRun(url: string): Promise<Run | undefined> {
  return withDatabase(url, async (read) => {
    const [hasRecord] = await read(`select to_regclass('leasehold_accept.run') is not null`);
    const [schema] = await read(`select to_regnamespace('leasehold')::oid`);
    const [ownSchema] = hasRecord ? await read('select schema_id from leasehold_accept.run') : [];
    if (schema !== null && schema !== ownSchema)
      throw new Error(
        'The database has a schema "leasehold" that this command didn\'t create. Use an empty database.',
      );
    return hasRecord ? (await read<Run>('select run from leasehold_accept.run'))[0] : undefined;
  });
}

export async function requireNoOtherTables(url: string): Promise<void> {
  const tables = await withDatabase(url, (read) =>
    read<string>(`select oid::regclass::text from pg_catalog.pg_class
      where oid in (${OTHER_RELATIONS}) and relkind in ('r', 'p', 'm', 'f') order by 1 limit 3`),
  );
  if (tables.length > 0)
    throw new Error(
      `The database has other tables, such as ${tables.join(', ')}. Use an empty one: "create database accept" makes one.`,
    );
}

/** Records a new run. For a repeated run, it only restores the schema `leasehold` if someone has dropped it. */
export function saveRun(url: string, run: Run, isNew: boolean): Promise<void> {
  return withDatabase(url, async (read) => {
    if (isNew) {
      await read('create schema leasehold_accept');
      await read('create table leasehold_accept.orders (id text primary key)');
      await read('create table leasehold_accept.run (run jsonb primary key, schema_id oid)');
      await read('insert into leasehold_accept.run values ($1)', [run]);
    }
    const [hasSchema] = await read(
      `select schema_id = to_regnamespace('leasehold')::oid from leasehold_accept.run`,
    );
    if (hasSchema) return;
    await read('create schema leasehold');
    await read(`update leasehold_accept.run set schema_id = to_regnamespace('leasehold')`);
  });
}

/** @throws and drops nothing if `cascade` would take someone else's object with it, such as a view of our jobs */
export function dropRun(url: string): Promise<void> {
  const countOthers = `select count(*) from (
    select from pg_catalog.pg_attribute where attrelid in (${OTHER_RELATIONS}) and not attisdropped
    union all select from pg_catalog.pg_depend where refobjid in (${OTHER_RELATIONS} union ${OTHER_SCHEMAS})) as objects`;
  return withDatabase(url, async (read) => {
    const [before] = await read(countOthers);
    await read('drop schema if exists leasehold, leasehold_accept cascade');
    const [after] = await read(countOthers);
    if (after !== before)
      throw new Error(
        'The schemas were kept, because an object in another schema depends on them. Drop that object first.',
      );
  });
}

/** Returns the first column of each row. */
type Read = <Value>(text: string, values?: unknown[]) => Promise<Value[]>;

/** Runs one transaction on its own connection, because a database that scales to zero would close an idle one. */
async function withDatabase<T>(url: string, use: (read: Read) => Promise<T>): Promise<T> {
  const client = new pg.Client({ connectionString: toPgUrl(url), connectionTimeoutMillis: 30_000 });
  client.on('error', () => undefined); // The query fails too.
  try {
    await client.connect().catch((error: NodeJS.ErrnoException) => {
      throw new Error(`Can't connect to DATABASE_URL: ${error.message || error.code}`);
    });
    await client.query('begin');
    const result = await use(async (text, values = []) => {
      const { rows } = await client.query<[never]>({ text, values, rowMode: 'array' });
      return rows.map(([value]) => value);
    });
    await client.query('commit');
    return result;
  } finally {
    await client.end();
  }
}

/** Says whether we can read Neon's timeline, without which a branch looks like its original. */
export async function checkTimeline(url: string): Promise<string | undefined> {
  if (!new URL(url).hostname.endsWith('.neon.tech')) return undefined;
  const [timeline] = await withDatabase(url, (read) =>
    read<string | null>(`select current_setting('neon.timeline_id', true)`),
  );
  if (!timeline)
    throw new Error('Neon shows no neon.timeline_id, so its branches would not be noticed.');
  return `A branch of this database would be noticed, because Neon shows its timeline (${timeline}).`;
}
