import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import { claimEvents } from '../../../../shared/outbox/relay.ts';
import type { PublishResult } from '../../../../shared/outbox/relay.ts';
import type { Actor, Steps } from './actor.ts';
import { short } from './producer.ts';
import { QUEUE_NAMES, type QueueName } from './world.ts';

/** The tick: sends pokes for queues with due jobs, and settles expired leases. */
export async function* tick(actor: Actor): Steps {
  const { random, world } = actor;
  for (;;) {
    yield* actor.pause(random.between(6, 20));
    const due = yield* actor.ask('look for due queues', async (sql) => {
      const rows = await sql.query<{ queue: string; expired: number }>(
        'select queue, expired::int from leasehold.due_queues(10, 10, null)',
        [],
      );
      return rows.map(({ queue, expired }) => ({ queue: queue as QueueName, expired }));
    });
    for (const { queue, expired } of due) {
      world.hint(queue, random);
      if (expired === 0 || random.chance(0.5)) continue;
      const limit = random.between(1, 10);
      yield* actor.ask(`reap ${queue}`, (sql) =>
        callValue(sql, 'reap', { queue, limit, actor: actor.name }),
      );
    }
  }
}

/**
 * Reaps every queue in turn, and is slow to commit. Claims settle most expired leases before the tick sees them, so the tick
 * alone hardly ever meets a lease that somebody else is ending.
 */
export async function* reapEagerly(actor: Actor): Steps {
  for (;;)
    for (const queue of QUEUE_NAMES)
      yield* actor.ask(
        `reap ${queue}`,
        (sql) => callValue(sql, 'reap', { queue, limit: 10, actor: actor.name }),
        { held: actor.random.below(4) },
      );
}

/** All relays have the same owner name, and take over shards from each other. */
const RELAY = 'relay';
const LEASE_SECONDS = 1;
const MAX_ATTEMPTS = 50;

/**
 * Publishes the events of a shard one by one. Some receivers refuse an event, and a relay may stop or be slow at any
 * point.
 */
export async function* relay(actor: Actor): Steps {
  const { random } = actor;
  for (;;) {
    yield* actor.pause(random.between(2, 12));
    const claimId = actor.uuid();
    let more = true;
    while (more) {
      const input = {
        owner: RELAY,
        claim_id: claimId,
        lease_seconds: LEASE_SECONDS,
        limit: random.pick([1, 1, 6]),
      };
      const batch = yield* actor.ask('claim events', async (sql) => {
        const found = await claimEvents(sql, input);
        return found && { lease: found.lease, events: found.events.map(toEventToPublish) };
      });
      if (batch === undefined) break;
      const results = yield* publish(actor, batch.events);
      if (random.chance(0.08)) break; // published, but never marked as published
      if (random.chance(0.35)) yield* actor.pause(random.between(15, 50));
      const { lease } = batch;
      const keep = random.chance(0.4);
      const settings = { lease_seconds: LEASE_SECONDS, max_attempts: MAX_ATTEMPTS, more: keep };
      if (Number(lease.fencing_token) > 2 && random.chance(0.3)) {
        const old = { ...lease, fencing_token: '1', results, ...settings };
        yield* actor.ask(`acknowledge shard ${lease.shard} under an old token`, (sql) =>
          callRow(sql, 'acknowledge_events', old),
        );
      }
      const { outcome } = yield* actor.ask(
        `acknowledge shard ${lease.shard} (${lease.fencing_token})`,
        (sql) => callRow(sql, 'acknowledge_events', { ...lease, results, ...settings }),
      );
      if (outcome === 'lease_lost') actor.world.tally.leasesLost += 1;
      more = keep && outcome === 'acknowledged';
    }
  }
}

interface EventToPublish {
  readonly id: string;
  readonly aggregate: string;
  readonly version: number;
  readonly attempt: number;
}

async function* publish(actor: Actor, events: readonly EventToPublish[]): Steps<PublishResult[]> {
  const { random, world } = actor;
  const results: PublishResult[] = [];
  const refused = new Set<string>();
  for (const { id, aggregate, version, attempt } of events) {
    yield;
    // After a refused event, the later events of its aggregate have to wait.
    if (refused.has(aggregate)) continue;
    if (random.chance(0.12)) {
      refused.add(aggregate);
      const error = { code: 'refused', message: 'M.' };
      results.push({ id, outcome: 'failed', attempt, error });
      continue;
    }
    world.broker.push({ id, aggregate, version });
    actor.note(`publishes ${short(id)}, version ${version} of ${aggregate}`);
    results.push({ id, outcome: 'published' });
  }
  return results;
}

function toEventToPublish(event: {
  readonly id: string;
  readonly aggregateId: string;
  readonly version: number;
  readonly attempt: number;
}): EventToPublish {
  const { id, aggregateId, version, attempt } = event;
  return { id, aggregate: aggregateId, version, attempt };
}
