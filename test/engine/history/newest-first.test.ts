/** Reads the event log from newest to oldest, including events that are not settled yet. */
import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { callValue } from '../../../shared/database/call-sql.ts';
import type { LogEventPage } from '../../../shared/api/history.ts';
import type { LogEvent } from '../../../shared/history/schemas.ts';
import { useApp } from '../../support/app.ts';
import { addJob, claimJob } from '../../support/sql/lease-core.ts';
import { waitForStableLog } from '../../support/stable-log.ts';

const app = await useApp();
const db = app.database;

/** Reads the whole log backwards. Returns the events and the number of pages. */
async function backwards(query: {
  readonly limit: number;
}): Promise<{ readonly events: LogEvent[]; readonly pages: number }> {
  const { limit, ...filter } = query;
  const events: LogEvent[] = [];
  let cursor: string | null = null;
  for (let pages = 1; ; pages += 1) {
    const page: LogEventPage = await callValue(db.sql, 'job_events_before', {
      cursor,
      filter,
      limit,
    });
    events.push(...page.events);
    cursor = page.next_cursor;
    if (cursor === null) return { events, pages };
  }
}

describe('leasehold.job_events_before', () => {
  test('S2.6 returns the log in reverse, for any page size, with each event of jobs and queues once', async () => {
    for (const name of ['one', 'two', 'three']) {
      await addJob(db.sql, { queue: name });
      await callValue(db.sql, 'set_queue_paused', {
        queue: name,
        paused: true,
        actor: 'maria',
        reason: 'x',
      });
      await callValue(db.sql, 'set_queue_paused', { queue: name, paused: false, actor: 'maria' });
      await claimJob(db.sql, name, 'agent');
    }
    // Write to both logs in one transaction.
    await db.pool.query(`select leasehold.enqueue(leasehold.new_job_id(), 'both', 't', '1'),
      leasehold.set_queue_paused('one', true, 'maria', null)`);
    // Another transaction in the server may delay the horizon for a moment.
    const forwards = async (): Promise<LogEvent[]> =>
      (
        await callValue<'job_events_since', LogEventPage>(db.sql, 'job_events_since', {
          limit: 200,
          cursor: null,
          filter: {},
        })
      ).events.toReversed();
    await expect.poll(async () => (await forwards()).length).toBeGreaterThanOrEqual(14);
    for (const limit of [1, 3, 200]) {
      expect((await backwards({ limit })).events).toEqual(await forwards());
    }
  });

  test('returns events after an open transaction at once, without a cursor', async () => {
    await addJob(db.sql, { queue: 'settled' });
    await waitForStableLog(db.sql);
    const holder = await db.pool.connect();
    await holder.query('begin');
    const late = uuidv7();
    await holder.query(`select leasehold.enqueue($1, 'held back', 't', '1')`, [late]);
    const early = await addJob(db.sql, { queue: 'early' });
    const [first] = (
      await callValue<'job_events_before', LogEventPage>(db.sql, 'job_events_before', {
        limit: 1,
        cursor: null,
        filter: {},
      })
    ).events;
    expect(first).toMatchObject({ job_id: early, cursor: null });
    // Its position still leads to older events.
    const whole = await backwards({ limit: 1 });
    expect(whole.events.map(({ job_id: id }) => id)).not.toContain(late);
    expect(whole.events.at(-1)?.cursor).not.toBeNull();
    await holder.query('commit');
    holder.release();
    const { events }: LogEventPage = await callValue(db.sql, 'job_events_before', {
      limit: 2,
      cursor: null,
      filter: {},
    });
    expect(events.map(({ job_id: id }) => id)).toEqual([early, late]);
  });

  test('filters by queue, actor and type; a search for rare events is split into calls of limited size', async () => {
    const id = await addJob(db.sql, { queue: 'rare' });
    await claimJob(db.sql, 'rare', 'agent-9');
    for (const count of [1000, 1000, 10]) {
      await db.pool.query(
        `select leasehold.enqueue_batch((
           select jsonb_agg(jsonb_build_object('id', leasehold.new_job_id(), 'queue', 'crowd', 'type', 't', 'payload', 1))
           from generate_series(1, $1)
         ), 'test')`,
        [count],
      );
    }
    const first: LogEventPage = await callValue(db.sql, 'job_events_before', {
      limit: 50,
      cursor: null,
      filter: { queue: 'rare' },
    });
    expect(first.events).toEqual([]);
    const cursor = first.next_cursor;
    const second: LogEventPage = await callValue(db.sql, 'job_events_before', {
      cursor,
      limit: 50,
      filter: { queue: 'rare' },
    });
    expect(second.next_cursor).toBeNull();
    const found = second.events.map(({ type, job_id: jobId }) => [type, jobId]);
    expect(found).toEqual([
      ['claimed', id],
      ['created', id],
    ]);
    const typesOf = async (filter: object): Promise<string[]> =>
      (await backwards({ limit: 50, ...filter })).events.map(({ type }) => type);
    expect(await typesOf({ actor: 'agent-9' })).toEqual(['claimed']);
    expect(await typesOf({ queue: 'rare', type: 'created' })).toEqual(['created']);
    expect(await typesOf({ queues: ['rare'] })).toEqual(['claimed', 'created']);
    expect(await typesOf({ queues: ['rare'], queue: 'crowd' })).toEqual([]);
    const [newest] = (
      await callValue<'job_events_before', LogEventPage>(db.sql, 'job_events_before', {
        limit: 1,
        cursor: null,
        filter: {},
      })
    ).events;
    const one: LogEventPage = await callValue(db.sql, 'job_events_before', {
      limit: 1,
      cursor: null,
      filter: { type: 'claimed', queue: 'rare' },
    });
    expect(newest?.queue).toBe('crowd');
    expect(one.events).toEqual([]);
  });

  test('refuses an invalid cursor, a cursor of another database, and a limit out of range', async () => {
    for (const cursor of ['x', '1_j', '1_x1', '999999999999_j1']) {
      await expect(
        callValue(db.sql, 'job_events_before', { cursor, limit: 1, filter: {} }),
      ).rejects.toMatchObject({
        code: 'invalid_request',
        problems: [{ path: 'cursor' }],
      });
    }
    for (const limit of [0, 201]) {
      await expect(
        callValue(db.sql, 'job_events_before', { limit, cursor: null, filter: {} }),
      ).rejects.toMatchObject({
        code: 'invalid_request',
        problems: [{ path: 'limit' }],
      });
    }
  });
});

