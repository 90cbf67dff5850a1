/** Each release has left a database with work half done (`stored/`). This code must finish it. */
import pg from 'pg';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';

import * as inbox from '../../../functions/package/inbox.ts';
import * as index from '../../../functions/package/index.ts';
import * as node from '../../../functions/package/node.ts';
import * as relay from '../../../functions/package/relay.ts';
import { readRelease } from '../../../functions/platforms/node/migrations/release.ts';
import { readIfPresent } from '../../../infra/generate/source-files.ts';
import { migrate, migrationSql } from '../../../infra/migrate.ts';
import { inSchema } from '../../../shared/database/in-schema.ts';
import { samplesOf } from '../../repo/docs/support/pages.ts';
import {
  advanceAllClocks,
  installTestClock,
  restartDate,
  startClock,
} from '../../support/clock.ts';
import { serveFetch } from '../../support/loopback-server.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { asAdmin, dropDatabase, testServer } from '../../support/server.ts';
import { FIND_FAULTS, WATCH_PERMITS } from '../../support/sql/invariants.ts';
import { addStateChecks } from '../../support/sql/state-checks.ts';
import { APPS, createApp } from './stored/app.ts';
import { readDump, readHashes, RELEASES } from './stored/releases.ts';
import { describeSchema, rowVersions } from './support/schema-facts.ts';

const [SHOP, BILLING] = APPS;
/** The columns whose values a migration converts on purpose. The finished work shows how. */
const CONVERTED = [
  'job_state.cancel_requested_by',
  'job_state.cancel_reason',
  'steps.result',
  'code_versions.types',
  'code_versions.listeners',
  'code_versions.processes',
];
/** The upgrade moves the outbox's owner, and stores the last `eventRetention` as a request. */
const UNCONVERTED_ROWS = { job_types: `type <> 'leasehold.outbox'`, maintenance: `kind <> 'keep'` };
/**
 * The routines, arguments and columns that the previous release has, but that its code never uses.
 * Delete after rc.7: these entries, which rc.6 kept for rc.5.
 */
const UNUSED_BY_PREVIOUS = [
  'publish_deliveries',
  'publish_keyed_events',
  'find_by_key p_or_stopped boolean',
  'load_steps is_from_other_build boolean',
];
/** Just after a release, its own database has nothing to upgrade. */
const EARLIER = RELEASES.filter((release) => readHashes(release).routines !== readRelease().hash);

const server = await testServer();
const urlOf = (database, user) =>
  user
    ? `postgres://${user}:secret@${server.host}:${server.port}/${database}`
    : `${server.url}/${database}`;
const connect = (database, user) =>
  new pg.Pool({ connectionString: urlOf(database, user) }).on('error', () => undefined);
const templateOf = (release) => `stored_${release.replaceAll(/\W/g, '_')}`;

/** The schemas of a new installation, by name. */
const fresh = {};

beforeAll(async () => {
  for (const user of [BILLING.owner, BILLING.user])
    await asAdmin(`create role ${user} login password 'secret'`);
  for (const release of RELEASES)
    await withNewDatabase(templateOf(release), (pool) => pool.query(readDump(release)));
  await withNewDatabase('stored_fresh', async (pool) => {
    await pool.query(`create schema billing authorization ${BILLING.owner}`);
    for (const { schema, owner, user } of APPS) {
      await migrate({ connectionString: urlOf('stored_fresh', owner), schema });
      if (user) await pool.query(`select ${schema}.grant_role('service', $1)`, [user]);
      fresh[schema] = await describeSchema(pool, schema);
    }
  });
}, 180_000);

afterAll(async () => {
  for (const name of [...RELEASES.map(templateOf), 'stored_fresh']) await dropDatabase(name);
  await asAdmin(`drop role ${BILLING.owner}, ${BILLING.user}`);
});

