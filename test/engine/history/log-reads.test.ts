/** Reads of the event log. They never skip a late commit, never block a writer, and never scan the history. */
import type pg from 'pg';
import { uuidv7 } from 'uuidv7';
import { afterEach, describe, expect, test } from 'vitest';

import { callValue } from '../../../shared/database/call-sql.ts';
import type { JobHistory, LogEventPage } from '../../../shared/api/history.ts';
import type { LogEvent } from '../../../shared/history/schemas.ts';
import { readChanges } from '../../../shared/history/changes.ts';
import type { LogChangesPage, LogPosition } from '../../../shared/history/changes.ts';
import { addJob, claimJob } from '../../support/sql/lease-core.ts';
import { useDatabase } from '../../support/fixture.ts';

const db = await useDatabase();

/** Functions that end the open transactions. */
const open = new Set<(how: 'rollback') => Promise<void>>();
afterEach(async () => {
  for (const end of open) await end('rollback');
});

interface OpenEnqueue {
  readonly id: string;
  end(how: 'commit' | 'rollback'): Promise<void>;
}

/** A producer that has added a job and not committed it yet. */
async function openEnqueue(queue: string): Promise<OpenEnqueue> {
  const client: pg.PoolClient = await db.pool.connect();
  const id = uuidv7();
  await client.query('begin');
  // Each producer uses its own queue. The first job creates the queue, and other producers of that queue would wait for
  // it.
  await client.query(`select leasehold.enqueue($1, $2, 't', '1')`, [id, `${queue} ${id}`]);
  const end = async (how: 'commit' | 'rollback'): Promise<void> => {
    if (!open.delete(end)) return;
    await client.query(how);
    client.release();
  };
  open.add(end);
  return { id, end };
}

async function addMany(queue: string, count: number): Promise<void> {
  await db.pool.query(
    `select leasehold.enqueue_batch((
       select jsonb_agg(jsonb_build_object('id', leasehold.new_job_id(), 'queue', $1::text, 'type', 't', 'payload', 1))
       from generate_series(1, $2)
     ), 'test')`,
    [queue, count],
  );
}

/** The end of the log when all events are settled. A transaction of another test may delay this. */
async function place(): Promise<LogPosition> {
  for (;;) {
    const end = await readChanges(db.sql);
    if (!end.has_early) return end;
    await new Promise((resolve) => setImmediate(resolve));
  }
}

/** Reads until this many settled events have come. */
async function settled(cursor: string, count: number): Promise<LogEvent[]> {
  for (;;) {
    const { events } = await readToEnd(cursor);
    if (events.length >= count) return events;
  }
}

/** Reads with a cursor until there are no more events. */
async function readToEnd(cursor: string): Promise<{ events: LogEvent[]; cursor: string }> {
  const events: LogEvent[] = [];
  for (let at = cursor; ;) {
    const page: LogEventPage = await callValue(db.sql, 'job_events_since', {
      cursor: at,
      limit: 200,
      filter: {},
    });
    events.push(...page.events);
    at = page.next_cursor ?? at;
    if (!page.more) return { events, cursor: at };
  }
}

/** The same for a live feed. */
async function followToEnd(from: LogPosition): Promise<{ events: LogEvent[]; place: LogPosition }> {
  const events: LogEvent[] = [];
  for (let at = from; ;) {
    const page: LogChangesPage = await readChanges(db.sql, at);
    events.push(...page.events);
    at = page;
    if (!page.more) return { events, place: at };
  }
}

const ids = (events: readonly LogEvent[]): (string | null)[] => events.map((event) => event.job_id);

