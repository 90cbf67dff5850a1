import { randomBytes } from 'node:crypto';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import pg from 'pg';

import { createPgSql } from '../../../functions/platforms/node/pg.ts';
import { localToken, signingKey } from '../../../infra/dev/secrets.ts';
import { migrate } from '../../../infra/migrate.ts';
import { callValue } from '../../../shared/database/call-sql.ts';
import { SCOPES } from '../../../shared/lib/names.ts';
import type { SeededRandom } from '../../support/seeded-random.ts';
import { NODE_PORTS } from '../../support/node-ports.ts';
import { poolerBinary, startPooler } from '../../support/pooler.ts';
import type { Pooler } from '../../support/pooler.ts';
import { startSqlEndpoint } from '../../support/sql-endpoint.ts';
import type { SqlEndpoint } from '../../support/sql-endpoint.ts';
import { addStateChecks } from '../../support/sql/state-checks.ts';
import { createDatabase } from '../databases.ts';
import { WATCH_SLOW_SENDS } from '../simulation/history/check-outbox.ts';
import { KilledPostgres } from './killed-postgres.ts';
import { HANDLER_QUEUE, LEASE_SECONDS, PULL_QUEUE } from './plan.ts';
import type { Plan } from './plan.ts';
import { EffectReceiver } from './receiver.ts';
import { scaleRetention } from './scaled-retention.ts';
import { WorkerFleet } from './worker-fleet.ts';

const DATABASE = 'leasehold_chaos';
const SERVER_CONNECTIONS = 12;

/**
 * All parts of the run. Workers call the SQL endpoint, which connects to PgBouncer, which connects to Postgres. A
 * receiver takes the effects.
 */
export interface Stage {
  readonly postgres: KilledPostgres;
  readonly endpoint: SqlEndpoint;
  readonly fleet: WorkerFleet;
  readonly receiver: EffectReceiver;
  readonly token: string;
  /** Direct connections to Postgres, for checks and for the consumer. */
  readonly pool: pg.Pool;
  /** Connections through PgBouncer, for producers in SQL. */
  readonly pooled: pg.Pool;
  /** Kills PgBouncer and starts a new one. Returns the number of kills so far. */
  killPooler(): Promise<number>;
  close(): Promise<void>;
}

/** @throws if PgBouncer is not installed */
export async function setStage(plan: Plan, random: SeededRandom): Promise<Stage> {
  const binary = poolerBinary();
  if (binary === undefined)
    throw new Error('The chaos run needs PgBouncer: apt-get install pgbouncer.');
  const folder = mkdtempSync(join(tmpdir(), 'leasehold-chaos-'));
  const postgres = await KilledPostgres.start(folder);
  const { host, port, user, password } = postgres.server;
  const direct = `postgres://${user}:${password}@${host}:${port}`;
  await createDatabase(direct, { name: DATABASE });
  await migrate({ connectionString: `${direct}/${DATABASE}` });
  await addStateChecks(`${direct}/${DATABASE}`);
  const pool = quietPool(`${direct}/${DATABASE}`, 16);
  await scaleRetention(pool);
  await pool.query(WATCH_SLOW_SENDS);
  await pool.query(`
    create table orders (id uuid primary key);
    create table applied (at timestamptz not null default clock_timestamp(), place bigint generated always as identity,
      consumer text, event_id uuid, aggregate text, version bigint);
    create index applied_at on applied (at)`);

  const start = (): Promise<Pooler> =>
    startPooler(binary, postgres.server, {
      port: poolerPort,
      serverConnections: SERVER_CONNECTIONS,
    });
  let poolerPort = 0;
  let pooler = await startPooler(binary, postgres.server, {
    serverConnections: SERVER_CONNECTIONS,
  });
  poolerPort = pooler.port;
  let poolerKills = 0;
  const endpoint = await startSqlEndpoint({ upstream: { host: '127.0.0.1', port: poolerPort } });
  const pooled = quietPool(`postgres://${user}:-@127.0.0.1:${poolerPort}/${DATABASE}`, 4);

  const eventKey = signingKey();
  const receiver = await EffectReceiver.start({ pool, random: random.fork(), keys: [eventKey] });
  await configureQueues(pool);
  const authSecret = randomBytes(32).toString('base64url');
  const fleet = await WorkerFleet.start({
    folder: join(folder, 'worker'),
    workers: plan.workers,
    env: {
      DATABASE_URL: `postgres://${user}:-@127.0.0.1:${endpoint.port}/${DATABASE}`,
      LEASEHOLD_AUTH_SECRET: authSecret,
      WEBHOOK_SECRETS: signingKey(),
      WEBHOOK_HOSTS: '127.0.0.1:*',
      EVENTS_URL: receiver.url('/events'),
      EVENTS_SECRETS: eventKey,
      TUNING: JSON.stringify({ timedWakes: false, jobsPerInvocation: 50 }),
    },
  });
  const token = await localToken(authSecret, { subject: 'chaos', scopes: SCOPES, days: 1 });
  return {
    postgres,
    endpoint,
    fleet,
    receiver,
    token,
    pool,
    pooled,
    killPooler: async () => {
      await pooler.stop();
      pooler = await start();
      return (poolerKills += 1);
    },
    close: async () => {
      await fleet.stop();
      await endpoint.close();
      await receiver.close();
      await pooled.end();
      await pooler.stop();
      await pool.end();
      await postgres.stop();
      rmSync(postgres.server.cluster, { recursive: true, force: true });
      rmSync(folder, { recursive: true, force: true });
    },
  };
}

/** A pool that ignores broken idle connections. Only the next query on such a connection fails. */
function quietPool(connectionString: string, max: number): pg.Pool {
  const pool = new pg.Pool({ connectionString, max, connectionTimeoutMillis: 10_000 });
  pool.on('error', () => undefined);
  pool.on('connect', (client) => void client.on('error', () => undefined));
  return pool;
}

async function configureQueues(pool: pg.Pool): Promise<void> {
  const settings = {
    lease_seconds: LEASE_SECONDS,
    timeout_seconds: LEASE_SECONDS,
    max_attempts: 100,
    max_errors: 100,
    backoff_initial_ms: 100,
    backoff_max_ms: 2000,
    // Minutes, not days; see scaled-retention.ts.
    retention_days: 3,
  };
  const delivery = {
    [HANDLER_QUEUE]: {},
    [PULL_QUEUE]: { delivery: 'pull' },
  } as const;
  for (const [queue, ownSettings] of Object.entries(delivery)) {
    await callValue(createPgSql(pool, NODE_PORTS), 'configure_queue', {
      queue,
      settings: { ...settings, ...ownSettings },
      actor: 'chaos',
    });
  }
}
