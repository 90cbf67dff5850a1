/** The recipe for Supabase: its function in Deno, and its SQL in a Postgres with the real pg_cron. pg_net and the Vault are emulated. */
import { chmodSync, existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import pg from 'pg';
import { expect, onTestFinished, test } from 'vitest';
import { startPostgres } from '../../../infra/dev/postgres.ts';
import { CRON_SECRET, DENO, startFunctions } from '../support/functions/host.ts';
import { advanceClock, installTestClock } from '../../support/clock.ts';
import { readIfPresent } from '../../../infra/generate/source-files.ts';
import { installRecipe, LONG, readJobsFile, readRecipe } from './support/recipe.ts';

const PAGE = 'run/deploy-serverless.md';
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
  create table vault.decrypted_secrets (name text, decrypted_secret text);
  grant create on database postgres to migrator;
  grant usage on schema cron, net, vault to migrator;
  grant all on all tables in schema net, vault to migrator;`;

test.runIf(existsSync(`${POSTGRES}/lib/pg_cron.so`))(
  'the database wakes the function after an insert, and from pg_cron only when something is due',
  LONG,
  async () => {
    const { files, commands } = readRecipe(PAGE, 'Supabase');
    const folder = 'supabase/functions/leasehold';
    const app = await installRecipe(
      { ...files, [`${folder}/jobs.js`]: readJobsFile(PAGE), 'supabase/migrations/.keep': '' },
      [DENO],
    );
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
    const host = await startFunctions('supabase', app.folder, `${folder}/index.js`, {
      DATABASE_URL,
    });
    onTestFinished(async ({ task }) => {
      if (task.result?.state === 'fail') process.stderr.write(host.output());
      await host.stop();
      await Promise.all([db.end(), admin.end()]);
      await server.stop();
      for (const path of [dataDir, server.cluster]) rmSync(path, { recursive: true, force: true });
    });
    for (const command of commands.slice(0, 2)) {
      await app.run('sh', [
        '-c',
        command.replace('https://abc.supabase.co/functions/v1', host.url),
      ]);
      const text = readFileSync(join(app.folder, command.split('> ')[1] ?? ''), 'utf8');
      for (const _twice of [1, 2])
        await db.query(text.replace('create extension if not exists pg_net;', ''));
    }

    const select = async (text: string): Promise<unknown[]> =>
      (await db.query<unknown[]>({ text, rowMode: 'array' })).rows.flat();
    const add = (to: string, delayMs = 0): string =>
      `select leasehold.enqueue(leasehold.new_job_id(), 'email.welcome', 'email.welcome', '{"to": "${to}"}', p_run_at => now() + interval '${delayMs} ms');`;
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
    // Until the last part, the test plays pg_cron itself, so that no request comes in between.
    const setCron = (isOn: boolean) =>
      db.query(
        `select cron.${isOn ? `schedule('leasehold', $1, $2)` : `unschedule('leasehold')`}`,
        isOn ? scheduled : [],
      );
    const scheduled = await select('select schedule, command from cron.job');
    await setCron(false);

    // Without the secret, the insert still succeeds.
    await db.query(add('early@example.com'));
    expect(await deliver()).toEqual([]);
    await db.query(
      `insert into vault.decrypted_secrets values ('leasehold_cron_secret', '${CRON_SECRET}')`,
    );
    await db.query(`begin; ${add('gone@example.com')} rollback`);
    expect(await deliver()).toEqual([]);
    await db.query(`update leasehold.queues set backoff_initial_ms = 200`);
    await db.query(
      `begin; ${add('ada@example.com')} ${add('busy@example.com')} ${add('late@example.com', 1000)} commit`,
    );
    expect(await deliver()).toEqual([202]);
    expect(
      host
        .output()
        .match(/(?<=Welcome, )\w+/g)
        ?.toSorted(),
    ).toEqual(['ada', 'busy', 'early', 'late']);

    // The role lasts until the commit, so deferred triggers run with it too, as under PostgREST.
    const asUser = (text: string) => db.query(`set local role authenticated; ${text}`);
    const trigger =
      /```sql\n(create function public[^`]+)/.exec(readIfPresent(`docs/${PAGE}`) ?? '')?.[1] ?? '';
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
    const check = 'select leasehold_supabase.wake_if_due()';
    expect([...(await select(check)), ...(await select(check))]).toEqual([true, false]);
    await deliver();
    await advanceClock(admin, '10 min');
    await setCron(true);
    await expect
      .poll(() => select('select url from net.requests'), { timeout: 90_000, interval: 500 })
      .not.toEqual([]);
    await deliver();
    expect(host.output()).toContain('Welcome, later@example.com!');
    expect(await select(check)).toEqual([false]);
  },
);
