/** The recipe for Supabase: its function in Deno, and its SQL in a Postgres with the real pg_cron. pg_net and the Vault are emulated. */
import { chmodSync, existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import pg from 'pg';
import { describe, expect, onTestFinished, test } from 'vitest';
import { startPostgres } from '../../../infra/dev/postgres.ts';
import { startFunctions, SUPABASE_DENO } from '../support/functions/host.ts';
import { advanceClock, installTestClock } from '../../support/clock.ts';
import { readIfPresent } from '../../../infra/generate/source-files.ts';
import type { App } from '../package/support/app.ts';
import { installRecipe, LONG, readJobsFile, readRecipe } from './support/recipe.ts';

const PAGE = 'run/deploy-serverless.md';
const GUIDE = readIfPresent(`docs/${PAGE}`) ?? '';
const FOLDER = 'supabase/functions/leasehold';
const POSTGRES = '/usr/lib/postgresql/15';
/** As there, the user of migrations is no superuser. pg_net stores a request in the transaction, and sends it after the commit. */
const PLATFORM = `
  create extension pg_cron;
  create role migrator login createrole password 'test';
  create role anon; create role authenticated; grant authenticated to migrator;
  grant create on schema public to migrator;
  create schema net; create schema vault;
  create table net.requests (url text, body jsonb, headers jsonb);
  create function net.http_post(url text, body jsonb default '{}', params jsonb default '{}', headers jsonb default '{}')
    returns bigint language sql as 'insert into net.requests values (url, body, headers) returning 1';
  create table vault.decrypted_secrets (name text unique, decrypted_secret text);
  create function vault.create_secret(new_secret text, new_name text) returns void
    language sql as 'insert into vault.decrypted_secrets values (new_name, new_secret)';
  grant create on database postgres to migrator;
  grant usage on schema cron, net, vault to migrator;
  grant all on all tables in schema net, vault to migrator;`;

const CHECK = 'select leasehold_supabase.wake_if_due()';
/** Three job types in two queues. Each job computes for 60 ms of CPU time, however busy the machine is. */
const COMPUTING_JOBS = `
  import { readFileSync } from 'node:fs';
  import process from 'node:process';
  import { defineJob, unchecked } from 'leasehold';
  import { leasehold } from 'leasehold/serverless';
  const cpuMs = () => parseInt(readFileSync('/proc/thread-self/schedstat', 'utf8')) / 1e6;
  const run = ({ payload }) => {
    console.log('Computing ' + payload.n);
    for (const end = cpuMs() + 60; cpuMs() < end; );
  };
  const define = (type, queue) => defineJob({ type, queue, schema: unchecked(), run });
  export const jobs = leasehold({
    jobs: [define('image.0', 'images'), define('image.1', 'images'), define('pdf', 'pdf')],
    maxConcurrency: Number(process.env.MAX_CONCURRENCY) || undefined,
  });`;
const ADD_FORTY = `
  select leasehold.enqueue(leasehold.new_job_id(), (array['images', 'images', 'pdf'])[n % 3 + 1],
    (array['image.0', 'image.1', 'pdf'])[n % 3 + 1], jsonb_build_object('n', n))
  from generate_series(1, 40) n`;

const add = (to: string, delayMs = 0): string =>
  `select leasehold.enqueue(leasehold.new_job_id(), 'email.welcome', 'email.welcome', '{"to": "${to}"}', p_run_at => now() + interval '${delayMs} ms');`;

describe.runIf(existsSync(`${POSTGRES}/lib/pg_cron.so`))('on Supabase', LONG, () => {
  test('the database wakes the function after an insert, and from pg_cron only when something is due', async () => {
    const project = await startProject(await install());
    const { admin, db, host, select, deliver } = project;

    // While the Vault is empty, the insert still succeeds.
    await db.query(add('early@example.com'));
    expect(await deliver()).toEqual([]);
    await project.fillVault();
    await db.query(`begin; ${add('gone@example.com')} rollback`);
    expect(await deliver()).toEqual([]);
    await db.query(`update leasehold.queues set backoff_initial_ms = 200`);
    await db.query(
      `begin; ${add('ada@example.com')} ${add('busy@example.com')} ${add('late@example.com', 1000)} commit`,
    );
    expect(await deliver()).toEqual([202]);
    expect(project.welcomed()).toEqual(['ada', 'busy', 'early', 'late']);

    // The role lasts until the commit, so deferred triggers run with it too, as under PostgREST.
    const asUser = (text: string) => db.query(`set local role authenticated; ${text}`);
    const trigger = /```sql\n(create function public[^`]+)/.exec(GUIDE)?.[1] ?? '';
    await db.query(
      `create table profiles (email text); grant insert on profiles to authenticated; ${trigger}`,
    );
    await expect(asUser(add('eve@example.com'))).rejects.toThrow('permission denied');
    await asUser(`insert into profiles values ('user@example.com')`);
    expect(await deliver()).toEqual([202]);
    expect(host.output()).toContain('Welcome, user@example.com!');
    // A new queue and an ordering key both leave work for the commit.
    await db.query(
      trigger
        .replaceAll(/^create /gm, '$&or replace ')
        .replace("'email.welcome'", "'other'")
        .replace('new.email)', "$&, p_ordering_key => 'key', p_delay_ms => 86400000"),
    );
    await asUser(`insert into profiles values ('a@example.com'), ('b@example.com')`);

    await db.query(add('later@example.com', 600_000));
    await deliver();
    // The first check is also the one of this hour.
    expect([...(await select(CHECK)), ...(await select(CHECK))]).toEqual([true, false]);
    await deliver();
    await advanceClock(admin, '10 min');
    await project.startCron();
    await expect
      .poll(() => select('select url from net.requests'), { timeout: 90_000, interval: 500 })
      .not.toEqual([]);
    await deliver();
    expect(host.output()).toContain('Welcome, later@example.com!');
    expect(await select(CHECK)).toEqual([false]);
  });

  test('two projects with the same migrations each run their own jobs, and neither calls the other', async () => {
    const installed = await install();
    const projects = {
      production: await startProject(installed),
      staging: await startProject(installed),
    };
    for (const [name, { db, host, select, deliver, fillVault }] of Object.entries(projects)) {
      await fillVault();
      await db.query(add(`${name}@example.com`));
      await db.query(CHECK);
      const own = `${host.url}/leasehold/cron`;
      expect(await select('select url from net.requests')).toEqual([own, own]);
      // The secrets differ, so the other project would respond with 401.
      expect(await deliver()).toEqual([202, 202]);
    }
    expect(projects.production.welcomed()).toEqual(['production']);
    expect(projects.staging.welcomed()).toEqual(['staging']);
  });

  test('a wake-up that fails or would expose the secret sends nothing, says why, and fails no insert', async () => {
    const { admin, db, select, fillVault, startCron } = await startProject(await install());
    const warnings: unknown[] = [];
    db.on('notice', ({ severity, message }) => severity === 'WARNING' && warnings.push(message));
    const insertTwo = async () => {
      const count = 'select count(*)::int from leasehold.jobs';
      const [before] = await select(count);
      await db.query(`${add('ada@example.com')} ${add('bob@example.com')}`);
      expect(await select(count)).toEqual([Number(before) + 2]);
      return warnings.splice(0);
    };
    const expectFailure = async (reason: string): Promise<void> => {
      const said = await insertTwo();
      expect(said).toEqual([expect.stringContaining(reason)]);
      expect(String(said)).not.toContain('hunter2');
      await expect(db.query(CHECK)).rejects.toThrow(reason);
      expect(await select('select url from net.requests')).toEqual([]);
    };
    const setUrl = (url: string) =>
      db.query(
        `update vault.decrypted_secrets set decrypted_secret = $1 where name = 'leasehold_url'`,
        [url],
      );

    await expectFailure('leasehold_url');
    await db.query(`select vault.create_secret('https://abc.supabase.co/f', 'leasehold_url')`);
    await expectFailure('leasehold_cron_secret');
    await db.query('delete from vault.decrypted_secrets');
    await fillVault();
    for (const url of [
      '',
      'hunter2',
      'abc.supabase.co/functions/v1/leasehold',
      'https://abc.supabase.co',
      'https://abc.supabase.co/functions/v1/leasehold\n',
      'https://abc.supabase.co/functions/v1/leasehold?key=hunter2',
      'http://abc.supabase.co/functions/v1/leasehold',
      'http://localhost.example.com/leasehold',
      'http://localhost:80@example.com/leasehold',
      'http://example.com/https://abc.supabase.co/leasehold',
    ]) {
      await setUrl(url);
      await expectFailure('leasehold_url');
    }
    for (const origin of [
      'https://abc.supabase.co',
      'http://127.0.0.1:54321',
      'http://localhost:54321',
      'http://host.docker.internal:54321',
      'http://kong:8000',
    ]) {
      await setUrl(`${origin}/functions/v1/leasehold/`);
      expect(await insertTwo()).toEqual([]);
      expect(await select('delete from net.requests returning url')).toEqual([
        `${origin}/functions/v1/leasehold/cron`,
      ]);
    }

    // PostgREST's roles have a statement timeout, which no exception handler catches.
    await db.query(`set statement_timeout = '8 s'`);
    await admin.query('begin; lock net.requests');
    expect(await insertTwo()).toEqual([expect.stringContaining('lock timeout')]);
    await admin.query('rollback');
    for (const [schema, name] of [
      ['net', 'http_post'],
      ['leasehold_supabase', 'is_awake'],
    ]) {
      await admin.query(`alter function ${schema}.${name} rename to gone`);
      expect(await insertTwo()).toEqual([expect.stringContaining(name ?? '')]);
      await admin.query(`alter function ${schema}.gone rename to ${name}`);
    }

    await setUrl('http://abc.supabase.co/functions/v1/leasehold');
    await startCron();
    const failures = /`(select [^`]+ cron\.job_run_details[^`]+)`/.exec(GUIDE)?.[1] ?? '';
    await expect
      .poll(() => select(failures), { timeout: 90_000, interval: 500 })
      .toContainEqual(expect.stringContaining('https://'));
  });

  test('forty jobs that compute for 60 ms each run once', async () => {
    const { db, host, select, deliver, fillVault } = await startProject(
      await install(COMPUTING_JOBS),
    );
    await fillVault();
    await db.query(ADD_FORTY);
    const countLeft = async (): Promise<unknown[]> => {
      await deliver();
      await db.query(CHECK);
      return await select('select count(*)::int from leasehold.job_state');
    };
    await expect.poll(countLeft, { timeout: 200_000, interval: 1000 }).toEqual([0]);
    const runs = host.output().match(/(?<=Computing )\d+/g) ?? [];
    expect(runs.map(Number).toSorted((a, b) => a - b)).toEqual(
      Array.from({ length: 40 }, (_, at) => at + 1),
    );
    expect(host.counts.outOfCpu).toBe(0);
  });

  test('with a higher maxConcurrency, those jobs use up the CPU time of their worker', async () => {
    const { db, host, deliver, fillVault } = await startProject(await install(COMPUTING_JOBS), {
      MAX_CONCURRENCY: '100',
    });
    await fillVault();
    await db.query(ADD_FORTY);
    await deliver();
    expect(host.counts.outOfCpu).toBeGreaterThan(0);
  });
});