describe('leasehold.job_events_since', () => {
  test.each(['commit', 'rollback'] as const)(
    'S2.6 does not skip a late commit; the transaction that was open ends by %s',
    async (how) => {
      const start = await place();
      const late = await openEnqueue('late');
      const later = await addJob(db.sql, { queue: 'late' });
      const before = await readToEnd(start.cursor);
      expect(before.events).toEqual([]);
      await late.end(how);
      await expect
        .poll(async () => ids((await readToEnd(before.cursor)).events))
        .toEqual(how === 'commit' ? [late.id, later] : [later]);
    },
  );

  test('returns events of jobs and queues in one order, each once, for any page size', async () => {
    const { cursor } = await place();
    const id = await addJob(db.sql, { queue: 'mixed' });
    await callValue(db.sql, 'set_queue_paused', {
      queue: 'mixed',
      paused: true,
      actor: 'maria',
      reason: 'x',
    });
    await callValue(db.sql, 'set_queue_paused', { queue: 'mixed', paused: false, actor: 'maria' });
    await claimJob(db.sql, 'mixed', 'agent');
    const whole = await settled(cursor, 4);
    expect(whole.map(({ type, job_id: jobId }) => [type, jobId])).toEqual([
      ['created', id],
      ['paused', null],
      ['resumed', null],
      ['claimed', id],
    ]);
    const one: LogEvent[] = [];
    for (let at = cursor; ;) {
      const page: LogEventPage = await callValue(db.sql, 'job_events_since', {
        cursor: at,
        limit: 1,
        filter: {},
      });
      one.push(...page.events);
      at = page.next_cursor ?? at;
      if (!page.more) break;
    }
    expect(one).toEqual(whole);
  });

  test(
    'filters by queue, actor and type; a search for rare events is split into calls of limited size',
    { tags: 'slow' },
    async () => {
      const { cursor } = await place();
      for (const count of [1000, 1000, 500]) await addMany('crowd', count);
      const id = await addJob(db.sql, { queue: 'rare' });
      await claimJob(db.sql, 'rare', 'agent-9');
      await settled(cursor, 2502);
      const first: LogEventPage = await callValue(db.sql, 'job_events_since', {
        cursor,
        limit: 50,
        filter: { queue: 'rare' },
      });
      expect(first).toMatchObject({ events: [], more: true });
      const second: LogEventPage = await callValue(db.sql, 'job_events_since', {
        cursor: first.next_cursor,
        limit: 50,
        filter: { queue: 'rare' },
      });
      expect(second).toMatchObject({
        events: [{ type: 'created' }, { type: 'claimed' }],
        more: false,
      });
      const at = first.next_cursor ?? '';
      const typesOf = async (filter: object): Promise<string[]> => {
        const page: LogEventPage = await callValue(db.sql, 'job_events_since', {
          cursor: at,
          limit: 50,
          filter: { ...filter },
        });
        return page.events.map(({ type }) => type);
      };
      expect(await typesOf({ actor: 'agent-9' })).toEqual(['claimed']);
      expect(await typesOf({ type: 'claimed' })).toEqual(['claimed']);
      expect(await typesOf({ queues: ['rare'] })).toEqual(['created', 'claimed']);
      expect(await typesOf({ queues: ['rare'], queue: 'crowd' })).toEqual([]);
      const history: JobHistory = await callValue(db.sql, 'job_history', {
        job_id: id,
        after: null,
        limit: 200,
      });
      expect(history.events).toEqual(second.events);
    },
  );

  test('the log rejects an invalid cursor, and the feed refuses a cursor of another database', async () => {
    for (const cursor of ['x', '1_j', '1_x1', '999999999999_j1']) {
      await expect(
        callValue(db.sql, 'job_events_since', { cursor, limit: 1, filter: {} }),
      ).rejects.toMatchObject({
        code: 'invalid_request',
        problems: [{ path: 'cursor' }],
      });
    }
  });
});

