import { expect, test } from 'vitest';

import { completeStatement, stepStatement } from '../../../../shared/transaction/commit.ts';
import { withClient } from '../../../../infra/router/addresses.ts';
import { readSignatures } from '../../../../infra/router/signatures.ts';
import { appendStatement, enqueueStatement } from '../../../../shared/transaction/transaction.ts';
import { append } from '../../../engine/outbox/support/outbox.ts';
import { addJob, claimJob, newJob, toContextLease } from '../../../support/sql/lease-core.ts';
import { call, useCluster } from '../support/sql-router.ts';
import { withRouter } from '../support/with-router.ts';
import { userWith } from '../../../support/database.ts';

const ENQUEUE = `leasehold.enqueue(leasehold.new_job_id(), 'in-second', 't', '{}')`;
const ROLES = [
  'producer',
  'signaler',
  'worker',
  'consumer',
  'reader',
  'operator',
  'deleter',
  'service',
];
const ALLOWED = `select pronamespace::regnamespace || '.' || proname as name from pg_proc
  where pronamespace::regnamespace::text like 'leasehold%' and has_function_privilege($1, oid, 'execute') order by 1`;
const newEvent = () => ({
  id: newJob().id,
  aggregateType: 'order',
  aggregateId: '1',
  type: 'paid',
  payload: {},
});

