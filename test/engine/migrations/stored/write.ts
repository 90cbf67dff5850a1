/**
 * Stores a database in which a release has left the work of `app.ts` half done.
 *
 *   node test/engine/migrations/stored/write.ts <folder of the built or installed package>
 *
 * It writes `<version>.sql.br` beside this file. It uses Postgres 15 and its `pg_dump`, so that
 * every Postgres that we support can restore the file.
 */
import { execFileSync } from 'node:child_process';
import { chmodSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { pathToFileURL } from 'node:url';
import { brotliCompressSync, constants } from 'node:zlib';
import pg from 'pg';

import { startPostgres } from '../../../../infra/dev/postgres.ts';
import { serveFetch } from '../../../support/loopback-server.ts';
import { APPS, createApp, OWN_TABLES } from './app.ts';

const POSTGRES = '/usr/lib/postgresql/15';
const NEVER = new Promise(() => undefined);

// Errors are stored with their stacks, which would name the folders of this machine.
Error.stackTraceLimit = 0;

const folder = resolve(process.argv[2] ?? '');
const { version } = JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8'));
const library = {};
for (const name of ['index', 'node', 'relay', 'inbox', 'migrate'])
  Object.assign(library, await import(pathToFileURL(join(folder, `dist/esm/${name}.js`)).href));

const dataDir = mkdtempSync(join(tmpdir(), 'leasehold-stored-'));
chmodSync(dataDir, 0o755);
const postgres = await startPostgres({ dataDir, binaries: POSTGRES });
const urlOf = (user = postgres.user) =>
  `postgres://${user}:${postgres.password}@${postgres.host}:${postgres.port}/postgres`;
const connect = (user?: string) =>
  new pg.Pool({ connectionString: urlOf(user) }).on('error', () => undefined);
const admin = connect();
try {
  await admin.query(OWN_TABLES);
  await Promise.all(APPS.map(install)).then((apps) => Promise.all(apps.map(leaveHalfDone)));
  const dump = execFileSync(join(POSTGRES, 'bin/pg_dump'), ['--inserts', urlOf()], {
    encoding: 'utf8',
    maxBuffer: 2 ** 28,
  });
  // The lines with a backslash are commands of psql, and the test restores without it.
  const text = dump.replaceAll(/^\\(?:un)?restrict .*\n/gm, '');
  const params = { [constants.BROTLI_PARAM_LGWIN]: constants.BROTLI_MAX_WINDOW_BITS };
  writeFileSync(
    new URL(`${version}.sql.br`, import.meta.url),
    brotliCompressSync(text, { params }),
  );
} finally {
  await postgres.stop();
  for (const path of [postgres.cluster, dataDir]) rmSync(path, { recursive: true, force: true });
}
// The interrupted handlers never end.
process.exit();

async function install({ schema, owner, user }) {
  if (owner) {
    await admin.query(`create role ${owner} login password '${postgres.password}';
      create role ${user} login password '${postgres.password}';
      create schema ${schema} authorization ${owner}`);
  }
  await library.migrate({ connectionString: urlOf(owner), schema });
  if (user) await connect(owner).query(`select ${schema}.grant_role('service', $1)`, [user]);
  return { schema, pool: connect(user) };
}

async function leaveHalfDone({ schema, pool }) {
  const interrupted = new Set();
  const interrupt = (name) => interrupted.add(name) && NEVER;
  // Of order "a", the second event is rejected. The first of order "b" never gets a response.
  const receiver = await serveFetch(async (request) => {
    const { data, aggregateversion } = await request.json();
    if (data.order === 'b') return interrupt('event');
    if (Number(aggregateversion) === 2) return new Response(null, { status: 422 });
    await app.record(`sent ${data.order} ${Number(aggregateversion)}`);
    return new Response(null, { status: 204 });
  });
  const world = { isBroken: true, interrupt, logger: console };
  const app = createApp(library, { pool, schema, eventsUrl: receiver.url('/'), world });
  const { jobs } = app;
  const add = async (name, job, payload, options = {}) => {
    const { id } = await jobs.enqueue(job, payload, options);
    await admin.query('insert into public.ids values ($1, $2, $3)', [schema, name, id]);
    return id;
  };

  await add('sent', app.mail, { name: 'invoice' }, { uniqueKey: 'invoice', tags: ['acme'] });
  await add('delayed', app.mail, { name: 'later' }, { delay: '2 days', dedupKey: 'later' });
  for (const name of ['first', 'second', 'third']) await add(name, app.ledger, { name });
  for (const name of ['trial', 'report', 'trip', 'refund']) await add(name, app[name]);
  await jobs.schedules.upsert('monthly', app.mail, {
    cron: '0 0 1 * *',
    payload: { name: 'monthly' },
  });
  await jobs.runDue();
  await jobs.limits.set(app.plan.for('acme'), { rate: { units: 2, per: '1 day' } });
  for (const name of ['a', 'b', 'c']) await add(`search ${name}`, app.search, { name });
  for (const order of ['a', 'a', 'a']) await jobs.publish(app.orderChanged, { order });
  for (const boxVersion of [1, 3]) await app.receive(boxVersion);
  await jobs.runDue();

  await add('export', app.exportRows);
  await add('rental', app.rental);
  await add('replaced', app.sync, { name: 'old' }, { dedupKey: 'sync' });
  const cancelled = await add('cancelled', app.sync, { name: 'unwanted' });
  for (const order of ['b', 'b']) await jobs.publish(app.orderChanged, { order });
  await jobs.start({ queues: { export: 1, sync: 2, rental: 1, unbook: 1 } });
  for (let tries = 0; interrupted.size < 5; tries += 1) {
    if (tries === 600) throw new Error(`Only these were reached: ${[...interrupted].join()}`);
    await pause(100);
  }
  await add('replacement', app.sync, { name: 'new' }, { dedupKey: 'sync', onDuplicate: 'replace' });
  await jobs.cancel(cancelled);
  await add('queued', app.mail, { name: 'birthday', at: new Date('1999-09-09') });
}
