/** Three nodes of Citus. The app runs on one worker node, and its tenant's rows are on the other. */
import pg from 'pg';
import { uuidv7 } from 'uuidv7';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';

import { processOnce } from '../../../functions/inbox.ts';
import { defineEvent, defineJob, defineLimit } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import type { NodeJobs } from '../../../functions/package/node.ts';
import { checkCitus } from '../../../infra/cli/doctor/citus.ts';
import { openDatabase } from '../../../infra/cli/doctor/database.ts';
import { migrate, migrationSql } from '../../../infra/migrate.ts';
import { inSchema } from '../../../shared/database/in-schema.ts';
import { citusBinaries, findTenant, LOCK_SHARD, startCluster } from '../../support/citus.ts';
import type { CitusNode } from '../../support/citus.ts';
import { useRealDate } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

useRealDate();

type Tx = pg.PoolClient;
const DAILY = { cron: '0 6 * * *' };
const ENQUEUE = `leasehold.enqueue(leasehold.new_job_id(), 'other', 'other', '{}')`;

const cleanup = new AsyncDisposableStack();
let coordinator: CitusNode, home: CitusNode, other: CitusNode;
let pool: pg.Pool, jobs: NodeJobs, tenant: number, insert: string, tooEarly: unknown;
/** What Citus has sent to other nodes for `pool`. */
const sent: string[] = [];

const writeRow = async (tx: Tx) => {
  await tx.query(insert);
};
const idle = defineJob({ type: 'idle', run: () => undefined });
const finishing = defineJob({ type: 'finishing', run: (_, ctx) => ctx.finish(pool, writeRow) });
const stepping = defineJob({
  type: 'stepping',
  run: (_, ctx) => ctx.transaction('book', pool, writeRow),
});
const placed = defineEvent({
  type: 'placed',
  outbox: { aggregateType: 'order', aggregateId: () => '1' },
});
const paid = defineEvent({ type: 'paid', key: () => '1' });
const carrier = defineLimit({ name: 'carrier', concurrency: 2 });
const addIdle = () => jobs.enqueue(idle, undefined, { delay: '1 day', tx: null });

const plain = await useDatabase({ clock: 'running', changesSchema: true, resetPer: 'file' });

test('plain Postgres has no trigger for Citus, and migrate drops one that came with a dump', async () => {
  await plain.pool.query(
    'create trigger force_two_phase before insert on leasehold.jobs execute function leasehold.force_two_phase()',
  );
  await migrate({ connectionString: plain.pgUrl });
  expect(await plain.select(`select from pg_trigger where tgname = 'force_two_phase'`)).toEqual([]);
});

