/** A restored sender gives old versions to new events. The inbox must tell them from repeats and late events. */
import { describe, expect, test } from 'vitest';

import { processInOrder, processOnce } from '../../../functions/package/inbox.ts';
import { webIds } from '../../../shared/lib/web-ports.ts';
import { advanceAllClocks } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';

const db = await useDatabase();

const FROM_SHOP = { consumer: 'stock', sender: 'shop' };
const CONFLICT = {
  code: 'version_conflict',
  message: expect.stringContaining('The sender was restored'),
};
const createEvent = (version) => ({
  id: webIds.uuidv7(),
  aggregateType: 'order',
  aggregateId: '42',
  version,
});
const ignore = () => undefined;
const inOrder = async (event) =>
  (await processInOrder(db.pool, { ...FROM_SHOP, event }, ignore)).outcome;
const once = async (event, policy?) =>
  (await processOnce(db.pool, { ...FROM_SHOP, event, policy }, ignore)).outcome;
const newerOnly = (event) => once(event, 'apply-newer-only');

describe.each([
  ['processInOrder', inOrder],
  ['apply-newer-only', newerOnly],
])('%s', (_name, receive) => {
  test('S4.4 rejects a new event with a used version, until the consumer applies it by its id', async () => {
    const events = [1, 2, 3, 2].map((version) => createEvent(version));
    for (const event of events.slice(0, 3)) await receive(event);
    await expect(receive(events[3])).rejects.toMatchObject(CONFLICT);
    expect([await once(events[3]), await receive(events[3])]).toEqual(['applied', 'duplicate']);
  });

  test('S4.5 drops a repeat whose id it has forgotten', async () => {
    const event = createEvent(1);
    await receive(event);
    await advanceAllClocks(db.pool, '2 days');
    await db.pool.query('select leasehold.retain_outbox(9, null, null, 1)');
    expect(await receive(event)).toBe('stale');
  });
});

test('S4.4 apply-newer-only drops a late event, but rejects one from after the newer version', async () => {
  const [late, newer] = [createEvent(1), createEvent(2)];
  expect([await newerOnly(newer), await newerOnly(late)]).toEqual(['applied', 'stale']);
  await advanceAllClocks(db.pool, '1 min');
  await expect(newerOnly(createEvent(1))).rejects.toMatchObject(CONFLICT);
});

test('S4.4 an event that arrives after its placeholder is stale', async () => {
  const [real, next] = [createEvent(1), createEvent(2)];
  const outcomes = [await inOrder(next), await inOrder(createEvent(1)), await inOrder(real)];
  expect(outcomes).toEqual(['parked', 'applied', 'stale']);
});

test('S4.4 a second event with the version of a parked one is rejected', async () => {
  const event = createEvent(2);
  expect([await inOrder(event), await inOrder(event)]).toEqual(['parked', 'parked']);
  await expect(inOrder(createEvent(2))).rejects.toMatchObject(CONFLICT);
});
