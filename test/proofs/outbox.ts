import { setTimeout as pause } from 'node:timers/promises';

import { MAX_RELAY_SHARDS, RELAY_BATCH_EVENTS } from '../../shared/lib/limits.ts';
import { appendMany, clearOutbox, pendingCount, relay } from '../engine/outbox/support/outbox.ts';
import { batchCost, fillPublished } from '../engine/outbox/support/relay-cost.ts';
import { relayRace } from '../engine/outbox/support/relay-race.ts';
import { scriptedPublisher } from '../engine/outbox/support/scripted-publisher.ts';
import { SIGNING_KEY, startReceiver } from '../support/receiver.ts';
import { createHttpSql } from '../support/http-sql.ts';
import type { Experiment, Lab } from './experiment.ts';

/** Numbers of published events beside which a batch is measured. */
const FEW = 1000;
const MANY = 5_000_000;
const MANY_SHORT = 200_000;
const BATCH = { events: 100, aggregates: 20 };
/** With more rows, a look-up by key reads up to this many more levels of its index. */
const LEVELS = 2;

/** Events per second that one relay publishes from a backlog, with a receiver that answers at once. */
async function recoveryRate({ pool, sql, short }: Lab): Promise<number> {
  const aggregates = short ? 10 : 40;
  for (let i = 0; i < aggregates; i += 1) await appendMany(pool, `backlog ${i}`, 250);
  const publisher = scriptedPublisher();
  const startedAt = Date.now();
  while ((await relay(sql, publisher)).batches > 0);
  return (publisher.published.length * 1000) / (Date.now() - startedAt);
}

async function cost(lab: Lab): Promise<string[]> {
  const { pool, short, print, progress } = lab;
  const many = short ? MANY_SHORT : MANY;
  const client = await pool.connect();
  try {
    await fillPublished(pool, FEW);
    const before = await batchCost(client, BATCH);
    const rateBefore = await recoveryRate(lab);
    for (let filled = FEW; filled < many;) {
      const step = Math.min(500_000, many - filled);
      progress(`${filled} published events`);
      await fillPublished(pool, step);
      filled += step;
    }
    await pool.query('vacuum analyze leasehold.outbox_events, leasehold.outbox_published');
    const after = await batchCost(client, BATCH);
    const rateAfter = await recoveryRate(lab);
    for (const [published, one, rate] of [
      [FEW, before, rateBefore],
      [many, after, rateAfter],
    ] as const) {
      print(
        `  ${published} published: a batch of ${one.events} touches ${one.claimPages} pages to claim, ${one.resolvePages} to settle; one relay publishes ${Math.round(rate)} events per second from a backlog`,
      );
    }
    const more = LEVELS * BATCH.events;
    return [
      ...before.faults,
      ...after.faults,
      ...(after.claimPages > before.claimPages + more
        ? ['a claim costs more with more published events']
        : []),
      ...(after.resolvePages > before.resolvePages + more
        ? ['marking events costs more with more published events']
        : []),
    ];
  } finally {
    client.release();
  }
}

/** a transaction stays open while 10,000 later events commit and are published. */
async function lateCommit({ pool, sql, short, print, progress }: Lab): Promise<string[]> {
  const OPEN_MS = short ? 2000 : 60_000;
  const publisher = scriptedPublisher();
  const client = await pool.connect();
  const startedAt = Date.now();
  try {
    await client.query('begin');
    await client.query(
      `select leasehold.append_event(leasehold.new_job_id(), 'order', 'late', 'order.placed', '1')`,
    );
    for (let round = 0; round < 10; round += 1) {
      await appendMany(pool, `later ${round}`, 1000);
      while ((await relay(sql, publisher)).batches > 0);
      progress(`${publisher.published.length} published beside the open transaction`);
      await pause(Math.max(0, startedAt + (OPEN_MS / 10) * (round + 1) - Date.now()));
    }
    const meanwhile = publisher.published.length;
    await client.query('commit');
    await relay(sql, publisher);
    const late = publisher.sent('late').length;
    print(
      `  a transaction open for ${Math.round((Date.now() - startedAt) / 1000)} s: ${meanwhile} later events were published during that time, and ${late} of its own after the commit`,
    );
    return meanwhile === 10_000 && late === 1
      ? []
      : ['the event of a late commit was lost, or it delayed others'];
  } finally {
    client.release();
  }
}

/**
 * A slow receiver, and two relays that are killed after sending. A kill may repeat one batch of each shard that the relay holds.
 *
 * @param maxRequests the host's budget. With one, a relay holds a single shard
 */
async function slowReceiver(
  { pool, short, print, progress }: Lab,
  maxRequests?: number,
): Promise<string[]> {
  const shards = maxRequests === undefined ? MAX_RELAY_SHARDS : 1;
  const http = await createHttpSql({ sqlUrl: pool.options.connectionString ?? '' });
  const receiver = await startReceiver([SIGNING_KEY]);
  try {
    await receiver.answer({ status: 200, delayMs: 20 });
    const report = await relayRace({
      pool,
      connectionString: http.connectionString,
      receiver,
      key: SIGNING_KEY,
      relays: 2,
      aggregates: 300,
      eventsPerAggregate: short ? 10 : 100,
      killEvery: short ? 500 : 3000,
      kills: short ? 2 : 8,
      invocationMs: 15_000,
      maxRequests,
      progress,
    });
    print(
      `  ${report.events} events to a slow receiver, ${report.kills} relays killed (shards per relay: ${shards}): ${report.duplicates} repeats, ${report.disordered.length} aggregates out of order, ${Math.round(report.milliseconds / 1000)} s`,
    );
    return [
      ...(report.events === (short ? 3000 : 30_000) ? [] : ['events are missing']),
      ...(report.disordered.length === 0 ? [] : ['the events of an aggregate were out of order']),
      ...(report.unsigned === 0 ? [] : ['a request was not signed']),
      ...(report.duplicates <= report.kills * shards * RELAY_BATCH_EVENTS
        ? []
        : ['too many repeats']),
      ...((await pendingCount(pool)) === 0 ? [] : ['some events were not published']),
    ];
  } finally {
    await receiver.close();
    await http.close();
  }
}

export const outbox: Experiment = {
  name: 'outbox',
  summary:
    'A relay with 5 million published events, a late commit (I1), a slow receiver and killed relays (R16)',
  run: async (lab) => {
    const faults: string[] = [];
    const withBudget = (one: Lab) => slowReceiver(one, 1_000_000);
    for (const part of [lateCommit, withBudget, slowReceiver, cost]) {
      await clearOutbox(lab.pool);
      faults.push(...(await part(lab)));
    }
    return [...new Set(faults)];
  },
};
