import type { IncomingMessage, ServerResponse } from 'node:http';
import type pg from 'pg';

import { startLoopbackServer } from '../../support/loopback-server.ts';
import type { LoopbackServer } from '../../support/loopback-server.ts';
import { pgTransaction } from '../../support/pg-transaction.ts';
import type { Library } from './previous-release.ts';

/** Name of the consumer in the inbox. */
const CONSUMER = 'upgraded';
const HELD_OF = 10;

/**
 * Receives effects, counted by idempotency key, and events. The consumer of the events uses the library of one
 * release.
 */
export class Receiver {
  readonly effects = new Map<string, number>();
  keyless = 0;
  /** Jobs that started before the upgrade and ended after it. */
  held = 0;
  #calls = 0;
  #holding: Promise<void> | undefined;
  #letGo: () => void = () => undefined;
  readonly refused = new Set<string>();
  readonly #server: LoopbackServer;
  readonly #pool: pg.Pool;
  readonly #keys: readonly string[];
  readonly #library: Library;

  private constructor(options: ReceiverOptions, server: LoopbackServer) {
    this.#pool = options.pool;
    this.#keys = options.keys;
    this.#library = options.library;
    this.#server = server;
    server.serve((request, response) => {
      void this.#serve(request, response).catch(() => response.destroy());
    });
  }

  static async start(options: ReceiverOptions): Promise<Receiver> {
    await options.pool.query(`
      create table applied (place bigint generated always as identity, event_id uuid, aggregate text, version bigint);
      create table orders (id uuid primary key)`);
    return new Receiver(options, await startLoopbackServer());
  }

  get port(): number {
    return this.#server.port;
  }

  url(path: string): string {
    return this.#server.url(path);
  }

  /** From now on, every tenth call gets no answer until `letGo`. So its job is running during the migration. */
  hold(): void {
    this.#holding = new Promise<void>((resolve) => {
      this.#letGo = resolve;
    });
  }

  letGo(): void {
    this.#holding = undefined;
    this.#letGo();
  }

  record(key: string): void {
    this.effects.set(key, (this.effects.get(key) ?? 0) + 1);
  }

  async close(): Promise<void> {
    await this.#server.close();
  }

  async #serve(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const chunks: Buffer[] = [];
    for await (const chunk of request) chunks.push(chunk as Buffer);
    if (request.url === '/events') {
      return await this.#apply(request, response, Buffer.concat(chunks).toString());
    }
    const key = request.headers['idempotency-key'];
    if (typeof key === 'string') this.record(key);
    else this.keyless += 1;
    this.#calls += 1;
    if (this.#holding !== undefined && this.#calls % HELD_OF === 0) {
      this.held += 1;
      await this.#holding;
    }
    response.end('done');
  }

  /** Records the event and writes its effect in one transaction, and then acknowledges it. */
  async #apply(request: IncomingMessage, response: ServerResponse, body: string): Promise<void> {
    const { receiveSignedEvent, processOnceIn } = this.#library;
    const header = (name: string): string | undefined => {
      const value = request.headers[name];
      return typeof value === 'string' ? value : undefined;
    };
    const read = await receiveSignedEvent({ header, body, keys: this.#keys, nowMs: Date.now() });
    if (read.outcome === 'rejected') {
      this.refused.add(read.reason);
      return void response.writeHead(read.status).end(read.reason);
    }
    const { event } = read;
    const client = await this.#pool.connect();
    try {
      await client.query('begin');
      const end = await processOnceIn(
        pgTransaction(client),
        { consumer: CONSUMER, sender: 'shop', event, policy: 'strict' },
        () =>
          client.query(
            'insert into applied (event_id, aggregate, version) values ($1::uuid, $2::text, $3::bigint)',
            [event.id, event.aggregateId, event.version],
          ),
      );
      await client.query('commit');
      client.release();
      response.writeHead(end.outcome === 'gap' ? 503 : 200).end(end.outcome);
    } catch {
      client.release(true);
      response.writeHead(503).end(); // the event is sent again, and the inbox knows whether this commit succeeded
    }
  }
}

interface ReceiverOptions {
  readonly pool: pg.Pool;
  /** Keys that sign events. */
  readonly keys: readonly string[];
  readonly library: Library;
}
