import { setTimeout as pause } from 'node:timers/promises';
import type pg from 'pg';
import { uuidv7 } from 'uuidv7';

import { enqueueIn } from '../../support/enqueue-in.ts';
import { appendIn } from '../../engine/outbox/support/append-in.ts';
import type { SeededRandom } from '../../support/seeded-random.ts';
import { pgTransaction } from '../../support/pg-transaction.ts';
import type { JobLedger } from './job-ledger.ts';
import { HANDLER_QUEUE, PULL_QUEUE } from './plan.ts';

/** Maximum number of accepted jobs that have not ended. Producers then wait for the workers. */
const MOST_OPEN = 1500;
const LOOK_AGAIN_MS = 50;
const TIMEOUT_MS = 20_000;
const AGGREGATES = 200;
const ORDERING_KEYS = 60;

export interface Producers {
  readonly ledger: JobLedger;
  readonly random: SeededRandom;
  readonly signal: AbortSignal;
  /** Number of jobs that all producers together may have added by now. */
  readonly due: () => number;
  /** URL that the jobs of the handler call. */
  readonly effectsUrl: string;
}

/** Creates a job. Its id stays the same in every retry. */
function newJob(
  random: SeededRandom,
  effectsUrl: string,
): Record<string, unknown> & { id: string } {
  const queue = random.weighted({ [HANDLER_QUEUE]: 88, [PULL_QUEUE]: 12 });
  return {
    id: uuidv7(),
    queue,
    type: queue === HANDLER_QUEUE ? 'http.request' : 'effect.make',
    payload:
      queue === HANDLER_QUEUE ? { url: effectsUrl, body: { from: 'chaos' } } : { from: 'chaos' },
    priority: random.pick(['urgent', 'high', 'normal', 'normal', 'low']),
    ...(random.chance(0.05) ? { delay_seconds: random.between(1, 5) } : {}),
    ...(random.chance(0.05) ? { ordering_key: `key-${random.below(ORDERING_KEYS)}` } : {}),
  };
}

function isAhead({ ledger, due }: Producers): boolean {
  return ledger.open > MOST_OPEN || ledger.accepted >= due();
}

/** Produces jobs over HTTP. It sends a batch until the service confirms it, and only then counts it. */
export async function produceOverHttp(
  producers: Producers,
  service: { readonly url: () => string; readonly token: string },
): Promise<void> {
  const { ledger, random, signal, effectsUrl } = producers;
  while (!signal.aborted) {
    if (isAhead(producers)) {
      await pause(LOOK_AGAIN_MS);
      continue;
    }
    const jobs = Array.from({ length: random.between(10, 40) }, () => newJob(random, effectsUrl));
    const body = JSON.stringify({ jobs });
    // Finish the batch even after the signal. A batch with an unknown outcome would prove nothing.
    for (let kept = false; !kept;) {
      kept = await isKept(service, body, ledger);
      if (!kept) await pause(random.between(20, 200));
    }
    ledger.accept(jobs.map(({ id }) => id));
  }
}

/** Whether the service confirmed the batch. After a broken connection, the outcome is unknown. */
async function isKept(
  service: { readonly url: () => string; readonly token: string },
  body: string,
  ledger: JobLedger,
): Promise<boolean> {
  try {
    const response = await fetch(`${service.url()}/v1/jobs/batch`, {
      method: 'POST',
      headers: { authorization: `Bearer ${service.token}`, 'content-type': 'application/json' },
      body,
      signal: AbortSignal.timeout(TIMEOUT_MS),
    });
    await response.arrayBuffer();
    if (response.status >= 400 && response.status < 500 && response.status !== 429) {
      ledger.fault(`a producer was refused with ${response.status}`);
    }
    return response.ok;
  } catch {
    return false;
  }
}

/**
 * Produces jobs in SQL, through PgBouncer: its own row, an event and a job in one transaction. If the answer to the
 * commit gets lost, it repeats everything with the same ids.
 */
export async function produceInSql(producers: Producers, pool: pg.Pool): Promise<void> {
  const { ledger, random, signal, effectsUrl } = producers;
  while (!signal.aborted) {
    if (isAhead(producers)) {
      await pause(LOOK_AGAIN_MS);
      continue;
    }
    const order = uuidv7();
    const event = {
      id: uuidv7(),
      aggregateType: 'order',
      aggregateId: `order-${random.below(AGGREGATES)}`,
      type: 'order.placed',
      payload: { order },
    };
    const job = {
      id: uuidv7(),
      queue: HANDLER_QUEUE,
      type: 'http.request',
      payload: { url: effectsUrl, body: { order } },
    };
    for (let kept = false; !kept;) {
      kept = await transact(pool, async (client) => {
        await client.query('insert into orders (id) values ($1) on conflict do nothing', [order]);
        await appendIn(pgTransaction(client), event, { actor: 'shop' });
        await enqueueIn(pgTransaction(client), [job], { actor: 'shop' });
      });
      if (!kept) await pause(random.between(20, 200));
    }
    ledger.accept([job.id]);
    ledger.appended += 1;
    await pause(random.between(20, 120));
  }
}

/** Whether the transaction is known to have committed. */
async function transact(
  pool: pg.Pool,
  work: (client: pg.PoolClient) => Promise<void>,
): Promise<boolean> {
  let client: pg.PoolClient | undefined;
  try {
    client = await pool.connect();
    await client.query('begin');
    await work(client);
    await client.query('commit');
    client.release();
    return true;
  } catch {
    client?.release(true);
    return false;
  }
}
