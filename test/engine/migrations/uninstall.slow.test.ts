/** What the README and the page on migrations say about the schema's size, and about removing it. */
import pg from 'pg';
import { expect, onTestFinished, test } from 'vitest';
import { readIfPresent } from '../../../infra/generate/source-files.ts';
import { migrate } from '../../../infra/migrate.ts';
import { samplesOf } from '../../repo/docs/support/pages.ts';
import { createTestDatabase } from '../../support/database.ts';

const readme = readIfPresent('README.md') ?? '';
const section = readIfPresent('docs/run/migrations.md')?.split('## Uninstall')[1] ?? '';
const [drop = '', listDependents = ''] = samplesOf({ text: section }, 'sql').map(
  ({ text }) => text,
);

/** Whatever is in the database, and was not put there by Postgres itself. */
const EVERYTHING = `select pg_describe_object(classid, objid, 0) from pg_depend where objid >= 16384
  union select 'schema ' || nspname from pg_namespace
  union select 'default privileges ' || oid from pg_default_acl
  order by 1`;
const ADD_JOB = `leasehold.enqueue(leasehold.new_job_id(), 'mail', 'mail', '{}')`;

/** Returns a new database in which only `migrate` has run, with what it contained before, and its size then in bytes. */
async function install() {
  const server = await createTestDatabase();
  const url = new URL(server.pgUrl);
  const name = `${url.pathname.slice(1)}_new`;
  url.pathname = name;
  await server.pool.query(`create database ${name} template template0`);
  const client = new pg.Client(url.href);
  onTestFinished(async () => {
    await client.end();
    await server.pool.query(`drop database ${name} with (force)`);
    await server.drop();
  });
  await client.connect();
  const select = async (text: string) =>
    (await client.query<unknown[]>({ text, rowMode: 'array' })).rows.map((row) => row.join(' '));
  const before = await select(EVERYTHING);
  const [bytes] = await select('select pg_database_size(current_database())');
  await migrate({ connectionString: url.href });
  return { run: (text: string) => client.query(text), select, before, bytes };
}

test("the README's figures for the schema are right, and it needs no extension", async () => {
  const { select, bytes } = await install();
  const promised =
    /about (\d+) MB, with more than (\d+) tables and (\d+) SQL functions/.exec(readme) ?? [];
  const found = await select(`select (pg_database_size(current_database()) - ${bytes}) / 1024.0 ^ 2
    union all select count(*) from pg_tables where schemaname = 'leasehold'
    union all select count(*) from pg_proc where pronamespace = 'leasehold'::regnamespace`);
  const [size = NaN, tables = NaN, functions = NaN] = found.map(
    (figure, at) => Number(figure) - Number(promised[at + 1]),
  );
  // The size may be off by a tenth. The counts are rounded down to tens and hundreds.
  expect(Math.abs(size / Number(promised[1]))).toBeLessThan(0.1);
  expect([Math.ceil(tables / 10), Math.ceil(functions / 100)]).toEqual([1, 1]);
  expect(await select('select extname from pg_extension')).toEqual(['plpgsql']);
});

test('the statement of the README leaves the database as it was', async () => {
  const { run, select, before } = await install();
  expect(readme).toContain(`\`${drop.trim().replace(/;$/, '')}\``);
  await run(`select ${ADD_JOB}; select leasehold.grant_role('producer', 'pg_monitor')`);
  expect(await select(listDependents)).toEqual([]);
  expect(await select(EVERYTHING)).not.toEqual(before);
  await run(drop);
  expect(await select(EVERYTHING)).toEqual(before);
});

test('the query lists what else the statement drops, and a trigger that adds jobs is left to fail', async () => {
  const { run, select } = await install();
  await run(`create table orders (
      name text, id uuid default leasehold.new_job_id(), job_id uuid references leasehold.jobs, copy leasehold.migrations
    );
    insert into orders (name) values ('tea');
    create view backlog as select id from leasehold.jobs;
    create function new_id() returns uuid begin atomic select leasehold.new_job_id(); end;
    create function welcome() returns trigger language plpgsql as $$ begin perform ${ADD_JOB}; return null; end $$;
    create trigger welcome after insert on orders for each row execute function welcome();
    create publication leasehold_outbox for table leasehold.outbox_events`);
  expect((await select(listDependents)).toSorted()).toEqual([
    'default value for public.orders.id',
    'function public.new_id()',
    'rule "_RETURN" on public.backlog',
    'table column public.orders.copy',
    'table constraint orders_job_id_fkey on public.orders',
  ]);

  await run(drop);
  expect(await select('select name, count(*) over () from orders')).toEqual(['tea 1']);
  expect(
    await select(`select column_name, column_default is null from information_schema.columns
      where table_schema = 'public' order by ordinal_position`),
  ).toEqual(['name true', 'id true', 'job_id true']);
  expect(
    await select(`select conname from pg_constraint where conrelid = 'orders'::regclass
      union all select proname from pg_proc where pronamespace = 'public'::regnamespace
      union all select pubname from pg_publication`),
  ).toEqual(['welcome', 'leasehold_outbox']);
  await expect(run(`insert into orders (name) values ('more')`)).rejects.toThrow(
    'schema "leasehold" does not exist',
  );
});