withRouter('what the shard router refuses', () => {
  const cluster = useCluster();
  const run = (text: string, values: readonly unknown[] = [], before = '') =>
    withClient(cluster.router.pgUrl, async (client) => {
      await client.query(before);
      return await client.query(text, [...values]);
    });

  /** A user with this role at the shard router, and in each database. */
  async function userEverywhere(role: string): Promise<string> {
    const user = await userWith(cluster.router.pool, role);
    for (const { pool } of [cluster.home, cluster.second]) {
      await pool.query(`do $$ begin create role ${user}; exception when duplicate_object then null; end $$;
        select leasehold.grant_role('${role}', '${user}')`);
    }
    return user;
  }

  test('a call that would commit with a transaction is refused, and names the right database', async () => {
    await addJob(cluster.router.sql, { queue: 'in-second' });
    const lease = await claimJob(cluster.router.sql, 'in-second');
    for (const [database, { text, values }] of [
      ['second', enqueueStatement([newJob({ queue: 'in-second' })], { actor: 'shop' })],
      ['second', completeStatement(toContextLease(lease))],
      ['second', stepStatement(toContextLease(lease), 'charge')],
      ['home', appendStatement(newEvent(), { actor: 'shop' })],
      ['home', { text: `select leasehold.accept_event('shop', '1')`, values: [] }],
      [
        'home',
        { text: `select leasehold.park_event('shop', '1', 'order', '1', 2, '{}')`, values: [] },
      ],
    ] as const) {
      await expect(run(text, values, 'begin')).rejects.toThrow(
        `Connect directly to the database "${database}"`,
      );
    }
    expect(await call(cluster.second, 'list_jobs', {}, 9, null)).toMatchObject([
      { jobs: [{ state: 'running' }] },
    ]);
  });

  test.each([
    ['alone', `select ${ENQUEUE}`],
    ['after begin in one message', `begin; select ${ENQUEUE}; rollback`],
    ['with the mark only in a value', `select ${ENQUEUE}, '/* autocommit */'`],
    [
      'in a trigger',
      `create table orders (id int);
       create function on_order() returns trigger language plpgsql as $$ begin perform ${ENQUEUE}; return null; end $$;
       create trigger on_order after insert on orders execute function on_order();
       insert into orders values (1) /* autocommit */`,
    ],
  ])('enqueue in plain SQL is refused %s', async (_, text) => {
    await expect(run(text)).rejects.toMatchObject({ code: 'LH0F1' });
    expect(await call(cluster.second, 'has_due', 'in-second')).toEqual([false]);
  });

  test('a marked statement adds its job in the name of the user at the shard router', async () => {
    const user = await userWith(cluster.router.pool, 'producer');
    await run(`select ${ENQUEUE} /* autocommit */;`, [], `set session authorization ${user}`);
    expect(await call(cluster.second, 'list_jobs', {}, 1, null)).toMatchObject([
      { jobs: [{ created_by: user }] },
    ]);
  });

  test('only the home database accepts events, because no relay reads the others', async () => {
    await expect(append(cluster.second.sql)).rejects.toThrow(
      'the outbox is in the database "home"',
    );
    expect(await append(cluster.router.sql)).toMatchObject({ outcome: 'appended' });
  });

  test.each([...ROLES, 'public'])(
    '%s has the rights that it has in a database, and no more',
    async (name) => {
      const role = name === 'public' ? name : await userEverywhere(name);
      expect((await run(ALLOWED, [role])).rows).toEqual(
        (await cluster.second.pool.query(ALLOWED, [role])).rows,
      );
      const { rows } = await run(
        `select nspname from pg_namespace where nspname ~ '^leasehold_' and has_schema_privilege($1, oid, 'usage, create')
       union all select srvname from pg_foreign_server where has_server_privilege($1, oid, 'usage')`,
        [role],
      );
      expect(rows).toEqual([]);
    },
  );

  test.each(ROLES)('each routine accepts or refuses %s as it does in a database', async (role) => {
    const routines = (await withClient(cluster.home.pgUrl, readSignatures)).filter(
      ({ isPublic }) => isPublic,
    );
    const user = await userEverywhere(role);
    const outcomes = (url: string) =>
      withClient(url, async (client) => {
        await client.query(`set session authorization ${user}`);
        const found: Record<string, string> = {};
        for (const { name, parameters } of routines) {
          found[name] = await client
            .query(
              `select * from leasehold.${name}(${parameters.map(({ type }) => `null::${type}`).join(', ')}) /* autocommit */`,
            )
            .then(
              ({ fields }) => fields.map((field) => `${field.name} ${field.dataTypeID}`).join(', '),
              String,
            );
        }
        return found;
      });
    expect(await outcomes(cluster.router.pgUrl)).toEqual(await outcomes(cluster.home.pgUrl));
  });

  const storedLogin = async () =>
    (
      await cluster.router.pool.query<{ login: { user: string; password: string } }>(
        `select json_object_agg(o.option_name, o.option_value) as login
         from pg_user_mappings m, pg_options_to_table(m.umoptions) o where m.srvname = 'leasehold_second'`,
      )
    ).rows[0]?.login as { user: string; password: string };

  test('the login that the shard router keeps can run its routines, and read no table', async () => {
    await cluster.second.pool.query('create table public.customers (name text)');
    const { user, password } = await storedLogin();
    const url = new URL(cluster.second.pgUrl);
    expect(password).not.toBe(url.password);
    await withClient(Object.assign(url, { username: user, password }).href, async (client) => {
      await client.query(`select leasehold.has_due('in-second')`);
      for (const statement of [
        'select from public.customers',
        'select from leasehold.jobs',
        `select leasehold_guard.set_state('{in-second}', 'away')`,
        `select leasehold.adopt('preview', true)`,
      ]) {
        await expect(client.query(statement)).rejects.toMatchObject({ code: '42501' });
      }
    });
  });

  test('a role cannot read the password of a database', async () => {
    const { rows } = await run(
      `select umoptions::text from pg_user_mappings union all select srvoptions::text from pg_foreign_server
       union all select prosrc from pg_proc`,
      [],
      `set session authorization ${await userWith(cluster.router.pool, 'service')}`,
    );
    expect(JSON.stringify(rows).includes((await storedLogin()).password)).toBe(false);
  });

  test('an internal queue needs the role service at the shard router too', async () => {
    await addJob(cluster.router.sql, { queue: 'in-second' });
    await cluster.second.pool.query(
      `update leasehold.queues set declared = '{"internal:t": true}'`,
    );
    const [other, service] = [
      await userWith(cluster.router.pool, 'producer', 'worker', 'operator'),
      await userWith(cluster.router.pool, 'service'),
    ];
    for (const text of [
      ENQUEUE,
      `leasehold.claim('in-second', 'w', gen_random_uuid())`,
      `leasehold.put_schedule('{"name": "s", "cron": "* * * * *", "time_zone": "UTC", "queue": "in-second", "type": "t"}', now(), 'a')`,
    ]) {
      const as = (user: string) =>
        run(`select ${text} /* autocommit */`, [], `set session authorization ${user}`);
      await expect(as(other)).rejects.toThrow('needs the role service');
      expect((await as(service)).rows).toHaveLength(1);
    }
  });
});
