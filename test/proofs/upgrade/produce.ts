import { setTimeout as pause } from 'node:timers/promises';
import pg from 'pg';
import { uuidv7 } from 'uuidv7';

import type { ApiClient } from '../../../shared/client/connection.ts';
import { pgTransaction } from '../../support/pg-transaction.ts';
import { CONTENTION } from './ledger.ts';
import type { Ledger } from './ledger.ts';
import type { Library } from './previous-release.ts';

export const HANDLER_QUEUE = 'http';
export const PULL_QUEUE = 'pulled';
/** No worker can do the jobs of this queue. */
export const HARD_QUEUE = 'hard';
/** Only plain SQL takes the jobs of this queue. */
export const SQL_QUEUE = 'by-sql';
const QUEUES = [HANDLER_QUEUE, HANDLER_QUEUE, HANDLER_QUEUE, HANDLER_QUEUE, PULL_QUEUE, PULL_QUEUE];
const PRIORITIES = ['urgent', 'high', 'normal', 'low'] as const;
const BATCH = 10;
const AGGREGATES = 40;
const ORDERING_KEYS = 12;
/** Maximum number of live jobs. Producers then wait for the workers. */
const MOST_LIVE = 400;
const LOOK_EVERY_MS = 250;
const MOST_FAILURES = 10;

export interface Producers {
  readonly ledger: Ledger;
  readonly signal: AbortSignal;
  readonly pool: pg.Pool;
  readonly effectsUrl: string;
}

/** Limits the producers by the number of live jobs, which is read regularly. */
export class Pace {
  live = 0;

  async look(pool: pg.Pool, signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      const { rows } = await pool.query<{ live: number }>(
        'select count(*)::int as live from leasehold.job_state where lane <> 8',
      );
      this.live = rows[0]?.live ?? 0;
      await pause(LOOK_EVERY_MS, undefined, { signal }).catch(() => undefined);
    }
  }

  async wait(signal: AbortSignal): Promise<void> {
    while (this.live > MOST_LIVE && !signal.aborted) await pause(LOOK_EVERY_MS / 5);
  }
}

/** Adds jobs in batches over HTTP, with the client of one release. Retries each batch until it is confirmed. */
export async function produceOverHttp(
  { ledger, signal, effectsUrl }: Producers,
  pace: Pace,
  add: (jobs: Parameters<ApiClient['enqueueJobs']>[0]['jobs']) => Promise<unknown>,
): Promise<void> {
  for (let turn = 0; !signal.aborted; turn += 1) {
    await pace.wait(signal);
    const queue = turn % 12 === 0 ? HARD_QUEUE : (QUEUES[turn % QUEUES.length] ?? HANDLER_QUEUE);
    const jobs = Array.from({ length: queue === HARD_QUEUE ? 1 : BATCH }, (_, index) => ({
      id: uuidv7(),
      queue,
      ...contentFor(queue, effectsUrl),
      priority: PRIORITIES[index % PRIORITIES.length] ?? 'normal',
      ...(queue !== HARD_QUEUE && index === 0
        ? { ordering_key: `key-${turn % ORDERING_KEYS}` }
        : {}),
    }));
    const kept = await untilKept(ledger, 'enqueue over HTTP', async () => {
      await add(jobs);
    });
    if (!kept) continue;
    ledger.accept(
      queue,
      jobs.map(({ id }) => id),
    );
    await pause(40);
  }
}

/**
 * Writes its own row, an event and a job in one transaction, with the library of one release. Repeats all of it until
 * it has committed.
 */
export async function produceInTransaction(
  { ledger, signal, pool, effectsUrl }: Producers,
  pace: Pace,
  { appendIn, enqueueIn }: Library,
): Promise<void> {
  for (let turn = 0; !signal.aborted; turn += 1) {
    await pace.wait(signal);
    const order = uuidv7();
    const event = {
      id: uuidv7(),
      aggregateType: 'order',
      aggregateId: `order-${turn % AGGREGATES}`,
      type: 'order.placed',
      payload: { order },
    };
    const job = { id: uuidv7(), queue: HANDLER_QUEUE, ...contentFor(HANDLER_QUEUE, effectsUrl) };
    const kept = await untilKept(ledger, 'a transaction of a producer', () =>
      inTransaction(pool, async (client) => {
        await client.query('insert into orders (id) values ($1) on conflict do nothing', [order]);
        await appendIn(pgTransaction(client), event, { actor: 'shop' });
        await enqueueIn(pgTransaction(client), [job], { actor: 'shop' });
      }),
    );
    if (!kept) continue;
    ledger.accept(HANDLER_QUEUE, [job.id]);
    ledger.appended += 1;
    await pause(40);
  }
}

/** Adds jobs with one prepared statement, on a connection that stays open during the upgrade. */
export async function producePrepared(
  { ledger, signal, pool }: Producers,
  pace: Pace,
): Promise<void> {
  const client = await pool.connect();
  try {
    while (!signal.aborted) {
      await pace.wait(signal);
      const id = uuidv7();
      const kept = await untilKept(ledger, 'enqueue in SQL', async () => {
        await client.query({
          name: 'add',
          text: `select job_id, outcome from leasehold.enqueue(p_id => $1::uuid, p_queue => $2::text, p_type => 'note', p_payload => '{}')`,
          values: [id, SQL_QUEUE],
        });
      });
      if (!kept) continue;
      ledger.accept(SQL_QUEUE, [id]);
      await pause(60);
    }
  } finally {
    client.release();
  }
}

/**
 * Retries until the call succeeds, because a job with an unknown outcome would prove nothing. Errors other than
 * contention are faults. After ten of them, it gives up.
 */
export async function untilKept(
  ledger: Ledger,
  kind: string,
  send: () => Promise<void>,
): Promise<boolean> {
  for (let failures = 0; failures < MOST_FAILURES;) {
    try {
      await ledger.timed(kind, send);
      return true;
    } catch (error) {
      const code = codeOf(error);
      if (CONTENTION.includes(code)) ledger.retry(`${kind} ${code}`);
      else {
        ledger.fault(`${ledger.phase}: ${kind} failed with ${code}: ${messageOf(error)}`);
        failures += 1;
      }
      await pause(50);
    }
  }
  return false;
}

async function inTransaction(
  pool: pg.Pool,
  work: (client: pg.PoolClient) => Promise<void>,
): Promise<void> {
  const client = await pool.connect();
  try {
    await client.query('begin');
    await work(client);
    await client.query('commit');
    client.release();
  } catch (error) {
    client.release(true);
    throw error;
  }
}

function contentFor(
  queue: string,
  effectsUrl: string,
): { readonly type: string; readonly payload: { readonly url?: string } } {
  return queue === HANDLER_QUEUE
    ? { type: 'http.request', payload: { url: effectsUrl } }
    : { type: 'effect.make', payload: {} };
}

export function codeOf(error: unknown): string {
  if (typeof error === 'object' && error !== null && 'code' in error) {
    return String(error.code);
  }
  return 'no code';
}

export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : 'unknown';
}
