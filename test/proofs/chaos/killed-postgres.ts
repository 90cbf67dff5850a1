import { setTimeout as pause } from 'node:timers/promises';

import { startPostgres } from '../../../infra/dev/postgres.ts';
import type { Postgres } from '../../../infra/dev/postgres.ts';
import { findChildren, isAlive } from '../../support/processes.ts';

const POLL_MS = 10;
const MOST_STARTS = 100;

/** A Postgres server that can be killed and restarted on the same files and port. */
export class KilledPostgres {
  #server: Postgres;
  readonly #dataDir: string;
  #kills = 0;

  private constructor(server: Postgres, dataDir: string) {
    this.#server = server;
    this.#dataDir = dataDir;
  }

  static async start(dataDir: string): Promise<KilledPostgres> {
    return new KilledPostgres(await startPostgres({ dataDir, settings: SETTINGS }), dataDir);
  }

  get server(): Postgres {
    return this.#server;
  }

  /** Kills of the whole server. */
  get kills(): number {
    return this.#kills;
  }

  /** Process ids of the server and all its backends. */
  get pids(): readonly number[] {
    return [this.#server.pid, ...findChildren(this.#server.pid)];
  }

  /** Kills the server and all its processes with SIGKILL, so unwritten data is lost. Resolves when the server is back. */
  async kill(): Promise<void> {
    const { port, pid, ended } = this.#server;
    const children = findChildren(pid);
    for (const one of [pid, ...children]) killNow(one);
    await ended;
    while (children.some((child) => isAlive(child))) await pause(POLL_MS);
    this.#kills += 1;
    this.#server = await this.#restart(port);
  }

  /**
   * Retries the start. A backend that started during the kill keeps the shared memory until it notices that the
   * server is gone.
   */
  async #restart(port: number): Promise<Postgres> {
    for (let tries = 1; ; tries += 1) {
      try {
        return await startPostgres({ dataDir: this.#dataDir, port, settings: SETTINGS });
      } catch (error) {
        if (tries >= MOST_STARTS) throw error;
        await pause(POLL_MS * 10);
      }
    }
  }

  /** Kills one backend with SIGKILL. Postgres then closes all connections and recovers by itself. */
  killBackend(choose: (count: number) => number): void {
    const backends = findChildren(this.#server.pid, 'leasehold');
    const chosen = backends[choose(backends.length)];
    if (chosen !== undefined) killNow(chosen);
  }

  async stop(): Promise<void> {
    await this.#server.stop();
  }
}

/** Durable as in production. Frequent checkpoints keep recovery short. */
const SETTINGS = {
  max_connections: '80',
  max_wal_size: '512MB',
  autovacuum_naptime: '10s',
  track_commit_timestamp: 'on',
};

function killNow(pid: number): void {
  try {
    process.kill(pid, 'SIGKILL');
  } catch {
    // the process has already ended
  }
}