test('each routine still takes and returns what the previous release sends and reads', async () => {
  const { url, select } = await open(EARLIER.at(-1));
  const list = () =>
    select(`select proname as name, pronargs - pronargdefaults as required,
        array(select concat_ws(' ', a.name, a.type::regtype)
          from unnest(proargnames[:pronargs], proargtypes::oid[]) a (name, type)) as args,
        array(select concat_ws(' ', a.name, a.type::regtype)
            from unnest(proargnames, proallargtypes, proargmodes) a (name, type, mode) where a.mode in ('o', 't')
          union all select concat_ws(' ', attname, atttypid::regtype)
            from pg_type t join pg_attribute on attrelid = t.typrelid where t.oid = prorettype and not attisdropped) as columns
      from pg_proc where pronamespace = 'leasehold'::regnamespace and obj_description(oid, 'pg_proc') like 'roles:%'`);
  const isUsed = (...words) => !UNUSED_BY_PREVIOUS.includes(words.join(' '));
  const before = (await list())
    .filter(({ name }) => isUsed(name))
    .map((old) => ({
      name: old.name,
      required: old.required,
      args: old.args.filter((arg) => isUsed(old.name, arg)),
      columns: old.columns.filter((column) => isUsed(old.name, column)),
    }));
  await migrate({ connectionString: url });
  const after = await list();
  const fits = (old, now) =>
    now.name === old.name &&
    now.required <= old.required &&
    old.args.every((arg, at) => now.args[at] === arg) &&
    old.columns.every((column) => now.columns.includes(column));
  expect(before.length).toBeGreaterThan(100);
  expect(before.filter((old) => !after.some((now) => fits(old, now)))).toEqual([]);
});

describe.for(EARLIER)('a database of %s', (release) => {
  test('is upgraded by migrate, also after a kill, and its work is finished', async () => {
    const db = await open(release);
    const before = await rowVersions(db.pool);
    // The routines are written last, so this kill comes after every change of a table.
    await db.pool.query(`create function public.die() returns event_trigger language plpgsql
        as 'begin perform pg_terminate_backend(pg_backend_pid()); perform pg_sleep(10); end';
      create event trigger die on ddl_command_end when tag in ('CREATE FUNCTION') execute function public.die()`);
    await expect(migrate({ connectionString: db.url })).rejects.toThrow('terminating connection');
    expect(await rowVersions(db.pool)).toBe(before);
    await db.pool.query('drop event trigger die');

    await expectWholeUpgrade(db, SHOP, () => migrate({ connectionString: db.url }));
    const owners = await db.select('select app from leasehold.outbox_owner');
    expect(owners).toEqual(release < '1.0.0-rc.4' ? [] : [{ app: 'shop' }]);
    const requests = await db.select(`select name from leasehold.maintenance where kind = 'keep'`);
    expect(requests).toEqual([{ name: '30 90 90' }]);
    await finishWork(db, SHOP);
  });

  test('is upgraded by the printed SQL, in another schema and with roles', async () => {
    const db = await open(release);
    const other = await rowVersions(db.pool);
    const statement = await migrationSql({ schema: BILLING.schema });
    await expectWholeUpgrade(db, BILLING, async () => {
      // The second run drops the functions that the first has retired.
      for (const _run of [1, 2]) await db.connect(BILLING.owner).query(statement);
    });
    expect(await rowVersions(db.pool)).toBe(other);
    await finishWork(db, BILLING);
  });

  test('lets its own code go on only from rc.6 on', async () => {
    const { url, select } = await open(release);
    await migrate({ connectionString: url });
    expect(await select('select oldest_code from leasehold.schema_version()')).toEqual([
      { oldest_code: 3 },
    ]);
  });
});

