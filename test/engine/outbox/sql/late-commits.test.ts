/** events get their numbers in one order and are committed in another. */
import type pg from 'pg';
import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { callSql } from '../../../../shared/database/call-sql.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { append, appendMany, pendingCount, relay } from '../support/outbox.ts';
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

/**
 * Reads with a cursor until there is nothing new.
 *
 * @param atLeast keep reading until this many events have come: an open transaction in any database of the server
 * delays the feed
 */
async function readToEnd(
  cursor: string | undefined,
  atLeast = 0,
): Promise<{ ids: string[]; cursor?: string }> {
  const ids: string[] = [];
  let at = cursor;
  for (const until = Date.now() + 60_000; Date.now() < until;) {
    const events: { event_id: string; cursor: string }[] = await callSql(db.sql, 'events_since', {
      cursor: at ?? null,
      limit: 500,
    });
    ids.push(...events.map(({ event_id }) => event_id));
    at = events.at(-1)?.cursor ?? at;
    if (events.length > 0 || ids.length < atLeast) continue;
    return at === undefined ? { ids } : { ids, cursor: at };
  }
  throw new Error(`${ids.length} events came, not ${atLeast}`);
}

describe('an event whose transaction stays open while 200 later events commit', () => {
  test.each(['commit', 'rollback'] as const)(
    'I1 does not block the relay and is not skipped; the transaction ends by %s',
    async (how) => {
      const publisher = scriptedPublisher();
      const late = await openProducer('late');
      const [neighbour = ''] =
        await db.select<string>(`select i::text from generate_series(1, 1000) i
         where leasehold.outbox_shard('order', i::text) = leasehold.outbox_shard('order', 'late') limit 1`);
      for (let round = 0; round < 10; round += 1) {
        await appendMany(db.pool, neighbour, 20);
        while ((await relay(db.sql, publisher)).batches > 0);
      }
      expect(publisher.published).toHaveLength(200);
      expect(publisher.sent('late')).toEqual([]);
      // The position of the event is far below the watermark by now.
      const { rows } = await db.pool.query<{ watermark: string }>(
        `select max(watermark)::text as watermark from leasehold.outbox_shards`,
      );
      expect(Number(rows[0]?.watermark)).toBeGreaterThan(100);

      await late.end(how);
      await relay(db.sql, publisher);
      expect(publisher.sent('late')).toEqual(how === 'commit' ? [late.id] : []);
      expect(await pendingCount(db.pool)).toBe(0);
      const after = await append(db.sql, { aggregateId: 'late' });
      expect(after.version).toBe(how === 'commit' ? 2 : 1);
      await relay(db.sql, publisher);
      expect(publisher.sent('late').at(-1)).toBe(after.eventId);
    },
    120_000,
  );

  test('I1 is not skipped by a reader with a cursor', async () => {
    const before = await append(db.sql, { aggregateId: 'before' });
    const first = await readToEnd(undefined, 1);
    expect(first.ids).toEqual([before.eventId]);
    const late = await openProducer('late');
    await appendMany(db.pool, 'later', 500);
    const meanwhile = await readToEnd(first.cursor);
    expect(meanwhile.ids).toEqual([]);
    await late.end('commit');
    const { ids } = await readToEnd(meanwhile.cursor, 501);
    expect(ids).toHaveLength(501);
    expect(ids).toContain(late.id);
    expect(new Set(ids).size).toBe(501);
  }, 120_000);

  test('I1 leaves no gap for the reader when it is rolled back', async () => {
    const late = await openProducer('late');
    await appendMany(db.pool, 'later', 10);
    expect((await readToEnd(undefined)).ids).toEqual([]);
    await late.end('rollback');
    expect((await readToEnd(undefined, 10)).ids).toHaveLength(10);
  }, 120_000);
});

describe(
  'leasehold.raise_outbox_watermark, while many producers commit late',
  { tags: 'slow' },
  () => {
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
    });
  },
);