test('GET /v1/events with order=newest returns the newest events first, only for the queues of the token', async () => {
  const job = { queue: 'mine', type: 't', payload: 1 };
  await app.call('POST', '/v1/jobs', { body: job });
  await app.call('POST', '/v1/jobs', { body: { ...job, queue: 'theirs' } });
  await app.call('POST', '/v1/queues/mine/pause', { body: {} });
  await waitForStableLog(app.deps().sql);
  const read = async (query: string, options = {}): Promise<unknown> =>
    (await app.call('GET', `/v1/events?order=newest${query}`, options)).body;
  expect(await read('')).toMatchObject({
    events: [{ type: 'paused' }, { queue: 'theirs' }, { type: 'created', queue: 'mine' }],
    next_cursor: null,
    more: false,
  });
  const first = (await read('&limit=1')) as { readonly next_cursor: string };
  expect(first).toMatchObject({ events: [{ type: 'paused' }], more: true });
  expect(await read(`&limit=1&cursor=${first.next_cursor}`)).toMatchObject({
    events: [{ queue: 'theirs' }],
    more: true,
  });
  const limited = { queues: ['mine'] };
  expect(await read('', limited)).toMatchObject({
    events: [{ type: 'paused' }, { type: 'created', queue: 'mine' }],
  });
  expect((await app.call('GET', '/v1/events?order=newest&queue=theirs', limited)).status).toBe(403);
  expect((await app.call('GET', '/v1/events?order=up')).body).toMatchObject({
    code: 'invalid_request',
    detail: expect.stringContaining('order') as unknown,
  });
});