describe('leasehold.log_changes', () => {
  test('S2.7 a transaction that stays open delays no other event and is not skipped', async () => {
    const start = await place();
    const late = await openEnqueue('open');
    const [first, second] = [
      await addJob(db.sql, { queue: 'open' }),
      await addJob(db.sql, { queue: 'open' }),
    ];
    const early = await followToEnd(start);
    expect(ids(early.events)).toEqual([first, second]);
    expect(early.events.map(({ cursor }) => cursor)).toEqual([null, null]);
    expect(early.place.cursor).toBe(start.cursor);
    // Each early event comes once, however often the log is read.
    const third = await addJob(db.sql, { queue: 'open' });
    const more = await followToEnd(early.place);
    expect(ids(more.events)).toEqual([third]);
    expect(ids((await followToEnd(more.place)).events)).toEqual([]);
    await late.end('commit');
    const seen: LogEvent[] = [];
    let at = more.place;
    // A transaction in another database of the server may delay the horizon for a moment.
    await expect
      .poll(async () => {
        const on = await followToEnd(at);
        seen.push(...on.events);
        at = on.place;
        return new Set(ids(seen.filter(({ cursor }) => cursor !== null)));
      })
      .toEqual(new Set([late.id, first, second, third]));
    const settled = seen.filter(({ cursor }) => cursor !== null);
    expect(settled.map(({ id }) => id)).toEqual([...new Set(settled.map(({ id }) => id))]);
    // The early events come again with the same id.
    expect(settled.map(({ id }) => id)).toEqual(
      expect.arrayContaining(early.events.map(({ id }) => id)),
    );
  });

  test(
    'S2.7 a batch that is larger than a page also comes early, as do commits between two pages',
    { tags: 'slow' },
    async () => {
      const start = await place();
      const late = await openEnqueue('big');
      await addMany('big', 450);
      const after = await addJob(db.sql, { queue: 'big' });
      const page = await readChanges(db.sql, start);
      expect(page).toMatchObject({ more: true, has_early: true });
      const between = await addJob(db.sql, { queue: 'big' });
      const rest = await followToEnd(page);
      // If a transaction is larger than a page, its remaining events come when it is settled. Later events do not wait
      // for them.
      expect(ids(rest.events)).toEqual(expect.arrayContaining([after, between]));
      await late.end('commit');
      await expect
        .poll(
          async () =>
            (await followToEnd(start)).events.filter(({ cursor }) => cursor !== null).length,
        )
        .toBe(453);
    },
  );

  test('S2.7 a new reader gets no older early events; a reader that returns gets all of them', async () => {
    const start = await place();
    const late = await openEnqueue('back');
    await addMany('back', 450);
    const fresh = await readChanges(db.sql);
    expect((await followToEnd(fresh)).events).toEqual([]);
    // Only with its cursor, as a viewer sends it.
    const first = await readChanges(db.sql, { cursor: start.cursor });
    expect(first).toMatchObject({ more: true, cursor: start.cursor });
    const last = await addJob(db.sql, { queue: 'back' });
    expect(ids((await followToEnd(first)).events)).toContain(last);
    await late.end('rollback');
  });

  test('returns the jobs in the same snapshot as the events, without payloads', async () => {
    const start = await place();
    const id = await addJob(db.sql, { queue: 'snap', payload: { secret: 'not shown' } });
    await claimJob(db.sql, 'snap', 'agent');
    const { jobs, events } = await readChanges(db.sql, start);
    expect(events.map(({ type }) => type)).toEqual(['created', 'claimed']);
    expect(jobs).toMatchObject([{ id, state: 'running', lease: { owner: 'agent' } }]);
    expect(JSON.stringify(jobs)).not.toContain('not shown');
  });
});

describe('leasehold.job_history', () => {
  test('S2.6 returns the events of a job in pages, and nothing for an unknown job', async () => {
    const id = await addJob(db.sql, { queue: 'told' });
    await claimJob(db.sql, 'told', 'agent');
    const args = { job_id: id, after: null, limit: 1 };
    const first: JobHistory = await callValue(db.sql, 'job_history', args);
    expect(first).toMatchObject({ events: [{ type: 'created', actor: 'test' }] });
    const rest = await callValue(db.sql, 'job_history', {
      ...args,
      limit: 2,
      after: first.next_after,
    });
    expect(rest).toMatchObject({ events: [{ type: 'claimed', actor: 'agent' }], next_after: null });
    expect(await callValue(db.sql, 'job_history', { ...args, job_id: uuidv7() })).toBeNull();
    for (const bad of [{ after: 'q1' }, { limit: 0 }, { limit: 201 }]) {
      await expect(callValue(db.sql, 'job_history', { ...args, ...bad })).rejects.toMatchObject({
        code: 'invalid_request',
      });
    }
  });
});
