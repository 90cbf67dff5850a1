/** Two deliveries of one event at the same time, in a forced order. */
import { randomUUID } from 'node:crypto';
import type pg from 'pg';
import { afterEach, describe, expect, test } from 'vitest';

import { processOnceIn } from '../../../shared/inbox/inbox.ts';
import type { ProcessOutcome, Receipt } from '../../../shared/inbox/inbox.ts';
import { useDatabase } from '../../support/fixture.ts';
import { untilBlocked } from '../../support/locks.ts';
import { pgTransaction } from '../../support/pg-transaction.ts';
import { createNotes, notes } from '../transaction/support/notes.ts';

const db = await useDatabase();
await createNotes(db.pool);

interface Delivery {
  process(receipt: Receipt): Promise<ProcessOutcome<void>>;
  end(how: 'commit' | 'rollback'): Promise<void>;
}

const sessions = new Set<pg.PoolClient>();
/** Closes what a failed test left open. It would block the next test. */
afterEach(() => {
  for (const client of sessions) client.release(true);
  sessions.clear();
});

/** A session with an open transaction. */
async function session(): Promise<pg.PoolClient> {
  const client = await db.pool.connect();
  sessions.add(client);
  await client.query('begin');
  return client;
}

async function endSession(client: pg.PoolClient, how: 'commit' | 'rollback'): Promise<void> {
  await client.query(how);
  sessions.delete(client);
  client.release();
}

async function delivery(note: string): Promise<Delivery> {
  const client = await session();
  return {
    process: (receipt) =>
      processOnceIn(pgTransaction(client), receipt, async () => {
        await client.query('insert into notes (note) values ($1)', [note]);
      }),
    end: (how) => endSession(client, how),
  };
}

test('a redelivery stops waiting for a first delivery that hangs', { tags: 'slow' }, async () => {
  const receipt: Receipt = { consumer: 'inventory', sender: 'shop', event: { id: randomUUID() } };
  const [first, second] = [await delivery('first'), await delivery('second')];
  await first.process(receipt);
  await expect(second.process(receipt)).rejects.toMatchObject({ code: '55P03' });
});

describe.each(['any', 'apply-newer-only', 'strict'] as const)('policy %s', (policy) => {
  const receipt = (id = randomUUID(), aggregateId = randomUUID()): Receipt => ({
    consumer: 'inventory',
    sender: '', // the default in SQL
    policy,
    event: { id, aggregateType: 'order', aggregateId, version: 1 },
  });

  test('S4.5 two deliveries at the same time have one effect: the second waits and is a duplicate; boundary test (d)', async () => {
    const [first, second] = await Promise.all([delivery('first'), delivery('second')]);
    const event = receipt();
    expect(await first.process(event)).toMatchObject({ outcome: 'applied' });
    const waiting = second.process(event);
    await untilBlocked(db.pool);
    await first.end('commit');
    expect(await waiting).toEqual({ outcome: 'duplicate' });
    await second.end('commit');
    expect(await notes(db.pool)).toEqual(['first']);
  });

  test('S4.5 if the first delivery rolls back, the second applies the event', async () => {
    const [first, second] = await Promise.all([delivery('first'), delivery('second')]);
    const event = receipt();
    expect(await first.process(event)).toMatchObject({ outcome: 'applied' });
    const waiting = second.process(event);
    await untilBlocked(db.pool);
    await first.end('rollback');
    expect(await waiting).toMatchObject({ outcome: 'applied' });
    await second.end('commit');
    expect(await notes(db.pool)).toEqual(['second']);
  });

  test('S4.5 six deliveries at the same time have one effect', async () => {
    const event = receipt();
    const outcomes = await Promise.all(
      Array.from({ length: 6 }, async (_, at) => {
        const one = await delivery(`delivery ${at}`);
        const { outcome } = await one.process(event);
        await one.end('commit');
        return outcome;
      }),
    );
    expect(outcomes.toSorted()).toEqual(['applied', ...Array<string>(5).fill('duplicate')]);
    expect(await notes(db.pool)).toHaveLength(1);
  });
});

