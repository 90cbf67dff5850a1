/** A receiver fails for half an hour, and the relay tells that from a bad event. The database's clock stands in for the time. */
import { expect, test } from 'vitest';

import { toPublishOutcome } from '../../../shared/outbox/publish.ts';
import type { PublishOutcome } from '../../../shared/outbox/publish.ts';
import { advanceClock } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { append, appendRounds, pendingCount, relay } from './support/outbox.ts';
import { scriptedPublisher } from './support/scripted-publisher.ts';

const db = await useDatabase();

const respond = (status: number) =>
  toPublishOutcome({ status, headers: new Headers(), text: '' }, 0);
const TIMEOUT: PublishOutcome = {
  outcome: 'failed',
  error: { code: 'timeout', message: 'No response.' },
};
const listQuarantined = () =>
  db.select('select aggregate_id from leasehold.outbox_holds where quarantined_at is not null');

for (const [name, failure] of [
  ['500', respond(500)],
  ['401', respond(401)],
  ['404', respond(404)],
  ['429', respond(429)],
  ['nothing', TIMEOUT],
] as const) {
  test(
    `S4.7 after 30 minutes of ${name}, all events arrive in order, although one request in ten still fails`,
    name === '500' ? {} : { tags: 'slow' },
    async () => {
      const publisher = scriptedPublisher();
      const arrived = new Map<string, number[]>();
      let [isDown, requests] = [false, 0];
      publisher.script = ({ aggregateId, version }) => {
        if (isDown || (requests += 1) % 10 === 0) return failure;
        arrived.set(aggregateId, [...(arrived.get(aggregateId) ?? []), version]);
        return undefined;
      };
      const orders = Array.from({ length: 8 }, (_, n) => String(n));
      // Some events get through just before the outage, which must not make its failures count.
      await appendRounds(db.sql, orders, 2);
      await relay(db.sql, publisher);
      isDown = true;
      await appendRounds(db.sql, orders, 3);
      for (let minute = 0; minute < 30; minute += 1) {
        await relay(db.sql, publisher);
        await advanceClock(db.pool, '1 min');
      }
      expect(Math.max(...publisher.published.map(({ attempt }) => attempt))).toBeGreaterThan(10);

      isDown = false;
      for (let minute = 0; minute < 60 && (await pendingCount(db.pool)) > 0; minute += 1) {
        await relay(db.sql, publisher);
        await advanceClock(db.pool, '1 min');
      }
      expect(await listQuarantined()).toEqual([]);
      expect(orders.map((order) => arrived.get(order))).toEqual(orders.map(() => [1, 2, 3, 4, 5]));
    },
  );
}

test.each([
  ['one bad event among healthy ones is quarantined', 500, ['bad']],
  ['an event that meets a rate limit again and again is not quarantined', 429, []],
])('S4.7 %s', async (_, status, quarantined) => {
  const publisher = scriptedPublisher();
  publisher.script = ({ aggregateId }) => (aggregateId === 'bad' ? respond(status) : undefined);
  await append(db.sql, { aggregateId: 'bad' });
  for (let round = 0; round < 12; round += 1) {
    await append(db.sql, { aggregateId: 'healthy' });
    await relay(db.sql, publisher);
    await relay(db.sql, publisher);
    await advanceClock(db.pool, '5 min');
  }
  expect([await listQuarantined(), publisher.sent('healthy').length]).toEqual([quarantined, 12]);
});
