import { randomBytes } from 'node:crypto';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import pg from 'pg';

import { createPgSql } from '../../../functions/platforms/node/pg.ts';
import { startPostgres } from '../../../infra/dev/postgres.ts';
import { localToken, signingKey } from '../../../infra/dev/secrets.ts';
import { callValue } from '../../../shared/database/call-sql.ts';
import {
  createNextRelease,
  createPatchRelease,
} from '../../engine/migrations/support/next-release.ts';
import type { NextRelease } from '../../engine/migrations/support/next-release.ts';
import type { WorkerBuild } from '../../support/build-worker.ts';
import { NODE_PORTS } from '../../support/node-ports.ts';
import { WATCH_SLOW_SENDS } from '../simulation/history/check-outbox.ts';
import { Fleet } from './fleet.ts';
import { packCheckout } from './pack-checkout.ts';
import { unpackPreviousRelease } from './previous-release.ts';
import type { PreviousRelease } from './previous-release.ts';
import { HANDLER_QUEUE, HARD_QUEUE, PULL_QUEUE, SQL_QUEUE } from './produce.ts';
import { Receiver } from './receiver.ts';
import { ServerErrors } from './server-errors.ts';

const DATABASE = 'leasehold_upgrade';
const WORKERS = 2;

/**
 * A Postgres server that logs all its errors, with the old schema, and all that is needed to run Workers of both
 * releases.
 */
export interface Stage {
  readonly release: PreviousRelease;
  readonly next: NextRelease & { readonly worker: WorkerBuild };
  readonly patch: NextRelease;
  readonly pool: pg.Pool;
  /** Another database, in which the patch release was installed from scratch. */
  readonly freshPool: pg.Pool;
  /** A direct connection for migrators, with its own application name. */
  readonly migratorUrl: string;
  readonly errors: ServerErrors;
  readonly receiver: Receiver;
  readonly token: string;
  /** Starts the Workers of a release. `close` stops them, if they still run. */
  startFleet(build: WorkerBuild): Promise<Fleet>;
  close(): Promise<void>;
}

export async function setStage(): Promise<Stage> {
  const folder = mkdtempSync(join(tmpdir(), 'leasehold-upgrade-'));
  const errors = new ServerErrors();
  const postgres = await startPostgres({
    dataDir: folder,
    settings: {
      max_connections: '90',
      autovacuum_naptime: '2s',
      max_wal_size: '2GB',
      log_line_prefix: '%e ',
      track_commit_timestamp: 'on',
    },
    log: (line) => errors.note(line),
  });
  const { host, port, user, password } = postgres;
  const server = `postgres://${user}:${password}@${host}:${port}`;
  const checkout = await packCheckout();
  const release = await unpackPreviousRelease();
  const next = { ...(await createNextRelease()), worker: checkout.worker };
  const freshPool = new pg.Pool({ connectionString: `${server}/postgres` });
  freshPool.on('error', () => undefined);
  const patch = await createPatchRelease();
  await patch.migrate({ connectionString: `${server}/postgres` });
  await freshPool.query(`create database ${DATABASE}`);
  await release.library.migrate({ connectionString: `${server}/${DATABASE}` });
  const pool = new pg.Pool({ connectionString: `${server}/${DATABASE}`, max: 28 });
  pool.on('error', () => undefined); // the stopping server closes idle connections

  const eventKey = signingKey();
  const receiver = await Receiver.start({ pool, keys: [eventKey], library: release.library });
  await configureQueues(pool);
  await pool.query(WATCH_SLOW_SENDS);
  const authSecret = randomBytes(32).toString('base64url');
  const env = {
    LEASEHOLD_AUTH_SECRET: authSecret,
    WEBHOOK_SECRETS: signingKey(),
    WEBHOOK_HOSTS: '127.0.0.1:*',
    EVENTS_URL: receiver.url('/events'),
    EVENTS_SECRETS: eventKey,
    TUNING: JSON.stringify({ timedWakes: false, jobsPerInvocation: 10 }),
  };
  const fleets: Fleet[] = [];
  return {
    release,
    next,
    patch,
    pool,
    freshPool,
    migratorUrl: `${server}/${DATABASE}?application_name=migrator`,
    errors,
    receiver,
    token: await localToken(authSecret, {
      subject: 'upgrade',
      scopes: ['enqueue', 'work', 'operate', 'read'],
      days: 1,
    }),
    startFleet: async (build) => {
      const fleet = await Fleet.start({
        build,
        workers: WORKERS,
        upstream: { host, port },
        env,
        databaseUrl: (at) => `postgres://${user}:${password}@127.0.0.1:${at}/${DATABASE}`,
      });
      fleets.push(fleet);
      return fleet;
    },
    close: async () => {
      for (const fleet of fleets) await fleet.stop();
      await receiver.close();
      await pool.end();
      await freshPool.end();
      await postgres.stop();
      release.remove();
      next.remove();
      patch.remove();
      rmSync(postgres.cluster, { recursive: true, force: true });
      rmSync(folder, { recursive: true, force: true });
    },
  };
}

async function configureQueues(pool: pg.Pool): Promise<void> {
  const settings = { lease_seconds: 30, backoff_initial_ms: 100, backoff_max_ms: 1000 };
  const delivery = {
    [HANDLER_QUEUE]: {},
    [PULL_QUEUE]: { delivery: 'pull' },
    [HARD_QUEUE]: { delivery: 'pull', on_exhausted: 'escalate', escalate_after: 3 },
    [SQL_QUEUE]: { delivery: 'pull' },
  } as const;
  for (const [queue, ownSettings] of Object.entries(delivery)) {
    await callValue(createPgSql(pool, NODE_PORTS), 'configure_queue', {
      queue,
      settings: { ...settings, ...ownSettings },
      actor: 'upgrade',
    });
  }
}
