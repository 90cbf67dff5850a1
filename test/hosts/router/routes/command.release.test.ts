import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { createCliHarness, type CliHarness } from '../../../support/cli-harness.ts';
import { addJob } from '../../../support/sql/lease-core.ts';
import { call, useCluster } from '../support/sql-router.ts';
import { withRouter } from '../support/with-router.ts';

withRouter('leasehold router', () => {
  const cluster = useCluster();
  let cli: CliHarness;
  beforeAll(async () => {
    cli = await createCliHarness();
  });
  afterAll(() => cli.close());
  const run = (line: string, env: Record<string, string> = {}) =>
    cli.run(line.split(' '), {
      env: {
        DATABASE_URL: cluster.router.pgUrl,
        DATABASE_URL_HOME: cluster.home.pgUrl,
        DATABASE_URL_SECOND: cluster.second.pgUrl,
        ...env,
      },
    });

  test('it prints SQL that runs and has no password', async () => {
    const { out } = await run('router --print');
    expect(out).toContain('language plproxy');
    expect(out.includes(new URL(cluster.second.pgUrl).password)).toBe(false);
    await cluster.router.pool.query(out);
  });

  test('it runs again while jobs are added, and keeps the placements', async () => {
    const done = new AbortController();
    const applied = run('router').finally(() => done.abort());
    while (!done.signal.aborted) await addJob(cluster.router.sql, { queue: 'in-second' });
    expect(await applied).toMatchObject({ code: 0, err: '' });
    expect((await run('router status')).out).toMatch(/^second +up +in-second$/m);
  });

  test('it refuses addresses that would hide jobs', async () => {
    const other = cli.app.database.pgUrl;
    await addJob(cli.app.database.sql);
    for (const [env, text] of [
      [{ DATABASE_URL: other }, 'a database with the tables of Leasehold'],
      [
        { DATABASE_URL_HOME: cluster.second.pgUrl },
        'DATABASE_URL_HOME names the database "second"',
      ],
      [{ DATABASE_URL_SECOND: other }, 'another database than before'],
      [{ DATABASE_URL_THIRD: other }, 'has the queue "emails"'],
      [{ DATABASE_URL_THIRD: cluster.router.pgUrl }, 'has no tables of Leasehold'],
      [{ DATABASE_URL_HOME: '' }, 'Set DATABASE_URL_HOME'],
    ] as const) {
      expect((await run('router', env)).err).toContain(text);
    }
  });

  test('with a file, it takes no database from the environment', async () => {
    const folder = mkdtempSync(join(tmpdir(), 'leasehold-router-'));
    onTestFinished(() => rmSync(folder, { recursive: true }));
    const file = join(folder, 'router.env');
    writeFileSync(
      file,
      `DATABASE_URL=${cluster.router.pgUrl}\nDATABASE_URL_HOME=${cluster.home.pgUrl}`,
    );
    expect((await run(`router --env-file ${file}`)).err).toContain('Set DATABASE_URL_SECOND');
  });

  test('it updates a shard router whose helpers had other signatures', async () => {
    await cluster.router.pool.query(`drop function leasehold_router.database_of;
      create function leasehold_router.database_of(text) returns int return 1`);
    expect(await run('router')).toMatchObject({ code: 0, err: '' });
    expect(await call(cluster.router, 'has_due', 'in-second')).toEqual([true]);
  });

  test('migrate refuses the shard router, and works in a database behind it', async () => {
    expect((await run('migrate')).err).toContain(
      'This is a shard router. Migrate each of its databases',
    );
    expect(await run('migrate', { DATABASE_URL: cluster.second.pgUrl })).toMatchObject({ code: 0 });
    expect((await run('doctor', { DATABASE_URL: cluster.second.pgUrl })).out).toMatch(
      /^ok +database\.schema/m,
    );
    expect(await call(cluster.router, 'has_due', 'in-second')).toEqual([true]);
  });

  test('doctor and status name a database that is down', async () => {
    expect((await run('doctor')).out).toMatch(/^ok +database\.router/m);
    await cluster.second.stop();
    expect((await run('doctor')).out).toMatch(
      /^fail +database\.router +the shard router cannot reach: second/m,
    );
    const { code, out } = await run('router status');
    expect(out).toMatch(/^second +down +in-second \(connection to server/m);
    expect(code).toBe(1);
  });

  test('it adds a further database', async () => {
    await cluster.second.pool.query('create database third');
    const url = new URL('third', cluster.second.pgUrl).href;
    await run('migrate', { DATABASE_URL: url });
    expect((await run('router', { DATABASE_URL_THIRD: url })).out).toContain('home, second, third');
    expect((await run('router status')).out).toMatch(/^third +up +no queues$/m);
    expect((await run('router')).err).toContain('Set DATABASE_URL_THIRD');
    await cluster.router.pool.query(
      `delete from leasehold_router.databases where name = 'third'; drop server leasehold_third cascade`,
    );
  });

  test('the databases are updated in turn, and then the shard router', async () => {
    const update = `drop function leasehold.blocked_keys;
      create function leasehold.blocked_keys(p_queue text, p_after text, p_limit int, p_more int default 7)
      returns table (ordering_key text, waiting int, blocked_by uuid, blocked_by_state text, more int)
      language sql as $$ select 'key', 1, null::uuid, 'dead', p_more $$;
      comment on function leasehold.blocked_keys is 'roles: reader; router: queue'`;
    const blocked = () => call(cluster.router, 'blocked_keys', 'in-second', null, 1);
    await cluster.second.pool.query(update);
    expect(await blocked()).toMatchObject([{ ordering_key: 'key' }]);
    expect((await run('router')).err).toContain('different versions');
    await cluster.home.pool.query(update);
    expect(await run('router')).toMatchObject({ code: 0 });
    expect(await blocked()).toMatchObject([{ more: 7 }]);
  });
});
