/** Many relays in their own processes, which are killed while they publish. */
import { afterAll, beforeEach, expect, test } from 'vitest';

import { RELAY_BATCH_EVENTS } from '../../../../shared/lib/limits.ts';
import { useRealDate } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { SIGNING_KEY, startReceiver } from '../../../support/receiver.ts';
import { relayRace } from '../support/relay-race.ts';

useRealDate();
// The lease of a killed relay must end while the others go on.
const db = await useDatabase({ clock: 'running' });
const receiver = await startReceiver([SIGNING_KEY]);
beforeEach(() => void receiver.received.splice(0));
afterAll(() => receiver.close());

async function race(maxRequests?: number) {
  await receiver.answer({ status: 200 });
  return await relayRace({
    pool: db.pool,
    connectionString: db.http.connectionString,
    receiver,
    key: SIGNING_KEY,
    relays: 4,
    aggregates: 60,
    eventsPerAggregate: 25,
    killEvery: 300,
    kills: 4,
    invocationMs: 4000,
    maxRequests,
  });
}

const WHOLE = { events: 1500, kills: 4, disordered: [], unsigned: 0 };

test('S4.4 four relays that are killed again and again publish every event, in order per aggregate', async () => {
  expect(await race()).toMatchObject(WHOLE);
}, 180_000);

test('S4.3 a relay that is killed while it holds one shard repeats at most one batch', async () => {
  const report = await race(1_000_000);
  expect(report).toMatchObject(WHOLE);
  expect(report.duplicates).toBeLessThanOrEqual(4 * RELAY_BATCH_EVENTS);
}, 180_000);