interface Installed {
  readonly app: App;
  readonly migrations: readonly string[];
}

/** Installs the recipe, and runs its commands that print the migrations. */
async function install(jobsFile = readJobsFile(PAGE)): Promise<Installed> {
  const { files, commands } = readRecipe(PAGE, 'Supabase');
  const app = await installRecipe(
    { ...files, [`${FOLDER}/jobs.js`]: jobsFile, 'supabase/migrations/.keep': '' },
    [SUPABASE_DENO],
  );
  const migrations: string[] = [];
  for (const command of commands.slice(0, 2)) {
    await app.run('sh', ['-c', command]);
    const text = readFileSync(join(app.folder, command.split('> ')[1] ?? ''), 'utf8');
    migrations.push(text.replace('create extension if not exists pg_net;', ''));
  }
  return { app, migrations };
}

/**
 * Starts a project with its own Postgres, function and secret. Its Vault is empty. Until `startCron`, the test plays pg_cron
 * itself, so that no request comes in between.
 */
async function startProject({ app, migrations }: Installed, env: Record<string, string> = {}) {
  const dataDir = mkdtempSync(join(tmpdir(), 'leasehold-supabase-'));
  chmodSync(dataDir, 0o755);
  const settings = {
    shared_preload_libraries: 'pg_cron',
    'cron.use_background_workers': 'on',
    fsync: 'off',
  };
  const server = await startPostgres({ dataDir, binaries: POSTGRES, settings });
  const admin = new pg.Client({ ...server, database: 'postgres' });
  await admin.connect();
  await admin.query(PLATFORM);
  await installTestClock(admin);
  const DATABASE_URL = `postgres://migrator:test@${server.host}:${server.port}/postgres`;
  const db = new pg.Client(DATABASE_URL);
  await db.connect();
  const CRON_SECRET = crypto.randomUUID();
  const host = await startFunctions('supabase', app.folder, `${FOLDER}/index.js`, {
    DATABASE_URL,
    CRON_SECRET,
    ...env,
  });
  onTestFinished(async ({ task }) => {
    if (task.result?.state === 'fail') process.stderr.write(host.output());
    await host.stop();
    await Promise.all([db.end(), admin.end()]);
    await server.stop();
    for (const path of [dataDir, server.cluster]) rmSync(path, { recursive: true, force: true });
  });
  for (const text of migrations) for (const _twice of [1, 2]) await db.query(text);

  const select = async (text: string): Promise<unknown[]> =>
    (await db.query<unknown[]>({ text, rowMode: 'array' })).rows.flat();
  /** Sends what pg_net would send, and waits until the function is done. Returns the statuses. */
  const deliver = async (): Promise<number[]> => {
    const { rows } = await db.query<{
      url: string;
      body: object;
      headers: Record<string, string>;
    }>('delete from net.requests returning *');
    const sent = rows.map(({ url, body, headers }) =>
      fetch(url, { method: 'POST', headers, body: JSON.stringify(body) }),
    );
    const statuses = (await Promise.all(sent)).map(({ status }) => status);
    await expect.poll(() => host.counts.open, { timeout: 60_000 }).toBe(0);
    return statuses;
  };
  const scheduled = await select('select schedule, command from cron.job');
  await db.query(`select cron.unschedule('leasehold')`);
  return {
    admin,
    db,
    host,
    select,
    deliver,
    startCron: () => db.query(`select cron.schedule('leasehold', $1, $2)`, scheduled),
    /** Runs the guide's statements, with this project's values. */
    fillVault: () =>
      db.query(
        (/```sql\n(select vault[^`]+)/.exec(GUIDE)?.[1] ?? '')
          .replace('https://abc.supabase.co/functions/v1', host.url)
          .replace('…', CRON_SECRET),
      ),
    welcomed: () =>
      host
        .output()
        .match(/(?<=Welcome, )\w+/g)
        ?.toSorted(),
  };
}
