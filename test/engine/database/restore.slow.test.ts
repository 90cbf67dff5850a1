/**
 * A database moves to a server with lower transaction ids. The Postgres from npm has no pg_dump, so this file does the same: it
 * creates the schema anew, and copies the rows and sequences as text.
 */
import { chmodSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import pg from 'pg';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { z } from 'zod';

import { defineEvent, defineJob, PermanentError } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { startPostgres } from '../../../infra/dev/postgres.ts';
import type { Postgres } from '../../../infra/dev/postgres.ts';
import { migrate } from '../../../infra/migrate.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { waitForStableLog } from '../../support/stable-log.ts';
import { useRealDate } from '../../support/clock.ts';

const POLLING = { timeout: 20_000 };
// The new server has the real clock.
useRealDate();
const old = await useDatabase({ resetPer: 'file' });
const folder = mkdtempSync(join(tmpdir(), `leasehold-test-${process.pid}-`));
let server: Postgres;
let moved: pg.Pool;
/** What readers have kept from the old server, each after the first of two events. */
let cursors: { feed: string; log: string; seen: string };

beforeAll(async () => {
  chmodSync(folder, 0o755);
  server = await startPostgres({ dataDir: folder, settings: { fsync: 'off' } });
  await old.pool.query(
    'do $$ begin while pg_current_xact_id()::text::bigint < 5000 loop commit; end loop; end $$',
  );
  await work(old.pool, 'read');
  await waitForStableLog(old.sql);
  await old.pool.query('select leasehold.roll_up_stats(100)');
  cursors = await value(
    old.pool,
    `jsonb_build_object(
       'feed', (select cursor from leasehold.events_since(null, 1)),
       'log', leasehold.job_events_since(null, '{}', 9) ->> 'next_cursor',
       'seen', leasehold.log_changes(null, null, 9) ->> 'seen')`,
  );
  await work(old.pool, 'unread');
  moved = await restore(old.pool, 'moved');
  // The app writes before anybody has looked after the database.
  await work(moved, 'new');
}, 120_000);

afterAll(async () => {
  await moved.end();
  await server.stop();
  for (const path of [folder, server.cluster]) rmSync(path, { recursive: true, force: true });
});

test('the new server has lower transaction ids', async () => {
  expect(await value(moved, 'pg_current_xact_id()::text::int')).toBeLessThan(5000);
});

test('the outbox feed has old and new events, and continues from a cursor of the old server', async () => {
  await expect.poll(() => feed(moved, null), POLLING).toEqual(['read', 'unread', 'new']);
  expect(await feed(moved, cursors.feed)).toEqual(['unread', 'new']);
});

test('the log has old and new events in both directions, and continues from a cursor of the old server', async () => {
  const since = `leasehold.job_events_since($1, '{"type": "created"}', 50)`;
  await expect.poll(() => queues(since, null), POLLING).toEqual(['read', 'unread', 'new']);
  expect(await queues(since, cursors.log)).toEqual(['unread', 'new']);
  const before = `leasehold.job_events_before($1, '{"type": "created"}', 50)`;
  expect(await queues(before, null)).toEqual(['new', 'unread', 'read']);
  expect(await queues(before, cursors.log)).toEqual(['read']);
  const live = await queues('leasehold.log_changes($1, $2, 50)', cursors.log, cursors.seen);
  expect([...new Set(live)]).toEqual(['unread', 'new']);
});

test('the charts count each job once', async () => {
  const counted = `(select array_agg(queue || ' ' || done order by queue) from leasehold.stats where step_seconds = 60 and done > 0)`;
  await expect
    .poll(async () => {
      await moved.query('select leasehold.roll_up_stats(100)');
      return await value(moved, counted);
    }, POLLING)
    .toEqual(['new 1', 'read 1', 'unread 1']);
});

test('the relay finds an event that a transaction of the old server committed below the watermark', async () => {
  await moved.query(
    `update leasehold.outbox_shards set watermark = 1000, full_at = now(), in_flight_xids = array[split_part($1, '_', 1)::xid8]`,
    [cursors.feed],
  );
  const claimed = await moved.query(
    `select from leasehold.claim_events('relay', gen_random_uuid(), 30, 10)`,
  );
  expect(claimed.rowCount).toBeGreaterThan(0);
});

test('after a second move, cursors of the second server continue too', async () => {
  await moved.query('select leasehold.roll_up_stats(100)');
  await moved.query('vacuum (full, freeze) pg_constraint, leasehold.installation');
  const cursor = await value<string>(
    moved,
    `(select cursor from leasehold.events_since(null, 9) where type = 'new')`,
  );
  const again = await restore(moved, 'again');
  try {
    await work(again, 'newest');
    await expect.poll(() => feed(again, cursor), POLLING).toEqual(['newest']);
    const generations = 'select (xact_id::text::bigint >> 48)::int from leasehold.outbox_events';
    expect(await value(again, `array(${generations} order by position)`)).toEqual([0, 0, 1, 2]);
  } finally {
    await again.end();
  }
}, 120_000);

test.each(['read committed', 'serializable'])(
  'after a switch by logical replication, the feed skips nothing: %s',
  async (isolation) => {
    const name = `green_${isolation.length}`;
    const copy = await restore(old.pool, name);
    // A clone has its original's mark.
    await copy.query('update leasehold.installation set mark = leasehold.installation_mark()');
    await copy.query(`alter database ${name} set default_transaction_isolation = '${isolation}'`);
    const green = new pg.Pool(copy.options);
    await copy.end();
    onTestFinished(() => green.end());
    await work(green, 'green');
    await expect.poll(() => feed(green, cursors.feed), POLLING).toEqual(['unread', 'green']);
    await green.query('select leasehold.roll_up_stats(100)');
    await work(green, 'later');
    const generations = 'select (xact_id::text::bigint >> 48)::int from leasehold.outbox_events';
    expect(await value(green, `array(${generations} order by position)`)).toEqual([0, 0, 1, 1]);
    expect(await value(green, '(select generation from leasehold.installation)')).toBe(1);
  },
  120_000,
);

test('a warm connection does not look up the generation again', async () => {
  const client = await moved.connect();
  const lookups = async (): Promise<unknown> => {
    await work(client, 'warm');
    return await value(client, `pg_stat_get_xact_function_calls('leasehold.log_offset'::regproc)`);
  };
  try {
    await client.query(`begin; set local track_functions = 'all'`);
    for (let round = 0; round < 10; round += 1) await lookups();
    expect(await lookups()).toBe(await lookups());
  } finally {
    client.release(true);
  }
});

test('children, undos and hooks that a restore lost get the same idempotency keys again, and new work gets new ones', async () => {
  let sent: [what: string, key: string][] = [];
  let price = 'old price';
  const send = (what: string) => (context: { idempotencyKey: string }) =>
    sent.push([what, context.idempotencyKey]);
  const mail = defineJob({
    type: 'mail',
    schema: z.string(),
    run: ({ payload }, ctx) => send(payload)(ctx),
  });
  const ship = defineJob({
    type: 'ship',
    run: async (_, ctx) => {
      await ctx.step('label', send('step'));
      await ctx.spawn(
        'mails',
        ['twin', 'twin', price].map((text) => mail.job(text)),
      );
      await ctx.join('mails');
    },
  });
  const refund = defineJob({
    type: 'refund',
    find: () => 1,
    run: (_, ctx) => send('undo')(ctx),
  });
  const order = defineJob({
    type: 'order',
    run: async (_, ctx) => {
      await ctx.step('charge', send('step'), { undo: refund.job() });
      await ctx.call('first', ship);
      await ctx.call('second', ship);
      throw new PermanentError('Sold out.');
    },
    onDead: (_job, _error, ctx) => send('onDead')(ctx),
  });
  const open = async (source: pg.Pool, name: string) => {
    const { database, jobs } = await restoreApp(source, name, [mail, ship, refund, order]);
    const run = async () => {
      sent = [];
      await expect.poll(() => jobs.runDue().then(() => sent.length), POLLING).toBe(11);
      return sent;
    };
    return { database, jobs, run };
  };
  const live = await open(old.pool, 'live');
  const { id } = await live.jobs.enqueue(order);
  const backup = await open(live.database, 'backup');

  const first = await live.run();
  const keys = new Set(first.map(([, key]) => key));
  expect(keys.size).toBe(11);
  for (const [what, key] of first) if (what !== 'step') z.uuid().parse(key);
  const withNewKeys = (calls: typeof sent) =>
    calls.filter(([, key]) => !keys.has(key)).map(([what]) => what);

  await live.jobs.retry(id, { fromStep: 'charge' });
  expect(withNewKeys(await live.run())).toHaveLength(11);

  price = 'new price';
  expect(withNewKeys(await backup.run())).toEqual(['new price', 'new price']);
}, 120_000);

test('enqueued and published jobs that a restore lost get the same idempotency keys again', async () => {
  let keys: string[] = [];
  let database: pg.Pool;
  let hasConflict = true;
  const paid = defineEvent({ type: 'paid' });
  const mail = defineJob({
    type: 'mail',
    on: [paid],
    run: (_job, ctx) => void keys.push(ctx.idempotencyKey),
  });
  const order = defineJob({
    type: 'order',
    run: async (_, ctx) => {
      await ctx.enqueue('named', [mail.job(), mail.job()]);
      await ctx.publish('event', paid);
      await ctx.loop('loop', 1, async (count, iteration) => {
        await iteration.enqueue('named', mail);
        return count === 2 ? iteration.end() : count + 1;
      });
      await ctx.transaction('transaction', database, async (tx) => {
        await ctx.enqueue(mail, undefined, { tx });
        // Only the first run has a conflict, and the repeat of its callback must not change the key.
        if (!hasConflict) return;
        hasConflict = false;
        await tx.query('do $$ begin raise serialization_failure; end $$');
      });
      return await ctx.finish(database, (tx) => ctx.enqueue(mail, undefined, { tx }));
    },
  });
  const live = await restoreApp(old.pool, 'live_enqueue', [order, mail]);
  await live.jobs.enqueue(order);
  const backup = await restoreApp(live.database, 'backup_enqueue', [order, mail]);
  const run = async (app: typeof live) => {
    [keys, database] = [[], app.database];
    await expect.poll(() => app.jobs.runDue().then(() => keys.length), POLLING).toBe(7);
    return new Set(keys);
  };
  const first = await run(live);
  expect(first.size).toBe(7);
  expect(await run(backup)).toEqual(first);
}, 120_000);

test('onCancel gets the same idempotency key again, even if the restore also lost a manual retry', async () => {
  const keys: string[] = [];
  const order = defineJob({
    type: 'order',
    run: () => Promise.reject(new PermanentError('Sold out.')),
    onCancel: (_job, _cancel, ctx) => void keys.push(ctx.idempotencyKey),
  });
  const live = await restoreApp(old.pool, 'live_cancel', [order]);
  const { id } = await live.jobs.enqueue(order);
  const backup = await restoreApp(live.database, 'backup_cancel', [order]);
  await live.jobs.runDue();
  await live.jobs.retry(id);

  for (const [index, { jobs }] of [live, backup].entries()) {
    await jobs.cancel(id);
    await expect.poll(() => jobs.runDue().then(() => keys.length), POLLING).toBe(index + 1);
  }
  expect(keys[1]).toBe(keys[0]);
  expect(keys[0]).not.toBe(id);
}, 120_000);

/** Restores `source` into a new database, and opens an app on it for the rest of the test. */
async function restoreApp(
  source: pg.Pool,
  name: string,
  definitions: Parameters<typeof leasehold>[0]['jobs'],
) {
  const database = await restore(source, name);
  onTestFinished(() => database.end());
  await database.query(`select leasehold.adopt('production', false)`);
  const logger = new RecordingLog();
  const jobs = leasehold({ jobs: definitions, database, logger, environment: 'production' });
  return { database, jobs };
}

/** Adds an event, and runs a job to its end. `name` is the type of the event, and the queue of the job. */
async function work(pool: pg.Pool | pg.PoolClient, name: string): Promise<void> {
  await pool.query(
    `select leasehold.append_event(leasehold.new_job_id(), 'order', '1', '${name}', '{}');
     select leasehold.enqueue(leasehold.new_job_id(), '${name}', 't', '{}');
     select leasehold.complete(c.job_id, 'w', c.fencing_token) from leasehold.claim('${name}', 'w', gen_random_uuid()) c`,
  );
}

async function restore(source: pg.Pool, name: string): Promise<pg.Pool> {
  const url = `postgres://${server.user}:${server.password}@${server.host}:${server.port}`;
  const admin = new pg.Pool({ connectionString: `${url}/postgres` });
  await admin.query(`create database ${name}`);
  await admin.end();
  await migrate({ connectionString: `${url}/${name}` });
  const target = new pg.Client({ connectionString: `${url}/${name}` });
  await target.connect();
  await target.query('set session_replication_role = replica');
  const { rows } = await source.query<{ name: string; relkind: string }>(
    `select oid::regclass::text as name, relkind from pg_class
     where relnamespace = 'leasehold'::regnamespace and relkind in ('r', 'S')`,
  );
  for (const { name: table, relkind } of rows) {
    if (relkind === 'S') {
      const last = await value(source, `(select last_value from ${table})`);
      await target.query('select setval($1, $2)', [table, last]);
      continue;
    }
    await target.query(`delete from ${table}`);
    await target.query(
      `insert into ${table} overriding system value select * from unnest($1::${table}[])`,
      [await value(source, `array(select r from ${table} r)::text`)],
    );
  }
  await target.end();
  return new pg.Pool({ connectionString: `${url}/${name}` });
}

function feed(pool: pg.Pool, cursor: string | null): Promise<string[]> {
  return value(pool, 'array(select type from leasehold.events_since($1, 50))', cursor);
}

function queues(page: string, ...values: (string | null)[]): Promise<string[]> {
  return value(moved, `jsonb_path_query_array(${page}, '$.events[*].queue')`, ...values);
}

async function value<Value>(
  pool: pg.Pool | pg.PoolClient,
  sql: string,
  ...values: unknown[]
): Promise<Value> {
  const { rows } = await pool.query<{ value: Value }>(`select ${sql} as value`, values);
  return rows[0]?.value as Value;
}
