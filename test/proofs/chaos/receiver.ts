import type { IncomingMessage, ServerResponse } from 'node:http';
import type pg from 'pg';

import { processOnceIn } from '../../../shared/inbox/inbox.ts';
import { receiveSignedEvent } from '../../../shared/inbox/receive.ts';
import type { SeededRandom } from '../../support/seeded-random.ts';
import { startLoopbackServer } from '../../support/loopback-server.ts';
import type { LoopbackServer } from '../../support/loopback-server.ts';
import { pgTransaction } from '../../support/pg-transaction.ts';
import { CONSUMER } from './plan.ts';

/** Share of the calls whose answer gets lost, and share that is refused with 503. */
const LOST_SHARE = 0.01;
const BUSY_SHARE = 0.01;

/** Receives effects outside the database: calls by idempotency key, and events that its consumer applied. */
export class EffectReceiver {
  /** Number of calls per idempotency key. More than one is a repeat. */
  readonly calls = new Map<string, number>();
  keyless = 0;
  lostAnswers = 0;
  /** Ids of the events that the consumer acknowledged: applied now or before. */
  readonly acknowledged = new Set<string>();
  eventsRepeated = 0;
  eventsRefused = 0;
  readonly #server: LoopbackServer;
  readonly #pool: pg.Pool;
  readonly #random: SeededRandom;
  readonly #keys: readonly string[];

  private constructor(options: ReceiverOptions, server: LoopbackServer) {
    this.#pool = options.pool;
    this.#random = options.random;
    this.#keys = options.keys;
    this.#server = server;
    server.serve((request, response) => {
      void this.#serve(request, response).catch(() => response.destroy());
    });
  }

  static async start(options: ReceiverOptions): Promise<EffectReceiver> {
    return new EffectReceiver(options, await startLoopbackServer());
  }

  get port(): number {
    return this.#server.port;
  }

  url(path: string): string {
    return this.#server.url(path);
  }

  /** Records an effect outside the database. */
  record(key: string): void {
    this.calls.set(key, (this.calls.get(key) ?? 0) + 1);
  }

  async close(): Promise<void> {
    await this.#server.close();
  }

  async #serve(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const body = await textOf(request);
    if (request.url === '/events') return await this.#apply(request, response, body);
    if (this.#random.chance(BUSY_SHARE)) return void response.writeHead(503).end();
    const key = request.headers['idempotency-key'];
    if (typeof key === 'string') this.record(key);
    else this.keyless += 1;
    if (this.#random.chance(LOST_SHARE)) {
      this.lostAnswers += 1;
      return void response.destroy();
    }
    response.end('done');
  }

  /** Records the event and writes its effect in one transaction, and then acknowledges it. */
  async #apply(request: IncomingMessage, response: ServerResponse, body: string): Promise<void> {
    const header = (name: string): string | undefined => {
      const value = request.headers[name];
      return typeof value === 'string' ? value : undefined;
    };
    const read = await receiveSignedEvent({ header, body, keys: this.#keys, nowMs: Date.now() });
    if (read.outcome === 'rejected') {
      this.eventsRefused += 1;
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
            'insert into applied (consumer, event_id, aggregate, version) values ($1, $2, $3, $4)',
            [CONSUMER, event.id, event.aggregateId, event.version],
          ),
      );
      await client.query('commit');
      client.release();
      if (end.outcome === 'gap') return void response.writeHead(503).end('gap');
      this.acknowledged.add(event.id);
      if (end.outcome !== 'applied') this.eventsRepeated += 1;
      response.end('done');
    } catch {
      client.release(true);
      response.writeHead(503).end(); // the event is sent again, and the inbox knows whether this commit succeeded
    }
  }
}

interface ReceiverOptions {
  /** A direct connection to the database of the consumer. */
  readonly pool: pg.Pool;
  readonly random: SeededRandom;
  /** Keys that sign events. */
  readonly keys: readonly string[];
}

async function textOf(request: IncomingMessage): Promise<string> {
  const chunks: Buffer[] = [];
  for await (const chunk of request) chunks.push(chunk as Buffer);
  return Buffer.concat(chunks).toString();
}
