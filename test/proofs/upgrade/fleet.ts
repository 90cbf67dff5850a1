import { setTimeout as pause } from 'node:timers/promises';

import { freePort } from '../../../infra/dev/processes.ts';
import { startSqlEndpoint } from '../../support/sql-endpoint.ts';
import type { SqlEndpoint } from '../../support/sql-endpoint.ts';
import type { WorkerBuild } from '../../support/build-worker.ts';
import { startWorker } from '../../support/start-worker.ts';
import type { LocalWorker } from '../../support/start-worker.ts';

const CRON_EVERY_MS = 1000;

/** Workers of one release. They share an SQL endpoint that counts their requests. */
export class Fleet {
  readonly #workers: readonly LocalWorker[];
  readonly #endpoint: SqlEndpoint;
  readonly #stopping = new AbortController();
  readonly #cron: Promise<void>;
  #turn = 0;
  /** Failed cron ticks. */
  failedTicks = 0;
  /** Number of log entries with level warning or error, by event. */
  readonly logged = new Map<string, number>();

  private constructor(workers: readonly LocalWorker[], endpoint: SqlEndpoint) {
    this.#workers = workers;
    this.#endpoint = endpoint;
    this.#cron = this.#tick();
  }

  static async start(options: {
    readonly build: WorkerBuild;
    readonly workers: number;
    readonly upstream: { readonly host: string; readonly port: number };
    /** Without `DATABASE_URL`. */
    readonly env: Readonly<Record<string, string>>;
    readonly databaseUrl: (port: number) => string;
  }): Promise<Fleet> {
    const endpoint = await startSqlEndpoint({ upstream: options.upstream, poolSize: 10 });
    const lines: string[] = [];
    const workers: LocalWorker[] = [];
    let keep = (line: string): void => void lines.push(line);
    for (let count = 0; count < options.workers; count += 1) {
      const port = await freePort();
      workers.push(
        await startWorker({
          build: options.build,
          port,
          env: {
            ...options.env,
            DATABASE_URL: options.databaseUrl(endpoint.port),
          },
          log: (line) => keep(line),
        }),
      );
    }
    const fleet = new Fleet(workers, endpoint);
    keep = (line) => fleet.#note(line);
    for (const line of lines) fleet.#note(line);
    return fleet;
  }

  /** Number of statements and batches that the Workers sent. */
  get statements(): number {
    return this.#endpoint.requests;
  }

  /** The URL of the next Worker, in turn. */
  url(): string {
    this.#turn = (this.#turn + 1) % this.#workers.length;
    return this.#workers[this.#turn]?.url ?? '';
  }

  async stop(): Promise<void> {
    this.#stopping.abort();
    await this.#cron;
    await Promise.all(this.#workers.map((worker) => worker.stop()));
    await this.#endpoint.close();
  }

  async #tick(): Promise<void> {
    const { signal } = this.#stopping;
    while (!signal.aborted) {
      for (const worker of this.#workers) {
        await worker.runCron().catch(() => {
          this.failedTicks += 1;
        });
        await pause(CRON_EVERY_MS, undefined, { signal }).catch(() => undefined);
        if (signal.aborted) return;
      }
    }
  }

  #note(line: string): void {
    let entry: { readonly level?: unknown; readonly event?: unknown; readonly code?: unknown };
    try {
      entry = JSON.parse(line) as typeof entry;
    } catch {
      return this.#count(line.slice(0, 120));
    }
    const { level, event, code } = entry;
    if (level === 'info') return;
    this.#count([event, code].filter((part) => typeof part === 'string').join(' '));
  }

  #count(what: string): void {
    this.logged.set(what, (this.logged.get(what) ?? 0) + 1);
  }
}