test.for([
  ['the original, which has slept since,', (name) => name, null, 'in_use'],
  ['a copy under another name', () => 'shop', expect.stringContaining('is a copy'), 'adopted'],
])('the upgrade takes %s for what it is', async ([, usedName, problem, adoption]) => {
  const { url, select } = await open('1.0.0-rc.4');
  const usedOn = `${usedName(new URL(url).pathname.slice(1))} 1700000000.5`;
  await select(`update leasehold.installation set environment = 'production', used_on = $1`, [
    usedOn,
  ]);
  await migrate({ connectionString: url });
  expect(await select(`select leasehold.check_environment('production') as problem`)).toEqual([
    { problem },
  ]);
  const [{ outcome }] = await select(`select outcome from leasehold.adopt('preview', true)`);
  expect(outcome).toBe(adoption);
});

test("rc.5's listeners and their waiting deliveries survive the upgrade, in order", async () => {
  const { url, pool, select } = await open('1.0.0-rc.5');
  const types = ['a', 'b'];
  const listeners = types.map((type) => ({ event: 'e', type, has_keys: true }));
  await select(
    `select from leasehold.resolve_declarations('crm', '{}', '{}', '', 180, null, $1, p_details => $2)`,
    [{ a: 'crm', b: 'crm' }, { listeners }],
  );
  const publishAsRc5 = (n) =>
    select(
      `select leasehold.publish_deliveries(jsonb_build_object('listed', '{"e": []}'::jsonb, 'events',
        jsonb_build_array(jsonb_build_object('job', jsonb_build_object('payload', $1::int, 'origin',
          jsonb_build_object('event', jsonb_build_object('type', 'e', 'id', leasehold.new_job_id())))))), '[]', 'app')`,
      [n],
    );
  for (const n of [1, 2]) await publishAsRc5(n);
  await migrate({ connectionString: url });
  await publishAsRc5(3);

  const event = index.defineEvent({ type: 'e', schema: index.unchecked() });
  const heard = { a: [], b: [] };
  const jobs = types.map((type) =>
    index.defineJob({
      type,
      queue: 'crm',
      on: [event],
      orderingKey: () => type,
      run: ({ payload }) => void heard[type].push(payload),
    }),
  );
  const [{ environment }] = await select('select environment from leasehold.installation');
  if (environment) await select('select leasehold.adopt($1, true)', [environment]);
  const logger = new RecordingLog();
  await node.leasehold({ name: 'crm', jobs, database: pool, environment, logger }).runDue();
  expect(heard).toEqual({ a: [1, 2, 3], b: [1, 2, 3] });
});

test('tables that match no release stay untouched, and the advice keeps the versions', async () => {
  const db = await open(RELEASES[0]);
  await db.pool.query(`update leasehold.migrations set hash = 'other'`);
  const before = await rowVersions(db.pool);
  const upgrade = () => migrate({ connectionString: db.url });
  await expect(upgrade()).rejects.toThrow('migrations.md#tables-that-match-no-release');
  expect(await rowVersions(db.pool)).toBe(before);

  const text = readIfPresent('docs/run/migrations.md').split('## Tables that match no release')[1];
  const [rename, copy] = samplesOf({ text }, 'sql');
  await db.pool.query(rename.text);
  await upgrade();
  await db.pool.query(copy.text);
  const { app, effects } = await startApp(db, SHOP);
  await app.jobs.publish(app.orderChanged, { order: 'a' });
  await app.jobs.runDue();
  for (const version of [1, 2]) await app.receive(version);
  expect(await effects(/^box/)).toEqual(['box 1', 'box 2', 'box 3']);
  expect(await effects(/^sent/)).toEqual(['sent a 1', 'sent a 4']);
});

async function withNewDatabase(name, work) {
  await asAdmin(`create database ${name} strategy file_copy`);
  const pool = connect(name);
  try {
    await installTestClock(pool);
    await work(pool);
  } finally {
    await pool.end();
  }
}

