/** The watermark of a shard, while many producers commit late. */
import type pg from 'pg';
import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { useDatabase } from '../../../support/fixture.ts';
import { appendMany, pendingCount, relay } from '../support/outbox.ts';
import { scriptedPublisher } from '../support/scripted-publisher.ts';

const db = await useDatabase();

/** A producer that has appended an event and not committed it yet. */
async function openProducer(aggregateId: string): Promise<{
  readonly id: string;
  readonly client: pg.PoolClient;
  end(how: 'commit' | 'rollback'): Promise<void>;
}> {
  const client = await db.pool.connect();
  const id = uuidv7();
  await client.query('begin');
  await client.query(`select leasehold.append_event($1, 'order', $2, 'order.placed', '1')`, [
    id,
    aggregateId,
  ]);
  return {
    id,
    client,
    end: async (how) => {
      await client.query(how);
      client.release();
    },
  };
}

describe('leasehold.raise_outbox_watermark', () => {
  test('moves forward during a long-running snapshot, and late commits below it are still found', async () => {
    const publisher = scriptedPublisher();
    const old = await db.pool.connect();
    await old.query('begin isolation level repeatable read');
    await old.query('select 1 from leasehold.outbox_events');
    const late: string[] = [];
    let open = await openProducer('late');
    for (let round = 0; round < 30; round += 1) {
      await appendMany(db.pool, `a ${round % 5}`, 20);
      if (round % 3 === 2) {
        // These events commit below watermarks that have already moved, while another transaction is open.
        const next = await openProducer(`late ${round}`);
        await open.end('commit');
        late.push(open.id);
        open = next;
      }
      while ((await relay(db.sql, publisher)).batches > 0);
    }
    await open.end('commit');
    late.push(open.id);
    while ((await relay(db.sql, publisher)).batches > 0);
    const ids = publisher.published.map(({ id }) => id);
    expect(new Set(ids).size).toBe(600 + late.length);
    expect(ids).toHaveLength(600 + late.length);
    expect(ids).toEqual(expect.arrayContaining(late));
    await old.query('commit');
    old.release();
  });

  test('stays correct while producers commit in any order and four relays publish', async () => {
    const publisher = scriptedPublisher();
    let producing = true;
    const produced: string[] = [];
    const producers = Array.from({ length: 6 }, async (_, producer) => {
      for (let i = 0; i < 40; i += 1) {
        const open = await openProducer(`p${producer} ${i % 3}`);
        const commits = (producer + i) % 4 !== 0;
        await open.client.query('select pg_sleep($1)', [((producer * 7 + i * 3) % 5) / 200]);
        await open.end(commits ? 'commit' : 'rollback');
        if (commits) produced.push(open.id);
      }
    });
    const relays = Array.from({ length: 4 }, async () => {
      while (producing || (await pendingCount(db.pool)) > 0) await relay(db.sql, publisher);
    });
    await Promise.all(producers);
    producing = false;
    await Promise.all(relays);
    const ids = publisher.published.map(({ id }) => id);
    expect(ids.toSorted()).toEqual(produced.toSorted());
    for (const aggregateId of new Set(publisher.published.map((event) => event.aggregateId))) {
      const versions = publisher.published
        .filter((event) => event.aggregateId === aggregateId)
        .map(({ version }) => version);
      expect(versions).toEqual(versions.map((_, at) => at + 1));
    }
  }, 60_000);
});
