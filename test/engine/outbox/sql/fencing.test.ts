import { describe, expect, test } from 'vitest';

import { callRow } from '../../../../shared/database/call-sql.ts';
import type { PublishResult } from '../../../../shared/outbox/relay.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { append, appendRounds, expireShards, pendingCount } from '../support/outbox.ts';
import { acknowledge, allPublished, claimed } from '../support/shard-calls.ts';

const db = await useDatabase();

describe('fencing of relays', () => {
  test('a relay that lost its shard to another relay can neither acknowledge events nor renew the lease', async () => {
    await append(db.sql);
    const stale = await claimed(db.sql);
    await expireShards(db.pool);
    const fresh = await claimed(db.sql, { owner: 'relay-b' });
    expect(await acknowledge(db.sql, stale, allPublished(stale))).toMatchObject({
      outcome: 'lease_lost',
    });
    expect(
      await callRow(db.sql, 'renew_shard', { ...stale.lease, lease_seconds: 30 }),
    ).toMatchObject({ outcome: 'lease_lost' });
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

  test('a renewal keeps the shard and never shortens the lease', async () => {
    await append(db.sql);
    const batch = await claimed(db.sql, { lease_seconds: 100 });
    const end = async (): Promise<number> => {
      const { rows } = await db.pool.query<{ left: number }>(
        `select extract(epoch from leased_until - clock_timestamp())::float8 as left
         from leasehold.outbox_shards where shard = $1`,
        [batch.lease.shard],
      );
      return rows[0]?.left ?? 0;
    };
    expect(
      await callRow(db.sql, 'renew_shard', { ...batch.lease, lease_seconds: 10 }),
    ).toMatchObject({ outcome: 'held' });
    expect(await end()).toBeGreaterThan(90);
    expect(
      await callRow(db.sql, 'renew_shard', { ...batch.lease, lease_seconds: 1000 }),
    ).toMatchObject({ outcome: 'held' });
    expect(await end()).toBeGreaterThan(990);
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