describe('leasehold.lock_inbox_version', () => {
  const at = (
    version: number,
    aggregateId: string,
    policy: 'strict' | 'apply-newer-only',
  ): Receipt => ({
    consumer: 'inventory',
    sender: '', // the default in SQL
    policy,
    event: { id: randomUUID(), aggregateType: 'order', aggregateId, version },
  });

  /** Version 1 is applied. Then two deliveries come at the same time, and the second must wait for the first. */
  async function raced(
    policy: 'strict' | 'apply-newer-only',
    versions: readonly [first: number, second: number],
    end: 'commit' | 'rollback' = 'commit',
  ): Promise<unknown> {
    const aggregateId = randomUUID();
    const before = await delivery('before');
    await before.process(at(1, aggregateId, policy));
    await before.end('commit');
    const [first, second] = await Promise.all([delivery('first'), delivery('second')]);
    expect(await first.process(at(versions[0], aggregateId, policy))).toMatchObject({
      outcome: 'applied',
    });
    const waiting = second.process(at(versions[1], aggregateId, policy));
    await untilBlocked(db.pool);
    await first.end(end);
    const outcome = await waiting;
    await second.end('commit');
    return outcome;
  }

  test('strict: a version waits for the one before it, and is then applied', async () => {
    expect(await raced('strict', [2, 3])).toMatchObject({ outcome: 'applied' });
    expect(await notes(db.pool)).toEqual(['before', 'first', 'second']);
  });

  test('a version is not applied before an earlier event that is being parked', async () => {
    const aggregateId = randomUUID();
    const before = await delivery('before');
    await before.process(at(1, aggregateId, 'strict'));
    await before.end('commit');
    const early = at(3, aggregateId, 'strict');
    const parking = await session();
    await parking.query('select leasehold.park_event($1, $2, $3, $4, $5, $6)', [
      early.consumer,
      early.event.id,
      'order',
      aggregateId,
      3,
      early.event,
    ]);
    const two = await delivery('two');
    const waiting = two.process(at(2, aggregateId, 'strict'));
    await untilBlocked(db.pool);
    await endSession(parking, 'commit');
    expect(await waiting).toMatchObject({ outcome: 'applied' });
    await two.end('commit');
    // The consumer that applied version 2 sees the events that wait for it.
    const { rows } = await db.pool.query('select version from leasehold.parked_event($1, $2, $3)', [
      early.consumer,
      'order',
      aggregateId,
    ]);
    expect(rows).toEqual([{ version: '3' }]);
  });

  test('a version waits for another delivery, which turns out to be a gap', async () => {
    const aggregateId = randomUUID();
    const before = await delivery('before');
    await before.process(at(1, aggregateId, 'strict'));
    await before.end('commit');
    const looking = await session();
    // This delivery is a gap: it locks the row and changes nothing.
    await looking.query('select leasehold.accept_event($1, $2, $3, $4, $5, $6)', [
      'inventory',
      randomUUID(),
      'order',
      aggregateId,
      9,
      'strict',
    ]);
    const second = await delivery('two');
    const waiting = second.process(at(2, aggregateId, 'strict'));
    await untilBlocked(db.pool);
    await endSession(looking, 'commit');
    expect(await waiting).toMatchObject({ outcome: 'applied' });
    await second.end('commit');
  });

  test('strict: if the version before it rolls back, the next one is a gap', async () => {
    expect(await raced('strict', [2, 3], 'rollback')).toEqual({
      outcome: 'gap',
      expectedVersion: 2,
    });
    expect(await notes(db.pool)).toEqual(['before']);
  });

  test('apply-newer-only: an older version waits for the newer one, and is then stale', async () => {
    expect(await raced('apply-newer-only', [3, 2])).toEqual({ outcome: 'stale' });
    expect(await notes(db.pool)).toEqual(['before', 'first']);
  });
});

test('if the effect fails, the record of its event is rolled back too', async () => {
  const event = { id: randomUUID() };
  const client = await session();
  const failing = processOnceIn(
    pgTransaction(client),
    { consumer: 'c', sender: 'shop', event },
    async () => {
      await client.query('insert into notes (note) values (null)');
    },
  );
  await expect(failing).rejects.toMatchObject({ code: '23502' });
  await endSession(client, 'rollback');
  const again = await delivery('again');
  expect(await again.process({ consumer: 'c', sender: 'shop', event })).toMatchObject({
    outcome: 'applied',
  });
  await again.end('commit');
  expect(await notes(db.pool)).toEqual(['again']);
});
