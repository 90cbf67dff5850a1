/**
 * Relays run in their own processes with the production driver, and the receiver runs in another. Some relays are
 * killed.
 */
import { afterAll, beforeEach, describe, expect, test } from 'vitest';

import { RELAY_BATCH_EVENTS } from '../../../../shared/lib/limits.ts';
import { useRealDate } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { SIGNING_KEY, startReceiver } from '../../../support/receiver.ts';
import { publishedIds } from '../support/outbox.ts';
import { relayRace } from '../support/relay-race.ts';

useRealDate();
// The lease of a killed relay must end while the others go on.
const db = await useDatabase({ clock: 'running' });
const receiver = await startReceiver([SIGNING_KEY]);
beforeEach(() => void receiver.received.splice(0));
afterAll(() => receiver.close());

describe('relays that run at the same time', () => {
  test('R16 slow receiver, two relays of one shard at a time, one killed after sending: few duplicates, all with the same event id', async () => {
    await receiver.answer({ status: 200, delayMs: 10 });
    const report = await relayRace({
      pool: db.pool,
      connectionString: db.http.connectionString,
      receiver,
      key: SIGNING_KEY,
      relays: 2,
      aggregates: 20,
      eventsPerAggregate: 30,
      killEvery: 150,
      kills: 1,
      invocationMs: 5000,
      // A crash repeats one batch for each shard that the pass holds. With a budget, it holds one.
      maxRequests: 1_000_000,
    });
    expect(report).toMatchObject({ events: 600, kills: 1, disordered: [], unsigned: 0 });
    expect(report.duplicates).toBeLessThanOrEqual(RELAY_BATCH_EVENTS);
    expect(await publishedIds(db.pool)).toHaveLength(600);
  }, 180_000);
});
