/** Races our relay against a minimal one: each publishes the same backlog to NATS JetStream, and keeps each aggregate in order. */
import { once } from 'node:events';
import { connect, createServer, type AddressInfo } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { jetstream } from '@nats-io/jetstream';
import { wsconnect } from '@nats-io/nats-core';
import pg from 'pg';

import { nats } from '../../functions/package/nats.ts';
import { leasehold } from '../../functions/package/node.ts';
import { migrate } from '../../infra/migrate.ts';
import { startBroker, type Broker } from '../proofs/brokers/support/broker.ts';
import type { BenchDatabase, BenchServer } from './support/bench-database.ts';
import type { Bench } from './support/bench.ts';
import { interleave } from './support/rounds.ts';
import { SILENT_LOGGER } from './support/silent-logger.ts';
import { median, ratio, spreadText } from './support/stats.ts';

/** The target applies when the broker is this far away. */
const TARGET_ROUND_TRIP_MS = 20;
const MAX_ROUND_MS = 300_000;

type RelayParameters = {
  events: number;
  aggregates: readonly number[];
  roundTrips: readonly number[];
  repeats: number;
  warmUps: number;
};

/** Publishes the backlog to the broker at `url`, and returns the time at which the database had recorded its last event. */
type Relay = (pool: pg.Pool, url: string) => Promise<number>;

const RELAYS: Readonly<Record<string, Relay>> = { minimal: runMinimal, Leasehold: runLeasehold };

export const relayBench: Bench<RelayParameters> = {
  name: 'relay',
  summary: 'how fast the outbox publishes a backlog to NATS, against a minimal hand-written relay',
  full: { events: 5000, aggregates: [1000, 10], roundTrips: [0, 20], repeats: 3, warmUps: 1 },
  short: { events: 200, aggregates: [100, 10], roundTrips: [0, 20], repeats: 1, warmUps: 0 },
  run: async ({ server, progress }, { events, aggregates, roundTrips, repeats, warmUps }) => {
    const broker = await startBroker();
    const results = [];
    try {
      for (const count of aggregates) {
        const backlog = await createBacklog(server, events, count);
        for (const roundTripMs of roundTrips) {
          const round = { server, broker, backlog, events, roundTripMs };
          const rates = await interleave(
            Object.entries(RELAYS).map(([name, run]) => ({
              name,
              measure: () => race(run, round),
            })),
            { repeats, warmUps, progress, what: `${count} aggregates, ${roundTripMs} ms` },
          );
          const [minimal, ours] = [rates.get('minimal') ?? [], rates.get('Leasehold') ?? []];
          const share = ratio(median(ours), median(minimal));
          results.push({ count, roundTripMs, minimal, ours, share });
        }
        await backlog.drop();
      }
    } finally {
      await broker.close();
    }
    return {
      tables: [
        {
          title: `Events a second with a backlog of ${events.toLocaleString('en-GB')}, median (min–max)`,
          columns: ['aggregates', 'round trip, ms', 'minimal', 'Leasehold', 'Leasehold ÷ minimal'],
          rows: results.map(({ count, roundTripMs, minimal, ours, share }) => [
            count,
            roundTripMs,
            spreadText(minimal),
            spreadText(ours),
            share,
          ]),
        },
      ],
      targets: results
        .filter(({ roundTripMs }) => roundTripMs === TARGET_ROUND_TRIP_MS)
        .map(({ count, roundTripMs, share }) => ({
          name: `relay's rate ÷ a minimal relay's, ${count} aggregates, NATS ${roundTripMs} ms away`,
          measured: share,
          bound: 0.7,
          kind: 'least',
        })),
      notes: [
        'The minimal relay holds a transaction open while it publishes 100 rows. It has no retries, no quarantine and no history. Both times include connecting to Postgres and to NATS.',
      ],
    };
  },
};

