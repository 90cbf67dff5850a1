/** `leasehold/inbox` as an app uses it. */
import { randomBytes } from 'node:crypto';
import { neon } from '@neondatabase/serverless';
import { describe, expect, test, vi } from 'vitest';
import { z } from 'zod';

import { createJobs } from '../../../functions/app/jobs.ts';
import {
  processInOrder,
  processOnce,
  receiveSignedEvent,
} from '../../../functions/package/inbox.ts';
import type { OrderedEvent } from '../../../functions/package/inbox.ts';
import { defineJob } from '../../../shared/handlers/define-job.ts';
import { MAX_BODY_BYTES } from '../../../shared/lib/limits.ts';
import { createEventRequest } from '../../../shared/outbox/publish.ts';
import { publishedEvent } from '../../proofs/brokers/support/published-event.ts';
import { useApp } from '../../support/app.ts';
import { createNotes, notes } from '../transaction/support/notes.ts';
import { orderEvents } from './support/ordered-consumer.ts';

const ship = defineJob({ type: 'ship', schema: z.object({ order: z.string() }) });
const INSERT = 'insert into notes (note) values ($1)';

const app = await useApp();
await createNotes(app.database.pool);

const newEvent = (): OrderedEvent => orderEvents(1)[0] as OrderedEvent;

async function addedJobs(): Promise<unknown> {
  const { rows } = await app.database.pool.query('select type, payload from leasehold.jobs');
  return rows;
}

describe('S4.5 an event that comes twice', () => {
  test('changes the data and adds a job once, in one transaction', async () => {
    const { pool } = app.database;
    const event = newEvent();
    const apply = async (fails: boolean) =>
      await processOnce(pool, { consumer: 'stock', sender: 'shop', event }, async (tx) => {
        await tx.query(INSERT, ['reserved']);
        await createJobs({ deps: async () => app.deps() }).enqueue(
          ship,
          { order: event.aggregateId },
          { tx },
        );
        if (fails) throw new Error('no stock');
        return 'done';
      });
    await expect(apply(true)).rejects.toThrow('no stock');
    expect(await apply(false)).toEqual({ outcome: 'applied', value: 'done' });
    expect(await apply(false)).toEqual({ outcome: 'duplicate' });
    expect(await notes(pool)).toEqual(['reserved']);
    expect(await addedJobs()).toEqual([{ type: 'ship', payload: { order: event.aggregateId } }]);
  });

  test('does the same in a batch of Neon over HTTP', async () => {
    const sql = neon(app.http.connectionString);
    const event = newEvent();
    const apply = async () =>
      await processOnce(sql, { consumer: 'stock', sender: 'shop', event }, [
        sql`insert into notes (note) values ('reserved') returning note`,
        ship.job({ order: event.aggregateId }),
      ]);
    expect(await apply()).toMatchObject({
      outcome: 'applied',
      value: [[{ note: 'reserved' }], { outcome: 'created' }],
    });
    expect(await apply()).toEqual({ outcome: 'duplicate' });
    expect(await notes(app.database.pool)).toEqual(['reserved']);
    expect(await addedJobs()).toHaveLength(1);
  });
});

test('S4.5 events that arrive in the wrong order are applied in the right one', async () => {
  const { pool } = app.database;
  const [first, second, third] = orderEvents(3) as [OrderedEvent, OrderedEvent, OrderedEvent];
  const apply = async (event: OrderedEvent) =>
    await processInOrder(
      pool,
      { consumer: 'stock', sender: 'shop', event },
      async (tx, { version }) => {
        await tx.query(INSERT, [`version ${version}`]);
      },
    );
  expect(await apply(third)).toEqual({ outcome: 'parked', missingVersion: 1 });
  expect(await apply(first)).toEqual({ outcome: 'applied' });
  expect(await notes(pool)).toEqual(['version 1']);
  expect(await apply(second)).toEqual({ outcome: 'applied' });
  expect(await apply(third)).toEqual({ outcome: 'duplicate' });
  expect(await notes(pool)).toEqual(['version 1', 'version 2', 'version 3']);
});

test('S4.5 two senders may each have an order 42, and the same event ids', async () => {
  const [first, second] = orderEvents(2, '42') as [OrderedEvent, OrderedEvent];
  const apply = async (sender: string, event: OrderedEvent) => {
    const receipt = { consumer: 'stock', sender, event, policy: 'apply-newer-only' } as const;
    return (await processOnce(app.database.pool, receipt, async () => undefined)).outcome;
  };
  expect(await apply('shop-eu', second)).toBe('applied');
  expect(await apply('shop-us', first)).toBe('applied');
  expect(await apply('shop-eu', first)).toBe('stale');
});

test.each([undefined, ''])('a sender of %j is rejected before anything runs', async (sender) => {
  const receipt = { consumer: 'stock', sender: sender as string, event: newEvent() };
  const run = vi.fn<() => Promise<void>>();
  const { pool } = app.database;
  await expect(processOnce(pool, receipt, run)).rejects.toThrow('"sender" is required');
  await expect(processInOrder(pool, receipt, run)).rejects.toThrow('"sender" is required');
  expect(run).not.toHaveBeenCalled();
});

describe('a signed request', () => {
  const key = `whsec_${randomBytes(32).toString('base64')}`;
  const event = publishedEvent({});
  const request = async (): Promise<Request> =>
    await createEventRequest({
      url: new URL('https://stock.example/events'),
      event,
      format: 'structured',
      source: '/orders',
      keys: [key],
      nowMs: Date.now(),
      signal: new AbortController().signal,
    });

  test('gives the event, also while the key changes', async () => {
    const read = { outcome: 'event', event: { id: event.id, type: event.type } };
    expect(await receiveSignedEvent(await request(), key)).toMatchObject(read);
    const next = `whsec_${randomBytes(32).toString('base64')}`;
    expect(await receiveSignedEvent(await request(), [next, key])).toMatchObject(read);
    const refused = { outcome: 'rejected', status: 401, reason: 'no_match' };
    expect(await receiveSignedEvent(await request(), next)).toEqual(refused);
  });

  test('may not have more than the largest event', async () => {
    const body = new Uint8Array(MAX_BODY_BYTES + 1);
    const large = new Request('https://stock.example/events', { method: 'POST', body });
    expect(await receiveSignedEvent(large, key)).toMatchObject({ status: 413 });
  });
});

test('processInOrder schedules a wake-up only when a gap opens or closes', async () => {
  const deps = app.deps();
  const wakeAt = vi.fn<(time: number) => Promise<void>>().mockResolvedValue();
  const platform = { ...deps.platform, wakeAt };
  const jobs = createJobs({ deps: async () => ({ ...deps, platform }) });
  const events = orderEvents(3);
  const wakeUps: number[] = [];
  for (const version of [2, 1, 3]) {
    wakeAt.mockClear();
    const receipt = {
      consumer: 'stock',
      sender: 'shop',
      event: events[version - 1] as OrderedEvent,
      jobs,
    };
    await processInOrder(app.database.pool, receipt, async () => undefined);
    wakeUps.push(wakeAt.mock.calls.length);
  }
  expect(wakeUps).toEqual([1, 1, 0]);
});