describe.skipIf(citusBinaries() === undefined)('on a Citus cluster', () => {
  afterAll(() => cleanup.disposeAsync());
  beforeAll(async () => {
    const nodes = await startCluster(cleanup, 3, { fsync: 'off' });
    [coordinator, home, other] = nodes as [CitusNode, CitusNode, CitusNode];
    tooEarly = await migrate({ connectionString: home.url }).catch((error: unknown) => error);
    const eager = '-c citus.enable_schema_based_sharding=on -c citus.use_citus_managed_tables=on';
    await migrate({ connectionString: `${coordinator.url}?options=${encodeURIComponent(eager)}` });
    await migrate({ connectionString: home.url });
    tenant = await findTenant(other);
    insert = `insert into ledger (tenant) values (${tenant})`;
    pool = new pg.Pool({ connectionString: home.url, options: '-c citus.log_remote_commands=on' });
    pool.on('connect', (client) => client.on('notice', ({ message = '' }) => sent.push(message)));
    cleanup.defer(() => pool.end());
    jobs = leasehold({
      jobs: [idle, finishing, stepping],
      limits: [carrier],
      database: home.pool,
      logger: new RecordingLog(),
    });
    cleanup.adopt(await jobs.start(), (running) => running.stop());
  }, 120_000);

  test('migrate asks for the coordinator first, and copies only one empty table to other nodes', async () => {
    expect(String(tooEarly)).toContain('Migrate the coordinator of this Citus cluster first');
    const { rows } = await other.admin.query(
      `select nspname, (select count(*)::int from pg_proc where pronamespace = n.oid) as functions
       from pg_namespace n where nspname like 'leasehold%'`,
    );
    expect(rows).toEqual([{ nspname: 'leasehold_citus', functions: 0 }]);
    expect(await askDoctor(coordinator)).toMatchObject([{ status: 'ok' }]);
  });

  test("after the printed migration, Citus copies the app's own objects again", async () => {
    await coordinator.pool.query(`${await migrationSql()} create schema shop`);
    const found = await other.pool.query(`select from pg_namespace where nspname = 'shop'`);
    expect(found.rowCount).toBe(1);
  });

  test("migrate doesn't trust the distributed table of another user", async () => {
    const giveTo = async (user: string) => {
      await coordinator.admin.query(`alter table leasehold_citus.two_phase owner to ${user}`);
    };
    await coordinator.admin.query('create role stranger');
    onTestFinished(() => giveTo('app'));
    await giveTo('stranger');
    await expect(migrate({ connectionString: home.url })).rejects.toThrow('Another user owns');
    await giveTo('postgres');
    await migrate({ connectionString: home.url });
  });

  const WRITES = Object.entries<(tx: Tx) => Promise<unknown>>({
    enqueue: (tx) => jobs.enqueue(idle, undefined, { tx }),
    'a list of jobs': (tx) => jobs.enqueue([idle.job(), idle.job()], { tx }),
    'an event for the outbox': (tx) => jobs.publish(placed, undefined, { tx }),
    'an event with a key': (tx) => jobs.publish(paid, undefined, { tx }),
    cancel: async (tx) => jobs.cancel(await addIdle(), { tx }),
    reschedule: async (tx) => jobs.reschedule(await addIdle(), { delay: '2 days', tx }),
    sendSignal: async (tx) => jobs.sendSignal(await addIdle(), 'go', 1, { tx }),
    'schedules.upsert': (tx) => jobs.schedules.upsert(uuidv7(), idle, { ...DAILY, tx }),
    'schedules.pause': async (tx) => jobs.schedules.pause(await addSchedule(), { tx }),
    'schedules.delete': async (tx) => jobs.schedules.delete(await addSchedule(), { tx }),
    'limits.set': (tx) => jobs.limits.set(carrier.for(uuidv7()), { concurrency: 3 }, { tx }),
    'plain SQL': (tx) => tx.query(`select ${ENQUEUE}`),
    'SQL with immediate constraints': (tx) =>
      tx.query(`set constraints all immediate; select ${ENQUEUE}`),
    'SQL after a savepoint was rolled back': (tx) =>
      tx.query(`savepoint s; select ${ENQUEUE}; rollback to s; select ${ENQUEUE}`),
  });

  test.each(WRITES)('S4.1 %s commits in two phases, before or after the row', async (_, write) => {
    expect(await countPhases(() => transact(write, writeRow))).toBe(2);
    expect(
      await countPhases(() => jobs.transaction(pool, (tx) => writeRow(tx).then(() => write(tx)))),
    ).toBe(2);
  });

  test.each(
    Object.entries<() => Promise<unknown>>({
      'ctx.finish': async () => jobs.result(await jobs.enqueue(finishing)),
      'ctx.transaction': async () => jobs.result(await jobs.enqueue(stepping)),
      processOnce: () =>
        processOnce(pool, { consumer: 'stock', sender: 'shop', event: { id: uuidv7() } }, writeRow),
      'a block of PL/pgSQL': () => pool.query(`do $$ begin ${insert}; perform ${ENQUEUE}; end $$`),
      'a single statement': () =>
        pool.query(`with added as (${insert} returning id) select ${ENQUEUE} from added`),
    }),
  )('S4.1 %s commits in two phases', async (_, run) => {
    expect(await countPhases(run)).toBe(2);
  });

  test('a user who is only a producer gets two phases too', async () => {
    await coordinator.admin.query(
      'create role shop login; grant shop to app; grant insert on ledger to shop',
    );
    await home.pool.query(`select leasehold.grant_role('producer', 'shop')`);
    const write = (tx: Tx) => tx.query(`set local role shop; select ${ENQUEUE}`);
    expect(await countPhases(() => transact(write, writeRow))).toBe(2);
  });

  test('a second app on the node, in a schema of its own, gets two phases too', async () => {
    await migrate({ connectionString: home.url, schema: 'billing' });
    const write = (tx: Tx) => tx.query(`select ${inSchema(ENQUEUE, 'billing')}`);
    expect(await countPhases(() => transact(writeRow, write))).toBe(2);
  });

  test("an event starts a listener that its publisher doesn't list", async () => {
    const shipped = defineEvent({ type: 'shipped' });
    const heard: string[] = [];
    const notify = defineJob({
      type: 'notify',
      on: [shipped],
      run: (job) => void heard.push(job.id),
    });
    const worker = leasehold({ jobs: [notify], database: home.pool, logger: new RecordingLog() });
    const running = await worker.start();
    onTestFinished(() => running.stop());
    const publish = (tx: Tx) => jobs.publish(shipped, undefined, { tx });
    expect(await countPhases(() => transact(publish, writeRow))).toBe(2);
    await expect.poll(() => heard, { timeout: 40_000 }).toHaveLength(1);
  });

  test("a shard move doesn't make production look like a copy", async () => {
    await migrate({ connectionString: home.url, schema: 'live' });
    const check = async () =>
      (await home.pool.query(`select live.check_environment('production') as problem`)).rows;
    await check();
    await moveTenant(other, home);
    await moveTenant(home, other);
    expect(await check()).toEqual([{ problem: null }]);
  });

  test('a job alone contacts no other node, and a row alone takes one phase', async () => {
    sent.length = 0;
    await pool.query(`select ${ENQUEUE}`);
    expect(sent).toEqual([]);
    expect(await countPhases(() => transact(writeRow))).toBe(1);
  });

  test('without our trigger, Citus takes one phase. The doctor reports that, and migrate fixes it', async () => {
    const consume = () =>
      processOnce(pool, { consumer: 'stock', sender: 'shop', event: { id: uuidv7() } }, writeRow);
    await home.pool.query('alter table leasehold.inbox_events disable trigger force_two_phase');
    const before = [await countPhases(consume), await askDoctor(home)];
    await migrate({ connectionString: home.url });
    expect(before).toMatchObject([1, [{ status: 'fail' }]]);
    expect([await countPhases(consume), await askDoctor(home)]).toMatchObject([
      2,
      [{ status: 'ok' }],
    ]);
  });

  describe('a shard moves between the read and the write of a transaction', () => {
    // These transactions don't involve Leasehold. If this test fails, Citus has fixed its bug, and the guide's warning can go.
    test.each(['', 'for update'])('Citus loses the write after "select %s"', async (lock) => {
      const read = (tx: Tx) => tx.query(`select from ledger where tenant = $1 ${lock}`, [tenant]);
      expect(await countRowsWrittenDuringMove(read)).toBe(0);
    });

    test.each(
      Object.entries<(tx: Tx) => Promise<unknown>>({
        'locks the shard': (tx) => tx.query(LOCK_SHARD, [tenant]),
        writes: writeRow,
      }),
    )('the write is kept if the transaction first %s', async (_, first) => {
      expect(await countRowsWrittenDuringMove(first)).toBe(1);
    });
  });

  test('the doctor reports a table of ours that Citus manages', async () => {
    const tx = await coordinator.admin.connect();
    onTestFinished(() => tx.query('rollback').then(() => tx.release()));
    // Really distributing it would collide with the table of the same name on the other node.
    await tx.query(
      `begin; insert into pg_dist_partition (logicalrelid, partmethod) values ('leasehold.stats'::regclass, 'n')`,
    );
    const findings = await checkCitus(async (text) => (await tx.query<never>(text)).rows);
    expect(findings.map(({ found }) => found).join()).toContain('must be local to each node');
  });

  test('the doctor reports a schema that Citus copies, and its advice ends that', async () => {
    await coordinator.admin.query(
      `create function public.new_id() returns uuid language sql begin atomic select leasehold.new_job_id(); end`,
    );
    const [finding] = await askDoctor(coordinator);
    await coordinator.admin.query('drop function public.new_id');
    const advice = /delete from[^"]+/.exec(JSON.stringify(finding))?.[0] ?? '';
    for (const node of [coordinator, home, other]) await node.admin.query(advice);
    await other.admin.query(
      'set local citus.enable_ddl_propagation = off; drop schema leasehold cascade',
    );
    expect(finding?.found).toContain('Citus propagates this schema');
    for (const node of [coordinator, home])
      expect(await askDoctor(node)).toMatchObject([{ status: 'ok' }]);
  });

  test('the doctor reports a node that never recovers interrupted commits', async () => {
    const change = async (how: string, status: string) => {
      await home.admin.query(`alter system ${how}`);
      await home.admin.query('select pg_reload_conf()');
      await expect.poll(() => askDoctor(home)).toMatchObject([{ status }]);
    };
    onTestFinished(() => change('reset citus.recover_2pc_interval', 'ok'));
    await change('set citus.recover_2pc_interval = -1', 'fail');
  });
});

/** Runs one transaction on `pool`, and returns in how many phases the other node has committed it. */
async function countPhases(run: () => Promise<unknown>): Promise<number> {
  sent.length = 0;
  await run();
  // A job's result is visible before the second phase.
  await expect.poll(() => sent.join()).toContain('issuing COMMIT');
  return sent.join().includes('issuing PREPARE TRANSACTION') ? 2 : 1;
}

/**
 * Runs a transaction that calls `first`, reads the tenant's rows, and then inserts a row. A move of the tenant's shard starts
 * between the read and the insert. Returns how many copies of the row exist afterwards.
 */
async function countRowsWrittenDuringMove(first: (tx: Tx) => Promise<unknown>): Promise<number> {
  const id = uuidv7();
  let moving: Promise<unknown> | undefined;
  let hasMoved = false;
  const isBlocked = async () =>
    (await home.admin.query(`select from pg_locks where locktype = 'advisory' and not granted`))
      .rowCount !== 0;
  await transact(first, async (tx) => {
    await tx.query('select from ledger where tenant = $1', [tenant]);
    moving = moveTenant(other, coordinator).finally(() => (hasMoved = true));
    await expect.poll(async () => hasMoved || (await isBlocked()), { timeout: 40_000 }).toBe(true);
    await tx.query('insert into ledger (tenant, id) values ($1, $2)', [tenant, id]);
  });
  await moving;
  await moveTenant(coordinator, other);
  return (await coordinator.pool.query('select from ledger where id = $1', [id])).rows.length;
}

function moveTenant(from: CitusNode, to: CitusNode): Promise<unknown> {
  return coordinator.admin.query(
    `select citus_move_shard_placement(get_shard_id_for_distribution_column('ledger', $1::int),
       '127.0.0.1', $2::int, '127.0.0.1', $3::int, 'block_writes')`,
    [tenant, from.port, to.port],
  );
}

/** A transaction that the app opens itself. */
async function transact(...writes: ((tx: Tx) => Promise<unknown>)[]): Promise<void> {
  const tx = await pool.connect();
  try {
    await tx.query('begin');
    for (const write of writes) await write(tx);
  } finally {
    await tx.query('commit').finally(() => tx.release());
  }
}

async function addSchedule(): Promise<string> {
  const name = uuidv7();
  await jobs.schedules.upsert(name, idle, { ...DAILY, tx: null });
  return name;
}

async function askDoctor({ url }: CitusNode) {
  const database = await openDatabase(url);
  try {
    return await checkCitus(database.query);
  } finally {
    await database.close();
  }
}
