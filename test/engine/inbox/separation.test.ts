/** Consumers, senders and aggregates share the tables of the inbox, and must not notice each other. */
import { describe, expect, test } from 'vitest';

import { advanceClock } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';

const db = await useDatabase();

const OURS = { consumer: 'stock', sender: 'shop', type: 'order', id: '1' };

async function select(text: string, stream: typeof OURS, version?: number): Promise<unknown> {
  const { consumer, sender, type, id } = stream;
  const event = version === undefined ? [] : [`${type} ${id} ${version}`, version];
  const values = [consumer, sender, type, id, ...event];
  return (await db.pool.query<unknown[]>({ text: `select ${text}`, values, rowMode: 'array' }))
    .rows[0]?.[0];
}

const accept = (stream: typeof OURS, version: number) =>
  select(
    `outcome from leasehold.accept_event($1, $5, $3, $4, $6, 'strict', false, $2)`,
    stream,
    version,
  );
const park = (stream: typeof OURS, version: number) =>
  select(`leasehold.park_event($1, $5, $3, $4, $6, '{}', $2)::int`, stream, version);
const readNext = (stream: typeof OURS) =>
  select('version::int from leasehold.parked_event($1, $3, $4, $2)', stream);

describe.each(['consumer', 'sender', 'type', 'id'])('events with another %s', (field) => {
  const theirs = { ...OURS, [field]: 'other' };

  test('keep their own version and parked events', async () => {
    expect(await park(theirs, 2)).toBe(1);
    await accept(OURS, 1);
    expect(await readNext(OURS)).toBeUndefined();
    expect([await accept(OURS, 2), await accept(theirs, 1)]).toEqual(['accepted', 'accepted']);
    expect([await readNext(OURS), await readNext(theirs)]).toEqual([undefined, 2]);
  });

  test('stay recorded when ours meet a gap', async () => {
    for (const version of [1, 2]) await accept(theirs, version);
    expect([await accept(OURS, 2), await accept(theirs, 2)]).toEqual(['gap', 'duplicate']);
  });

  test('stay recorded when retention deletes ours', async () => {
    await accept(OURS, 1);
    await advanceClock(db.pool, '2 days');
    await accept(theirs, 1);
    await db.pool.query('select leasehold.retain_outbox(9, null, null, 1)');
    expect([await accept(OURS, 1), await accept(theirs, 1)]).toEqual(['stale', 'duplicate']);
  });
});
