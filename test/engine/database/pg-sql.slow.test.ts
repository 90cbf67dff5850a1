/** `createPgSql` with pools that belong to an app: broken connections, other packages, and settings of the app. */
import { once } from 'node:events';
import net from 'node:net';
import pg from 'pg';
import { afterEach, describe, expect, test } from 'vitest';

import { createPgSql } from '../../../functions/platforms/node/pg.ts';
import type { Sql } from '../../../shared/lib/ports.ts';
import { useDatabase } from '../../support/fixture.ts';
import { NODE_PORTS } from '../../support/node-ports.ts';
import { neonPool } from '../transaction/support/drivers.ts';

const PORTS = { ...NODE_PORTS, random: { next: () => 0 } }; // no pauses

let pool: pg.Pool;
let sql: Sql;
const db = await useDatabase();
afterEach(() => pool.end());

/** A pool as an app creates it, without a listener for errors. */
function connect(options: pg.PoolConfig = {}): void {
  pool = new pg.Pool({ connectionString: db.pgUrl, max: 1, ...options });
  sql = createPgSql(pool, PORTS);
}

async function connectOverNetwork(): Promise<Network> {
  const url = new URL(db.pgUrl);
  const network = await startNetwork(Number(url.port), url.hostname);
  url.port = String(network.port);
  connect({ connectionString: url.href });
  return network;
}

async function ownPid(): Promise<unknown> {
  const [row] = await sql.query('select pg_backend_pid() as pid', []);
  return row?.['pid'];
}

describe('a connection that breaks', () => {
  test('while it is idle: the process continues, and the next statement gets another one', async () => {
    connect();
    const first = await ownPid();
    const removed = new Promise((resolve) => pool.once('remove', resolve));
    await db.pool.query('select pg_terminate_backend($1)', [first]);
    await removed;
    expect(await ownPid()).not.toBe(first);
  });

  test('while a statement runs: the statement is repeated over another one', async () => {
    const network = await connectOverNetwork();
    const first = await ownPid();
    const gate = await db.pool.connect();
    await gate.query('select pg_advisory_lock(1)');
    const waiting = sql.query('select pg_advisory_xact_lock(1), pg_backend_pid() as pid', []);
    await expect.poll(() => waits(first)).toBe(true);
    network.cut();
    await gate.query('select pg_advisory_unlock(1)');
    gate.release();
    const [row] = await waiting;
    expect(row?.['pid']).not.toBe(first);
    network.close();
  });

  test('without a word: an aborted statement does not keep its place in the pool', async () => {
    const network = await connectOverNetwork();
    await sql.query('select 1', []);
    network.fallSilent();
    const stop = new AbortController();
    const lost = sql.query('select 2', [], { signal: stop.signal });
    await network.swallowed;
    stop.abort(new Error('enough'));
    await expect(lost).rejects.toThrow('enough');
    await expect.poll(() => pool.totalCount, { timeout: 5_000 }).toBe(0);
    network.close();
  });

  test('after a failover: it leads to a server that is now read-only, and is replaced', async () => {
    connect();
    await db.pool.query('create sequence public.numbers');
    await pool.query('set default_transaction_read_only = on');
    expect(await sql.query('select nextval($1)', ['public.numbers'])).toEqual([{ nextval: '1' }]);
  });
});

test('an aborted statement is cancelled on the server', async () => {
  connect();
  const first = await ownPid();
  const gate = await db.pool.connect();
  await gate.query('select pg_advisory_lock(2)');
  const stop = new AbortController();
  const waiting = sql.query('select pg_advisory_xact_lock(2)', [], { signal: stop.signal });
  await expect.poll(() => waits(first)).toBe(true);
  stop.abort(new Error('enough'));
  await expect(waiting).rejects.toThrow('enough');
  await expect.poll(() => waits(first)).toBe(false);
  await gate.query('select pg_advisory_unlock(2)');
  gate.release();
});

test('parsers that the app has set for the whole process do not change our results', async () => {
  connect();
  const text =
    "select 5::bigint as big, '{\"a\":1}'::jsonb as doc, true as yes, 2::int as small, '2026-03-08T07:30:00Z'::timestamptz as at";
  const oids: readonly number[] = [16, 20, 23, 1184, 3802];
  const before = oids.map((oid) => pg.types.getTypeParser(oid) as (value: string) => unknown);
  try {
    for (const oid of oids) pg.types.setTypeParser(oid, () => 'of the app');
    expect(await sql.query(text, [])).toEqual([
      { big: '5', doc: { a: 1 }, yes: true, small: 2, at: new Date('2026-03-08T07:30:00Z') },
    ]);
    expect((await pool.query(text)).rows).toMatchObject([{ big: 'of the app' }]);
  } finally {
    oids.forEach((oid, index) => pg.types.setTypeParser(oid, before[index] ?? String));
  }
});

test("a pool of Neon's package works too", async () => {
  connect();
  const neon = await neonPool(db.pgUrl);
  const overNeon = createPgSql(neon.pool, PORTS);
  const text = 'select $1::bigint as n, now() as at, $2::jsonb as doc';
  const [row] = await overNeon.query(text, [7, '[1]']);
  expect(row).toEqual({ n: '7', at: expect.any(Date) as Date, doc: [1] });
  await expect(overNeon.query('select 1/0', [])).rejects.toMatchObject({ sqlState: '22012' });
  expect(neon.pool.totalCount).toBe(1);
  await neon.close();
});

async function waits(pid: unknown): Promise<boolean> {
  const { rows } = await db.pool.query('select from pg_locks where pid = $1 and not granted', [
    pid,
  ]);
  return rows.length > 0;
}

/** A network in front of Postgres. */
interface Network {
  readonly port: number;
  /** Breaks the connections. */
  cut(): void;
  /** Stops forwarding, and keeps the connections open. */
  fallSilent(): void;
  /** Resolves when bytes were lost. */
  readonly swallowed: Promise<void>;
  close(): void;
}

async function startNetwork(port: number, host: string): Promise<Network> {
  let silent = false;
  let onSwallowed = (): void => undefined;
  const swallowed = new Promise<void>((resolve) => (onSwallowed = resolve));
  const sockets: net.Socket[] = [];
  const cut = (): void => sockets.forEach((socket) => socket.destroy());
  const server = net.createServer((near) => {
    const far = net.connect(port, host);
    sockets.push(near, far);
    near
      .on('error', () => undefined)
      .on('data', (bytes) => {
        if (silent) onSwallowed();
        else far.write(bytes);
      });
    far.on('error', () => undefined).on('data', (bytes) => near.write(bytes));
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  return {
    port: (server.address() as net.AddressInfo).port,
    swallowed,
    fallSilent: () => void (silent = true),
    cut,
    close: () => {
      cut();
      server.close();
    },
  };
}
