import { describe, expect, test } from 'vitest';

import { callRow } from '../../../../shared/database/call-sql.ts';
import type { PublishResult } from '../../../../shared/outbox/relay.ts';
import { useDatabase } from '../../../support/fixture.ts';
import {
  append,
  appendRounds,
  expireShards,
  makeHoldsDue,
  pendingCount,
} from '../support/outbox.ts';
import { acknowledge, allPublished, claim, claimed } from '../support/shard-calls.ts';

const db = await useDatabase();

describe('fencing of relays', () => {
  test('a relay that lost its shard to another relay cannot acknowledge events', async () => {
    await append(db.sql);
    const stale = await claimed(db.sql);
    await expireShards(db.pool);
    const fresh = await claimed(db.sql, { owner: 'relay-b' });
    expect(await acknowledge(db.sql, stale, allPublished(stale))).toMatchObject({
      outcome: 'lease_lost',
    });
    expect(await pendingCount(db.pool)).toBe(1);
    expect(await acknowledge(db.sql, fresh, allPublished(fresh))).toMatchObject({ published: 1 });
    expect(await pendingCount(db.pool)).toBe(0);
  });

  test('the same relay is refused with an older token', async () => {
    await append(db.sql);
    const stale = await claimed(db.sql);
    await expireShards(db.pool);
    await claimed(db.sql);
    expect(await acknowledge(db.sql, stale, allPublished(stale))).toMatchObject({
      outcome: 'lease_lost',
    });
  });

  test('a relay with an expired lease can still mark events as published while no other relay has the shard', async () => {
    await append(db.sql);
    const batch = await claimed(db.sql);
    await expireShards(db.pool);
    expect(await acknowledge(db.sql, batch, allPublished(batch))).toMatchObject({
      outcome: 'acknowledged',
      published: 1,
    });
  });

  describe('a slow send', () => {
    /** Claims the first of two events, and reports that it is still being sent. */
    async function startSending() {
      await append(db.sql);
      await append(db.sql);
      const { lease, events } = await claimed(db.sql);
      const result = { id: events[0]?.id, attempt: 1 };
      await callRow(db.sql, 'acknowledge_events', {
        ...lease,
        results: [{ ...result, outcome: 'sending' }],
      });
      const results = [{ ...result, outcome: 'published' }];
      const finish = (more = {}) =>
        callRow(db.sql, 'acknowledge_events', { ...lease, results, is_late: true, ...more });
      return { lease, finish };
    }

    test('holds only its aggregate, and its outcome leaves the next relay its shard', async () => {
      const { lease, finish } = await startSending();
      expect(await claim(db.sql)).toBeUndefined();
      const { rows } = await db.pool.query<{ id: string }>(
        `select 'x' || i as id from generate_series(1, 1000) i where leasehold.outbox_shard('order', 'x' || i) = $1 limit 1`,
        [lease.shard],
      );
      await append(db.sql, { aggregateId: String(rows[0]?.id) });
      const other = await claimed(db.sql, { owner: 'relay-b' });
      expect(other.events.map(({ aggregateId }) => aggregateId)).toEqual([rows[0]?.id]);

      expect(await finish({ fencing_token: other.lease.fencing_token })).toMatchObject({
        outcome: 'lease_lost',
      });
      expect(await finish()).toMatchObject({ published: 1 });
      expect(await claim(db.sql)).toBeUndefined();
      await acknowledge(db.sql, other, allPublished(other));
      expect((await claimed(db.sql)).events).toMatchObject([{ version: 2, attempt: 1 }]);
    });

    test('is sent again if no outcome follows, and a later outcome changes nothing', async () => {
      const { finish } = await startSending();
      await makeHoldsDue(db.pool);
      expect((await claimed(db.sql)).events).toMatchObject([{ version: 1, attempt: 1 }]);
      expect(await finish()).toMatchObject({ outcome: 'lease_lost' });
      expect(await pendingCount(db.pool)).toBe(2);
    });
  });

  test('results for events of another shard are ignored', async () => {
    await appendRounds(db.sql, ['1', '2', '3', '4', '5', '6', '7', '8'], 1);
    const batch = await claimed(db.sql);
    const own = new Set(batch.events.map(({ id }) => id));
    const { rows } = await db.pool.query<{ id: string }>(
      'select event_id as id from leasehold.outbox_pending',
    );
    const foreign = rows.map(({ id }) => id).filter((id) => !own.has(id));
    expect(foreign.length).toBeGreaterThan(0);
    const results = foreign.map((id): PublishResult => ({ id, outcome: 'published' }));
    expect(await acknowledge(db.sql, batch, results)).toMatchObject({ published: 0 });
    expect(await pendingCount(db.pool)).toBe(8);
  });
});
