/**
 * What a reader of change data capture gets from the table, and when its events count as published.
 * The tests read the slot themselves, so that they choose each moment. test/hosts/recipes/ runs
 * Debezium.
 */
import { chmodSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import * as fc from 'fast-check';
import pg from 'pg';
import { afterAll, beforeAll, beforeEach, describe, expect, onTestFinished, test } from 'vitest';

import { leasehold } from '../../../functions/package/node.ts';
import { changeDataCapture } from '../../../functions/package/relay.ts';
import { createPgSql } from '../../../functions/platforms/node/pg.ts';
import { startPostgres } from '../../../infra/dev/postgres.ts';
import type { Postgres } from '../../../infra/dev/postgres.ts';
import { migrate } from '../../../infra/migrate.ts';
import { callSql } from '../../../shared/database/call-sql.ts';
import { describeProblem, readProblems, type Problem } from '../../../shared/health/problems.ts';
import { append, newEvent, pendingCount, relay } from '../../engine/outbox/support/outbox.ts';
import { NODE_PORTS } from '../../support/node-ports.ts';
import { readIfPresent } from '../../../infra/generate/source-files.ts';
import { decodePgoutput } from './support/decode-pgoutput.ts';
import type { InsertedRow } from './support/decode-pgoutput.ts';

const PAGE = readIfPresent('docs/guides/brokers.md') ?? '';

let folder: string;
let postgres: Postgres;
let pool: pg.Pool;
beforeAll(async () => {
  folder = mkdtempSync(join(tmpdir(), 'leasehold-cdc-'));
  chmodSync(folder, 0o755); // Postgres may run as another user
  postgres = await startPostgres({
    dataDir: folder,
    settings: { wal_level: 'logical', fsync: 'off' },
  });
  const { host, port, user, password } = postgres;
  const connectionString = `postgres://${user}:${password}@${host}:${port}/postgres`;
  await migrate({ connectionString, log: () => undefined });
  pool = new pg.Pool({ connectionString });
  // The server may stop before the last connection has closed.
  pool.on('error', () => undefined);
  await pool.query(block('sql'));
  await pool.query(`select pg_create_logical_replication_slot('leasehold_outbox', 'pgoutput')`);
});
afterAll(async () => {
  await pool.end();
  await postgres.stop();
  rmSync(folder, { recursive: true, force: true });
  rmSync(postgres.cluster, { recursive: true, force: true });
});

/** The first code block of this language on the page. */
function block(language: string): string {
  const [, text] = new RegExp(`\`\`\`${language}\\n([^]*?)\`\`\``).exec(PAGE) ?? [];
  if (text === undefined) throw new Error(`no ${language} on the page`);
  return text;
}

async function captured(slot = 'leasehold_outbox'): Promise<(InsertedRow | string)[]> {
  const { rows } = await pool.query<{ data: Buffer }>(
    `select data from pg_logical_slot_get_binary_changes($1, null, null,
       'proto_version', '1', 'publication_names', 'leasehold_outbox')`,
    [slot],
  );
  return decodePgoutput(rows.map(({ data }) => data));
}

test('S4.10 the log has each committed event once, in version order, and no changes by relay or retention', async () => {
  const sql = createPgSql(pool, NODE_PORTS);
  const headers = { traceparent: '00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01' };
  const first = newEvent({ aggregateId: '1', payload: { total: 10 }, schemaVersion: 3, headers });
  await append(sql, first);
  await append(sql, { aggregateId: '2', payload: null });
  const { payload: _none, ...bodiless } = newEvent({ aggregateId: '1' });
  await pool.query('select leasehold.append_event($1, $2, $3, $4, null)', [
    bodiless.id,
    bodiless.aggregateType,
    bodiless.aggregateId,
    bodiless.type,
  ]);
  const client = await pool.connect();
  await client.query('begin');
  await client.query(
    `select leasehold.append_event(leasehold.new_job_id(), 'order', '9', 'order.placed', '{}')`,
  );
  await client.query('rollback');
  client.release();
  await pool.query(`select leasehold.claim_events('relay', gen_random_uuid())`);
  await pool.query(
    'update leasehold.outbox_events set payload = null, payload_dropped_at = now() where id = $1',
    [first.id],
  );
  await pool.query('delete from leasehold.outbox_events where id = $1', [first.id]);

  const changes = await captured();
  expect(changes.map((change) => (typeof change === 'string' ? change : change.table))).toEqual(
    Array<string>(3).fill('leasehold.outbox_events'),
  );
  const rows = changes.flatMap((change) => (typeof change === 'string' ? [] : [change.columns]));
  expect(rows[0]).toMatchObject({
    id: first.id,
    aggregate_type: 'order',
    aggregate_id: '1',
    version: '1',
    type: 'order.placed',
    schema_version: '3',
    payload: '{"total": 10}',
    headers: JSON.stringify(headers).replace(':', ': '),
  });
  // JSON null and a missing payload stay distinct.
  expect(rows.slice(1)).toMatchObject([
    { aggregate_id: '2', version: '1', payload: 'null' },
    { aggregate_id: '1', version: '2', payload: null },
  ]);
});

test('S4.10 an event in a long transaction appears when it is committed, and is not skipped', async () => {
  await captured();
  const late = await pool.connect();
  await late.query('begin');
  const add = `select leasehold.append_event(leasehold.new_job_id(), 'order', $1, 'order.placed', '{}')`;
  await late.query(add, ['late']);
  await pool.query(add, ['early']);
  const before = await captured();
  await late.query('commit');
  late.release();
  const after = await captured();
  const ids = (changes: typeof before): (string | null | undefined)[] =>
    changes.map((change) => (typeof change === 'string' ? change : change.columns['aggregate_id']));
  expect(ids(before)).toEqual(['early']);
  expect(ids(after)).toEqual(['late']);
});

describe('changeDataCapture', () => {
  const SLOT = 'reader';
  const LONG = { timeout: 240_000 };
  const POLLING = { timeout: 120_000, interval: 250 };
  const target = changeDataCapture({ slot: SLOT });
  /** The rows that the reader has sent on, in order. */
  let sent: InsertedRow['columns'][];

  beforeEach(async () => {
    sent = [];
    await dropSlot();
    await pool.query(`truncate leasehold.outbox_events, leasehold.outbox_pending, leasehold.outbox_published,
      leasehold.outbox_holds, leasehold.outbox_slot, leasehold.aggregates`);
  });

  const createSlot = () =>
    pool.query(`select pg_create_logical_replication_slot($1, 'pgoutput')`, [SLOT]);
  const dropSlot = () =>
    pool.query(
      'select pg_drop_replication_slot(slot_name) from pg_replication_slots where slot_name = $1',
      [SLOT],
    );
  const ADD = `select leasehold.append_event(leasehold.new_job_id(), 'order', $1, 'order.placed', jsonb_build_object('orderId', $1::text))`;
  const add = (order: string) => pool.query(ADD, [order]);
  const expireShards = () => pool.query(`update leasehold.outbox_shards set leased_until = now()`);
  const sentOrders = () => [...new Set(sent.map((row) => row['aggregate_id']))];

  /** Does what the page's settings ask of a reader that starts: it creates the slot if necessary, and sends the snapshot. */
  async function startReader(): Promise<void> {
    const slots = await pool.query('select from pg_replication_slots where slot_name = $1', [SLOT]);
    if (slots.rowCount === 0) await createSlot();
    if (setting('snapshot.mode') !== 'always') return;
    const text = setting('snapshot.select.statement.overrides.leasehold.outbox_events');
    const asText = { getTypeParser: () => (value: string) => value };
    sent.push(...(await pool.query<InsertedRow['columns']>({ text, types: asText as never })).rows);
  }

  /** Writes a heartbeat, and then reads and confirms all that the slot has. */
  async function read(): Promise<void> {
    await pool.query(setting('heartbeat.action.query'));
    for (const change of await captured(SLOT))
      if (typeof change !== 'string') sent.push(change.columns);
  }

  /** Runs the app's next pass without waiting for its time, and returns the orders whose events are marked as published. */
  async function look(): Promise<string[]> {
    await expireShards();
    const deps = { ...NODE_PORTS, sql: createPgSql(pool, NODE_PORTS) };
    await target.relayPass?.(deps as never, { invocationEndsAt: Infinity, maxAttempts: 1 });
    const { rows } = await pool.query<{ aggregate_id: string }>(
      `select e.aggregate_id from leasehold.outbox_events e join leasehold.outbox_published p on p.event_id = e.id
       where p.outcome = 'published' order by e.position`,
    );
    return rows.map((row) => row.aggregate_id);
  }

  async function catchUp(): Promise<string[]> {
    for (let round = 0; round < 3; round += 1) {
      await look();
      await read();
    }
    return await look();
  }

  async function problems(): Promise<readonly Problem[]> {
    return (await readProblems(createPgSql(pool, NODE_PORTS))).problems;
  }
  const SLOT_PROBLEM = { kind: 'stuck_relay', cause: 'slot', severity: 'critical' };

  test('S4.10 marks an event only after the reader has confirmed it, also one that commits late', async () => {
    await startReader();
    const late = await pool.connect();
    onTestFinished(() => late.release(true));
    await late.query('begin');
    await late.query(ADD, ['late']);
    await add('early');
    for (let pass = 0; pass < 4; pass += 1) expect(await look()).toEqual([]);
    expect(await catchUp()).toEqual(['early']);
    await late.query('commit');
    for (let pass = 0; pass < 4; pass += 1) expect(await look()).toEqual(['early']);
    expect(await catchUp()).toEqual(['late', 'early']);
    expect(sentOrders()).toEqual(['early', 'late']);
    expect(await problems()).toEqual([]);
  });

  test('S4.10 a missing slot is critical and uses no attempts, and the snapshot brings the older events', async () => {
    await add('old');
    for (let pass = 0; pass < 3; pass += 1) expect(await look()).toEqual([]);
    const [problem] = await problems();
    expect(problem).toMatchObject({ ...SLOT_PROBLEM, count: 1 });
    expect(describeProblem(problem as Problem, Date.now())).toContain('may not have reached');
    expect((await pool.query('table leasehold.outbox_holds')).rows).toEqual([]);
    const monitor = [...PAGE.matchAll(/```sql\n([^]*?)```/g)].at(-1)?.[1] ?? '';
    const { rows } = await pool.query(monitor.replace('leasehold_outbox', SLOT));
    expect(rows).toEqual([{ status: 'missing', bytes: null }]);

    await startReader();
    expect(await catchUp()).toEqual(['old']);
    expect(sentOrders()).toEqual(['old']);
    expect(await problems()).toEqual([]);
  });

  test('S4.10 a slot that is created again between two looks confirms nothing until a reader works', async () => {
    await startReader();
    await add('unread');
    await look();
    await dropSlot();
    await createSlot();
    for (let pass = 0; pass < 4; pass += 1) expect(await look()).toEqual([]);
    await startReader();
    expect(await catchUp()).toEqual(['unread']);
    expect(sentOrders()).toEqual(['unread']);
  });

  test(
    'S4.10 in any order of events, looks, reads and new slots, each event is sent and marked',
    LONG,
    async () => {
      const step = fc.constantFrom('add', 'look', 'look', 'read', 'drop', 'start');
      let orders = 0;
      await fc.assert(
        fc.property(fc.array(step, { minLength: 15, maxLength: 25 }), async (steps) => {
          let isReading = false;
          for (const name of steps) {
            if (name === 'add') await add(String((orders += 1)));
            if (name === 'drop') await dropSlot();
            if (name === 'start') await startReader();
            if (name === 'drop' || name === 'start') isReading = name === 'start';
            if (name === 'read' && isReading) await read();
            const marked = name === 'look' ? await look() : [];
            expect(sentOrders()).toEqual(expect.arrayContaining(marked));
          }
          await startReader();
          expect(await catchUp()).toHaveLength(orders);
          expect(sentOrders()).toHaveLength(orders);
        }),
        { numRuns: 10, endOnFailure: true },
      );
    },
  );

  test('S4.10 the snapshot leaves out skipped events and removed payloads, and brings quarantined events', async () => {
    for (const order of ['skipped', 'dropped', 'quarantined']) await add(order);
    await expireShards();
    const sql = createPgSql(pool, NODE_PORTS);
    const error = { code: 'no', message: 'No.' };
    await relay(sql, {
      publish: async ({ aggregateId }) =>
        aggregateId === 'dropped' ? { outcome: 'published' } : { outcome: 'rejected', error },
    });
    await pool.query(
      `update leasehold.outbox_events set payload = null, payload_dropped_at = now() where aggregate_id = 'dropped'`,
    );
    const { rows } = await pool.query<{ id: string }>(
      `select id from leasehold.outbox_events where aggregate_id = 'skipped'`,
    );
    await callSql(sql, 'skip_events', { event_ids: [rows[0]?.id], actor: 'ada', reason: 'Wrong.' });
    await startReader();
    expect(await catchUp()).toEqual(['dropped', 'quarantined']);
    expect(sentOrders()).toEqual(['quarantined']);
    expect((await pool.query('select leasehold.outbox_next_due() as at')).rows).toEqual([
      { at: null },
    ]);
  });

  test(
    'S4.10 a running app alerts about the slot, and later marks the events by itself',
    LONG,
    async () => {
      await add('1');
      await look();
      const alerts: string[] = [];
      const jobs = leasehold({
        jobs: [],
        database: pool,
        use: [target],
        logger: NODE_PORTS.log,
        onAlert: ({ message }) => void alerts.push(message),
      });
      const running = await jobs.start();
      onTestFinished(() => running.stop());
      await expect.poll(() => alerts.join(), POLLING).toContain('may not have reached its reader');
      await startReader();
      const readAndCount = async () => {
        await read();
        return await pendingCount(pool);
      };
      await expect.poll(readAndCount, POLLING).toBe(0);
    },
  );

  // This comes last, because it also invalidates the slot of the tests above.
  test(
    'S4.10 a slot that Postgres invalidates while its reader lags is critical',
    LONG,
    async () => {
      await startReader();
      await add('unread');
      await look();
      await pool.query(`alter system set max_slot_wal_keep_size = 0`);
      await pool.query('select pg_reload_conf()');
      const fillLog = async () => {
        await pool.query(setting('heartbeat.action.query'));
        await pool.query('select pg_switch_wal()');
        await pool.query('checkpoint');
        return (
          await pool.query<object>(
            'select wal_status from pg_replication_slots where slot_name = $1',
            [SLOT],
          )
        ).rows;
      };
      await expect.poll(fillLog, POLLING).toEqual([{ wal_status: 'lost' }]);
      expect(await look()).toEqual([]);
      expect(await problems()).toMatchObject([SLOT_PROBLEM]);
      await dropSlot();
      await startReader();
      expect(await catchUp()).toEqual(['unread']);
      expect(sentOrders()).toEqual(['unread']);
    },
  );
});

function setting(name: string): string {
  const line = block('properties')
    .split('\n')
    .find((one) => one.startsWith(`${name}=`));
  if (line === undefined) throw new Error(`The page has no setting ${name}.`);
  return line.slice(name.length + 1);
}
