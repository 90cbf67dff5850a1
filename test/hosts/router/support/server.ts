import { chmodSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import pg from 'pg';
import { vi } from 'vitest';

import { createPgSql } from '../../../../functions/platforms/node/pg.ts';
import { startPostgres } from '../../../../infra/dev/postgres.ts';
import { findChildren } from '../../../support/processes.ts';
import type { TestDatabase } from '../../../support/database.ts';
import { NODE_PORTS } from '../../../support/node-ports.ts';

/** A Postgres server with a password. It keeps its files and its port until `drop`. */
export interface Server extends TestDatabase {
  /** The output of the server so far. */
  readonly log: readonly string[];
  /** Starts the server if it is down, and continues it if it is frozen. */
  start(): Promise<void>;
  /** Shuts the server down cleanly. */
  stop(): Promise<void>;
  /** Ends all its processes with SIGKILL. */
  kill(): Promise<void>;
  /** Suspends all its processes. Connections stay open, but get no answer. */
  freeze(): void;
  restart(): Promise<void>;
}

/** A commit reaches the operating system before its answer, so it survives SIGKILL without a flush to disk. */
const SETTINGS = {
  fsync: 'off',
  shared_buffers: '32MB',
  max_connections: '200',
  track_commit_timestamp: 'on',
};

/** Starts an empty server. `binaries` is the folder above `bin/`; the default is Postgres 18. */
export async function startServer(name: string, binaries?: string): Promise<Server> {
  // If this process is killed, the next run finds the server by this name and removes it.
  const dataDir = mkdtempSync(join(tmpdir(), `leasehold-test-${process.pid}-${name}-`));
  chmodSync(dataDir, 0o755);
  const log: string[] = [];
  const options = {
    dataDir,
    settings: SETTINGS,
    log: (line: string) => void log.push(line),
    ...(binaries === undefined ? {} : { binaries }),
  };
  let postgres = await startPostgres(options);
  let running = true;
  const { user, password, host, port } = postgres;
  const url = `postgres://${user}:${password}@${host}:${port}/postgres`;
  const pool = new pg.Pool({ connectionString: url, max: 10 });
  pool.on('error', () => undefined);

  const signalAll = (signal: NodeJS.Signals): void => {
    if (!running) return;
    // Suspend the parent first, so that it starts no process that the list would miss.
    send(postgres.pid, 'SIGSTOP');
    for (const pid of [...findChildren(postgres.pid), postgres.pid]) send(pid, signal);
  };
  const server: Server = {
    name,
    pgUrl: url,
    sqlUrl: url,
    pool,
    sql: createPgSql(pool, NODE_PORTS),
    log,
    start: async () => {
      if (running) return signalAll('SIGCONT');
      // Killed backends may hold the shared memory for another moment.
      postgres = await vi.waitFor(() => startPostgres({ ...options, port }), { timeout: 30_000 });
      running = true;
    },
    stop: async () => {
      signalAll('SIGCONT');
      running = false;
      await postgres.stop();
    },
    kill: async () => {
      signalAll('SIGKILL');
      running = false;
      await postgres.ended;
    },
    freeze: () => signalAll('SIGSTOP'),
    restart: async () => {
      await server.stop();
      await server.start();
    },
    drop: async () => {
      await server.stop();
      await pool.end();
      for (const folder of [dataDir, postgres.cluster]) {
        rmSync(folder, { recursive: true, force: true });
      }
    },
  };
  return server;
}

function send(pid: number, signal: NodeJS.Signals): void {
  try {
    process.kill(pid, signal);
  } catch {
    // The process has already ended.
  }
}