/** Copies a stored database, and sets the clocks to the moment at which it was stored. */
async function open(release) {
  const name = `${templateOf(release)}_copy`;
  await asAdmin(`create database ${name} template ${templateOf(release)} strategy file_copy`);
  const pools = [connect(name)];
  const [pool] = pools;
  onTestFinished(async () => {
    for (const one of pools) await one.end();
    await dropDatabase(name);
    restartDate();
  });
  const select = async (text, values = []) => (await pool.query(text, values)).rows;
  await startClock(pool, 'running');
  const [{ at }] = await select(`select greatest(
    (select max(at) from leasehold.job_events), (select max(at) from billing.job_events)) as at`);
  await advanceAllClocks(pool, at - Date.now() + 1000);
  return {
    pool,
    select,
    url: urlOf(name),
    connect: (user) => pools[pools.push(connect(name, user)) - 1],
  };
}

/** Checks that an upgrade keeps each stored value, and ends with the schema of a new installation. */
async function expectWholeUpgrade({ pool, select, url }, { schema }, upgrade) {
  // By number, because a table or a column keeps that when it is renamed.
  const listColumns = () =>
    select(
      `select a.attrelid || '.' || a.attnum as id, c.relname, a.attname
       from pg_class c join pg_attribute a on a.attrelid = c.oid
       where c.relnamespace = $1::regnamespace and c.relkind = 'r' and a.attnum > 0 and not a.attisdropped
         and c.relname not in ('migrations', 'installation') and c.relname || '.' || a.attname <> all ($2)
         and (c.relname, a.attname) <> ('job_state', 'key_round')
       order by a.attrelid, a.attnum`,
      [schema, CONVERTED],
    );
  const readRows = async (columns) => {
    const tables = Map.groupBy(columns, ({ relname }) => relname);
    const reads = [...tables].map(([table, own]) =>
      select(
        `select (${own.map(({ attname }) => pg.escapeIdentifier(attname)).join()}, 0)::text as row from ${schema}.${String(table)} where ${UNCONVERTED_ROWS[table] ?? 'true'} order by 1`,
      ),
    );
    return (await Promise.all(reads)).flat();
  };
  const stored = await listColumns();
  const before = await readRows(stored);
  await upgrade();
  const kept = (await listColumns()).filter(({ id }) => stored.some((old) => old.id === id));
  expect(before.length).toBeGreaterThan(200);
  expect(await readRows(kept)).toEqual(before);
  expect(await describeSchema(pool, schema)).toEqual(fresh[schema]);
  await addStateChecks(url, schema);
  await pool.query(inSchema(WATCH_PERMITS, schema));
}

async function startApp(db, { schema, user }) {
  const receiver = await serveFetch(async (request) => {
    const { data, aggregateversion } = await request.json();
    await app.record(`sent ${data.order} ${aggregateversion}`);
    return new Response(null, { status: 204 });
  });
  onTestFinished(() => receiver.close());
  const logger = new RecordingLog();
  const app = createApp(
    { ...index, ...node, ...relay, ...inbox },
    {
      pool: db.connect(user),
      schema,
      eventsUrl: receiver.url('/'),
      world: { isBroken: false, interrupt: () => undefined, logger },
    },
  );
  const read = async (pattern) => {
    const all = await db.select('select * from public.effects where app = $1 order by n', [schema]);
    return all.filter(({ what }) => pattern.test(what));
  };
  return {
    app,
    logger,
    effects: async (pattern) => (await read(pattern)).map(({ what }) => what),
    keys: async (pattern) => (await read(pattern)).map(({ key }) => key),
  };
}

