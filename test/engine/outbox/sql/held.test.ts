import { beforeEach, describe, expect, test } from 'vitest';

import { callSql, callValue } from '../../../../shared/database/call-sql.ts';
import type { OutboxEventDetails } from '../../../../shared/api/outbox.ts';
import { advanceClock, readClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import {
  append,
  appendMany,
  appendRounds,
  makeHoldsDue,
  pendingCount,
  relay,
  sameShard,
} from '../support/outbox.ts';
import { scriptedPublisher } from '../support/scripted-publisher.ts';
import type { ScriptedPublisher } from '../support/scripted-publisher.ts';

let publisher: ScriptedPublisher;
const db = await useDatabase();
beforeEach(() => {
  publisher = scriptedPublisher();
});

const failed = { outcome: 'failed', error: { code: 'http_500', message: 'No.' } } as const;
const rejected = {
  outcome: 'rejected',
  error: { code: 'http_422', message: 'Version 9?' },
} as const;

async function event(id: string): Promise<OutboxEventDetails> {
  const found: OutboxEventDetails | null = await callValue(db.sql, 'get_outbox_event', {
    event_id: id,
  });
  if (found === null) throw new Error('no such event');
  return found;
}

describe('an event that fails (leasehold.next_publishable_events)', () => {
  test('S4.4 holds back only its own aggregate, and the order is kept when it is published', async () => {
    const [bad = '', good = ''] = await sameShard(db.pool, 2);
    const ids = await appendRounds(db.sql, [bad, good], 4);
    publisher.script = (one) => (one.aggregateId === bad && one.version === 2 ? failed : undefined);
    expect(await relay(db.sql, publisher)).toMatchObject({
      published: 5,
      failed: 1,
      quarantined: 0,
    });
    expect(publisher.sent(good)).toEqual(ids.get(good));
    expect(publisher.sent(bad)).toEqual(ids.get(bad)?.slice(0, 2));
    const [first, second, third] = ids.get(bad) ?? [];
    expect(await event(first ?? '')).toMatchObject({ state: 'published', attempts: 1 });
    expect(await event(second ?? '')).toMatchObject({
      state: 'held',
      attempts: 1,
      last_error: failed.error,
      held_by: null,
      log: [{ type: 'failed', details: { attempt: 1, error: failed.error } }],
    });
    expect(await event(third ?? '')).toMatchObject({ state: 'held', attempts: 0, held_by: second });

    publisher.script = () => undefined;
    await makeHoldsDue(db.pool);
    expect(await relay(db.sql, publisher)).toMatchObject({ published: 3 });
    expect(publisher.sent(bad)).toEqual([
      ...(ids.get(bad) ?? []).slice(0, 2),
      ...(ids.get(bad) ?? []).slice(1),
    ]);
    expect(publisher.attempts(second ?? '')).toEqual([1, 2]);
    expect(await event(second ?? '')).toMatchObject({
      state: 'published',
      attempts: 2,
      retry_at: null,
    });
    expect(await pendingCount(db.pool)).toBe(0);
    const { rows } = await db.pool.query('select 1 from leasehold.outbox_holds');
    expect(rows).toEqual([]);
  });

  test('waits for a random time, but at least as long as the receiver asks for', async () => {
    const { eventId } = await append(db.sql);
    publisher.script = () => ({ ...failed, retryAfterMs: 60_000 });
    await relay(db.sql, publisher);
    const at = Date.parse((await event(eventId)).retry_at ?? '');
    expect(Math.round((at - (await readClock(db.pool))) / 1000)).toBe(60);
    expect(await relay(db.sql, publisher)).toMatchObject({ batches: 0, ended: 'empty' });
  });

  test('also holds back events that are appended after it', async () => {
    await append(db.sql);
    publisher.script = () => failed;
    await relay(db.sql, publisher);
    const later = await append(db.sql);
    expect(await event(later.eventId)).toMatchObject({ state: 'held' });
    expect(await relay(db.sql, publisher)).toMatchObject({ batches: 0 });
    expect(publisher.sent('42')).toHaveLength(1);
  });

  test(
    'S4.4 does not slow down other aggregates, even with 700 events waiting behind it',
    { tags: 'slow' },
    async () => {
      const [bad = '', good = ''] = await sameShard(db.pool, 2);
      await append(db.sql, { aggregateId: bad });
      publisher.script = (one) => (one.aggregateId === bad ? failed : undefined);
      await relay(db.sql, publisher);
      await appendMany(db.pool, bad, 700);
      const { eventId } = await append(db.sql, { aggregateId: good });
      expect(await relay(db.sql, publisher)).toMatchObject({ published: 1, failed: 0 });
      expect(publisher.sent(good)).toEqual([eventId]);
      expect(publisher.sent(bad)).toHaveLength(1);

      publisher.script = () => undefined;
      await makeHoldsDue(db.pool);
      const started = publisher.published.length;
      while ((await relay(db.sql, publisher)).batches > 0);
      const versions = publisher.published.slice(started).map(({ version }) => version);
      expect(versions).toEqual(Array.from({ length: 701 }, (_, i) => i + 1));
      expect(await pendingCount(db.pool)).toBe(0);
    },
  );

  test(
    'keeps the order when its aggregate fails again halfway through the backlog',
    { tags: 'slow' },
    async () => {
      await append(db.sql);
      await appendMany(db.pool, '42', 600);
      publisher.script = (one) => (one.version === 1 && one.attempt === 1 ? failed : undefined);
      await relay(db.sql, publisher);
      publisher.script = (one) => (one.version === 300 && one.attempt < 3 ? failed : undefined);
      for (let pass = 0; pass < 10 && (await pendingCount(db.pool)) > 0; pass += 1) {
        await makeHoldsDue(db.pool);
        await relay(db.sql, publisher);
      }
      const firsts = [...new Set(publisher.published.map(({ version }) => version))];
      expect(firsts).toEqual(Array.from({ length: 601 }, (_, i) => i + 1));
      expect(publisher.published).toHaveLength(601 + 3);
    },
  );
});

describe('quarantine (leasehold.check_chosen)', () => {
  test('S4.7 takes an event that failed all its attempts while others got through; only its own aggregate waits; boundary test (g)', async () => {
    const [bad = '', good = ''] = await sameShard(db.pool, 2);
    const ids = await appendRounds(db.sql, [bad, good], 2);
    const [poison = '', behind = ''] = ids.get(bad) ?? [];
    publisher.script = (one) => (one.aggregateId === bad ? failed : undefined);
    for (let pass = 0; pass < 5; pass += 1) {
      ids.get(good)?.push((await append(db.sql, { aggregateId: good })).eventId);
      await relay(db.sql, publisher, { maxAttempts: 3 });
      await makeHoldsDue(db.pool);
    }
    expect(publisher.attempts(poison)).toEqual([1, 2, 3]);
    expect(publisher.sent(good)).toEqual(ids.get(good));
    expect(await event(poison)).toMatchObject({
      state: 'quarantined',
      attempts: 3,
      last_error: failed.error,
      retry_at: null,
      log: [
        { type: 'failed' },
        { type: 'failed' },
        { type: 'quarantined', details: { attempt: 3 } },
      ],
    });
    expect(await event(behind)).toMatchObject({ state: 'held', held_by: poison });
    const later = await append(db.sql, { aggregateId: good });
    await relay(db.sql, publisher);
    expect((await event(later.eventId)).state).toBe('published');
  });

  test('S4.7 takes an event at once when the receiver rejects it, and stores the reason; boundary test (f)', async () => {
    const { eventId } = await append(db.sql, { schemaVersion: 9 });
    publisher.script = () => rejected;
    expect(await relay(db.sql, publisher)).toMatchObject({ quarantined: 1, failed: 0 });
    expect(await event(eventId)).toMatchObject({
      state: 'quarantined',
      schema_version: 9,
      last_error: rejected.error,
    });
  });

  test('takes no events during an outage: they wait until the receiver is back; boundary test (b)', async () => {
    const { eventId } = await append(db.sql);
    publisher.script = () => failed;
    for (let pass = 0; pass < 5; pass += 1) {
      await relay(db.sql, publisher, { maxAttempts: 3 });
      await makeHoldsDue(db.pool);
    }
    expect(await event(eventId)).toMatchObject({ state: 'held', attempts: 5 });
    publisher.script = () => undefined;
    await relay(db.sql, publisher);
    expect((await event(eventId)).state).toBe('published');
  });

  test('takes an event that keeps failing while others are published, so no event is retried forever', async () => {
    const [bad = '', good = ''] = await sameShard(db.pool, 2);
    const poison = await append(db.sql, { aggregateId: bad });
    publisher.script = (one) => (one.aggregateId === bad ? failed : undefined);
    for (let pass = 0; pass < 3; pass += 1) {
      await append(db.sql, { aggregateId: good });
      await relay(db.sql, publisher, { maxAttempts: 3 });
      await makeHoldsDue(db.pool);
    }
    expect(await event(poison.eventId)).toMatchObject({ state: 'quarantined', attempts: 3 });

    await advanceClock(db.pool, '1 h');
    const alone = await append(db.sql, { aggregateId: 'alone' });
    publisher.script = () => failed;
    for (let pass = 0; pass < 12; pass += 1) {
      await relay(db.sql, publisher, { maxAttempts: 1 });
      await makeHoldsDue(db.pool);
    }
    expect(await event(alone.eventId)).toMatchObject({ state: 'quarantined', attempts: 10 });
  });

  test.for([
    ['beside others that get through', true],
    ['alone', false],
  ] as const)(
    'a replayed event that fails %s gets as many tries as a new one',
    async ([, hasOthers]) => {
      const [poison = ''] = (await appendRounds(db.sql, ['bad'], 1)).get('bad') ?? [];
      publisher.script = ({ id }) => (id === poison ? failed : undefined);
      const countTries = async (): Promise<number> => {
        const before = publisher.attempts(poison).length;
        while ((await event(poison)).state !== 'quarantined') {
          await makeHoldsDue(db.pool);
          await relay(db.sql, publisher, { maxAttempts: 2 });
          if (!hasOthers) continue;
          await append(db.sql, { aggregateId: 'good' });
          await relay(db.sql, publisher, { maxAttempts: 2 });
        }
        return publisher.attempts(poison).length - before;
      };
      const asNew = await countTries();
      await callSql(db.sql, 'replay_events', {
        event_ids: [poison],
        reason: 'Again.',
        actor: 'ana',
      });
      expect(await countTries()).toBe(asNew);
    },
  );

  test('S4.7 replay needs event ids and a reason; it publishes the same event and then those behind it', async () => {
    const [bad = '', other = ''] = await sameShard(db.pool, 2);
    const ids = await appendRounds(db.sql, [bad, other], 3);
    publisher.script = () => rejected;
    await relay(db.sql, publisher);
    const [poison = '', ...behind] = ids.get(bad) ?? [];
    publisher.script = () => undefined;
    const chosen = { reason: 'Schema 9 is known now.', actor: 'ana' };
    expect(
      await callSql(db.sql, 'replay_events', { event_ids: [poison, behind[0] ?? ''], ...chosen }),
    ).toEqual(
      expect.arrayContaining([
        { event_id: poison, outcome: 'replayed' },
        { event_id: behind[0], outcome: 'not_quarantined' },
      ]),
    );
    expect(await callSql(db.sql, 'replay_events', { event_ids: [poison], ...chosen })).toEqual([
      { event_id: poison, outcome: 'not_quarantined' },
    ]);
    await relay(db.sql, publisher);
    expect(publisher.sent(bad)).toEqual([poison, poison, ...behind]);
    expect(publisher.attempts(poison)).toEqual([1, 1]);
    expect((await event(poison)).log.at(-1)).toMatchObject({
      type: 'replayed',
      actor: 'ana',
      details: { reason: 'Schema 9 is known now.' },
    });
    // The event that was not chosen still waits.
    expect(publisher.sent(other)).toHaveLength(1);
  });

  test('S4.7 skip continues the aggregate without the event and leaves a visible gap', async () => {
    const ids = (await appendRounds(db.sql, ['42'], 3)).get('42') ?? [];
    publisher.script = (one) => (one.version === 1 ? rejected : undefined);
    await relay(db.sql, publisher);
    const [poison = '', ...behind] = ids;
    const chosen = { event_ids: [poison], reason: 'Test data.', actor: 'ana' };
    expect(await callSql(db.sql, 'skip_events', chosen)).toEqual([
      { event_id: poison, outcome: 'skipped' },
    ]);
    expect(await callSql(db.sql, 'skip_events', chosen)).toEqual([
      { event_id: poison, outcome: 'not_quarantined' },
    ]);
    await relay(db.sql, publisher);
    expect(publisher.sent('42')).toEqual([poison, ...behind]);
    expect(await event(poison)).toMatchObject({ state: 'skipped', done_by: 'ana' });
    expect(await pendingCount(db.pool)).toBe(0);
  });

  test.each([
    ['event_ids', { event_ids: [] }],
    [
      'event_ids',
      { event_ids: Array.from({ length: 101 }, () => '0193a1b2-c3d4-7e5f-8a6b-0123456789ab') },
    ],
    ['reason', { reason: '' }],
    ['actor', { actor: '' }],
  ])('refuses a decision without %s', async (path, change) => {
    const order = {
      event_ids: ['0193a1b2-c3d4-7e5f-8a6b-0123456789ab'],
      reason: 'r',
      actor: 'a',
      ...change,
    };
    for (const routine of ['replay_events', 'skip_events'] as const) {
      await expect(callSql(db.sql, routine, order)).rejects.toMatchObject({ problems: [{ path }] });
    }
  });
});