/** Creates a database to copy for each round. It has the same events in our outbox and in the minimal relay's table. */
async function createBacklog(server: BenchServer, events: number, aggregates: number) {
  const database = await server.database('relay_backlog');
  await migrate({ connectionString: database.url });
  // Postgres only copies a database to which nobody is connected, so don't use the pool.
  const client = await database.connect();
  await client.query(`
    create table outbox (position serial primary key, id uuid, aggregate_id text, payload jsonb, published_at timestamptz);
    create index on outbox (position) where published_at is null`);
  await client.query(
    `insert into outbox (id, aggregate_id, payload)
    select gen_random_uuid(), 'o' || n % $2, '{"n": 1}' from generate_series(1, $1::int) n`,
    [events, aggregates],
  );
  await client.query(
    `select count(*) from generate_series(1, $1::int) n,
      leasehold.append_event(leasehold.new_job_id(), 'order', 'o' || n % $2, 'order.created', '{"n": 1}')`,
    [events, aggregates],
  );
  await client.query('vacuum (analyze)');
  await client.end();
  return database;
}

interface Round {
  readonly server: BenchServer;
  readonly broker: Broker;
  readonly backlog: BenchDatabase;
  readonly events: number;
  readonly roundTripMs: number;
}

/** Runs one relay on a copy of the backlog, and returns its events per second. Throws unless the stream has every event. */
async function race(relay: Relay, round: Round): Promise<number> {
  const { streams } = await round.broker.manage();
  await streams.add({ name: 'EVENTS', subjects: ['events.>'] });
  const database = await round.server.database('relay', round.backlog);
  const pool = new pg.Pool({ connectionString: database.url }).on('error', () => undefined);
  const link = await delayResponses(round.broker.server.webSocketUrl, round.roundTripMs);
  try {
    const startedAt = performance.now();
    const endedAt = await relay(pool, link.url);
    const { messages } = (await streams.info('EVENTS')).state;
    if (messages !== round.events)
      throw new Error(`The stream has ${messages} of ${round.events} events.`);
    return (round.events / (endedAt - startedAt)) * 1000;
  } finally {
    link.close();
    await pool.end();
    await database.drop();
    await streams.delete('EVENTS');
  }
}

/** Puts the broker a round trip away. Without a delay, nothing stands in between. */
async function delayResponses(url: string, delayMs: number) {
  if (delayMs === 0) return { url, close: () => undefined };
  const proxy = createServer({ noDelay: true }, (near) => {
    const far = connect({ host: '127.0.0.1', port: Number(new URL(url).port), noDelay: true });
    near.pipe(far);
    far.on('data', (data) => setTimeout(() => near.write(data), delayMs));
    far.on('close', () => setTimeout(() => near.destroy(), delayMs));
    near.on('close', () => far.destroy());
    for (const socket of [near, far]) socket.on('error', () => undefined);
  });
  await once(proxy.listen(0, '127.0.0.1'), 'listening');
  const { port } = proxy.address() as AddressInfo;
  return { url: `ws://127.0.0.1:${port}`, close: () => void proxy.close() };
}

async function runMinimal(pool: pg.Pool, url: string): Promise<number> {
  type Row = { position: number; id: string; aggregate_id: string; payload: unknown };
  const connection = await wsconnect({ servers: url });
  const stream = jetstream(connection);
  const tx = await pool.connect();
  try {
    for (;;) {
      await tx.query('begin; select pg_advisory_xact_lock(1)');
      const { rows } = await tx.query<Row>(
        'select * from outbox where published_at is null order by position limit 100',
      );
      await Promise.all(
        [...Map.groupBy(rows, (row) => row.aggregate_id).values()].map(async (list) => {
          for (const { id, aggregate_id: order, payload } of list)
            await stream.publish(`events.order.${order}`, JSON.stringify(payload), { msgID: id });
        }),
      );
      await tx.query('update outbox set published_at = now() where position = any ($1)', [
        rows.map((row) => row.position),
      ]);
      await tx.query('commit');
      if (rows.length === 0) return performance.now();
    }
  } finally {
    tx.release();
    await connection.close();
  }
}

async function runLeasehold(pool: pg.Pool, url: string): Promise<number> {
  const use = [nats({ url, allowHttp: true })];
  const worker = await leasehold({ jobs: [], database: pool, use, logger: SILENT_LOGGER }).start();
  const giveUpAt = performance.now() + MAX_ROUND_MS;
  try {
    while ((await pool.query('select from leasehold.outbox_pending limit 1')).rowCount) {
      if (performance.now() > giveUpAt) throw new Error('The relay did not finish the backlog.');
      await sleep(20);
    }
    return performance.now();
  } finally {
    await worker.stop();
  }
}