async function finishWork(db, { schema, user }) {
  const { app, logger, effects, keys } = await startApp(db, { schema, user });
  const { jobs } = app;
  const rows = await db.select('select name, id from public.ids where app = $1', [schema]);
  const ids = Object.fromEntries(rows.map(({ name, id }) => [name, id]));
  const pass = async (time) => {
    await advanceAllClocks(db.pool, time);
    await jobs.runDue();
  };

  // The keys still hold, and nothing runs before its time.
  const again = (options) => jobs.enqueue(app.mail, { name: 'again' }, options);
  expect(await again({ uniqueKey: 'invoice' })).toMatchObject({
    id: ids.sent,
    outcome: 'duplicate',
  });
  expect(await again({ dedupKey: 'later' })).toMatchObject({
    id: ids.delayed,
    outcome: 'duplicate',
  });
  for (const _round of [1, 2]) await pass('2 min');
  expect(await effects(/later|since|second|search [bc]|sent a 2|undo (?:flight|hotel)/)).toEqual(
    [],
  );

  // People and other services go on.
  expect(await jobs.answer(ids.refund, 'approve', 'yes', { by: 'ada' })).toMatchObject({
    outcome: 'answered',
  });
  await jobs.retry(ids.first);
  const [waiting] = (await jobs.list(app.part, { state: 'waiting' })).jobs;
  await jobs.sendSignal(waiting.id, 'go');
  for (const version of [1, 2]) await app.receive(version);
  await db
    .connect(user)
    .query(`select ${schema}.replay_events($1, 'The receiver was fixed.', 'ada')`, [
      JSON.stringify(
        (
          await db.select(
            `select event_id from ${schema}.outbox_holds where quarantined_at is not null`,
          )
        ).map((row) => row.event_id),
      ),
    ]);
  await jobs.publish(app.orderChanged, { order: 'a' });
  await pass('1 min');
  for (const _day of [1, 2, 3, 4]) await pass('1 day');

  const ends = {};
  for (const [name, id] of Object.entries(ids)) ends[name] = (await jobs.get(id)).state;
  expect(
    Object.fromEntries(Object.entries(ends).filter(([, state]) => state !== 'succeeded')),
  ).toEqual({ cancelled: 'cancelled', rental: 'dead', replaced: 'cancelled', trip: 'dead' });
  expect(await db.select(`select replaced_by from ${schema}.job_end($1)`, [ids.replaced])).toEqual([
    { replaced_by: ids.replacement },
  ]);
  const results = ['report', 'refund', 'export'].map((name) => jobs.result(ids[name]));
  expect(await Promise.all(results)).toEqual([[10, 20], 'yes', 'export read']);

  // Only the dead job and the interrupted step have run twice, each with its first key.
  expect(await effects(/^ledger [^d]/)).toEqual(
    ['first', 'first', 'second', 'third'].map((name) => `ledger ${name}`),
  );
  for (const twice of [/^ledger first/, /^export write/]) {
    const [first, ...later] = await keys(twice);
    expect(later).toEqual([first]);
  }
  expect(await keys(/^undo (?:flight|hotel)/)).toEqual(
    (await keys(/^(?:flight|hotel)/)).toReversed(),
  );
  expect(await keys(/^mail birthday/)).toEqual([ids.queued]);
  expect(await effects(/^sent a/)).toEqual([1, 2, 3, 4].map((version) => `sent a ${version}`));
  expect(await effects(/^sent b/)).toEqual(['sent b 1', 'sent b 2']);
  expect(await effects(/^box/)).toEqual(['box 1', 'box 2', 'box 3']);
  const once = `export read, flight, hotel, insurance, ledger died, mail birthday of 1999, mail invoice,
    mail later, mail welcome, part 1, part 2, refund looked at, search a, search b, search c, sync new,
    sync old, sync unwanted, trial begins, trial opens, trial since 2020, undo flight, undo hotel,
    undo insurance`;
  const others = await effects(/^(?!ledger [^d]|export write|sent|box|digest|mail monthly)/);
  expect(others.toSorted()).toEqual(once.split(/,\s+/));
  expect(await jobs.limits.get(app.plan.for('acme'))).toMatchObject({ rate: { units: 2 } });
  expect(await effects(/^digest/)).toHaveLength(4);
  expect(await db.select(inSchema(FIND_FAULTS, schema))).toEqual([]);

  await pass('31 days');
  expect(await effects(/^mail monthly/)).not.toEqual([]);
  expect(
    logger.lines.filter(({ level, event }) => level === 'error' && event !== 'job_dead'),
  ).toEqual([]);
}
