/** One reader of the log serves all viewers. These tests check that viewers miss nothing, and count the queries. */
import { describe, expect, test } from 'vitest';

import { callValue } from '../../../shared/database/call-sql.ts';
import { FeedHub } from '../../../shared/history/feed.ts';
import { readChanges } from '../../../shared/history/changes.ts';
import type { FeedHubOptions } from '../../../shared/history/feed.ts';
import type { ViewerRequest } from '../../../shared/history/log.ts';
import { enqueueBatch } from '../../../shared/jobs/enqueue.ts';
import type { JsonObject } from '../../../shared/lib/json.ts';
import {
  MAX_RECONNECT_MS,
  MIN_RECONNECT_MS,
  STREAM_HEARTBEAT_MS,
} from '../../../shared/lib/limits.ts';
import { webClock, webTimer } from '../../../shared/lib/web-ports.ts';
import { createSteppedTime } from '../../api/support/stepped-time.ts';
import { useApp } from '../../support/app.ts';
import { addJob, newJob } from '../../support/sql/lease-core.ts';
import { waitForStableLog } from '../../support/stable-log.ts';
import type { TestViewer } from './support/viewer.ts';
import { view } from './support/viewer.ts';

const app = await useApp();
const { sql } = app.http;
const { log } = app;

interface TestHub {
  readonly hub: FeedHub;
  /** Number of reads of the log and of the overview so far. */
  readonly reads: { changes: number; overviews: number };
  watch(request?: ViewerRequest): Promise<TestViewer>;
}

function createHub(options: Partial<FeedHubOptions> = {}): TestHub {
  const reads = { changes: 0, overviews: 0 };
  const hub = new FeedHub({
    clock: webClock,
    timer: webTimer,
    random: { next: () => 0.5 },
    log,
    read: async (place) => {
      reads.changes += 1;
      return await readChanges(sql, place);
    },
    overview: async () => {
      reads.overviews += 1;
      return (await callValue(sql, 'overview', {})) as JsonObject;
    },
    ...options,
  });
  return {
    hub,
    reads,
    watch: async (request = {}) => {
      const viewer = view(await hub.open(request), { lastEventId: request.cursor });
      await viewer.until(({ messages }) => messages.length > 0);
      return viewer;
    },
  };
}

/** Adds a job and notifies the feed. */
async function addAndNotify({ hub }: TestHub, queue = 'live'): Promise<string> {
  const id = await addJob(sql, { queue });
  hub.changed();
  return id;
}

/** Jobs whose creation a viewer has seen. Early events come twice, with the same id. */
const created = (viewer: TestViewer): (string | null)[] => [
  ...new Map(
    viewer.events.filter(({ type }) => type === 'created').map((event) => [event.id, event.job_id]),
  ).values(),
];

describe('a feed with viewers', () => {
  test(
    'S2.7 runs the same queries for 200 viewers as for one',
    { tags: 'slow', timeout: 60_000 },
    async () => {
      const feed = createHub({
        overview: async () => ({ queues: [] }),
        // Another test may have a transaction open in the server, which would cause more queries.
        read: async (place) => ({
          ...(await readChanges(sql, place)),
          has_early: false,
        }),
      });
      const readsOf = async (viewers: readonly TestViewer[]): Promise<number> => {
        const before = app.http.endpoint.requests;
        for (let round = 0; round < 3; round += 1) {
          const id = await addAndNotify(feed);
          await Promise.all(viewers.map((viewer) => viewer.sees(id)));
        }
        return app.http.endpoint.requests - before;
      };
      const one = await feed.watch();
      const alone = await readsOf([one]);
      const before = app.http.endpoint.requests;
      const many = await Promise.all(Array.from({ length: 199 }, async () => await feed.watch()));
      expect(app.http.endpoint.requests - before).toBe(0);
      const together = await readsOf([one, ...many]);
      // One query adds the job, and one reads the log after the notification.
      expect(alone).toBe(2 * 3);
      expect(together).toBe(2 * 3);
      for (const viewer of many) {
        expect(created(viewer)).toEqual(expect.arrayContaining(created(one).slice(3)));
      }
      await Promise.all([one, ...many].map((viewer) => viewer.leave()));
    },
  );

  test('S2.7 runs no query without a notification, and none after all viewers have left', async () => {
    const feed = createHub({ overview: async () => ({ queues: [] }) });
    await addJob(sql, { queue: 'live' });
    feed.hub.changed();
    expect(feed.reads.changes).toBe(0);
    const viewer = await feed.watch();
    await viewer.sees(await addAndNotify(feed));
    const read = feed.reads.changes;
    await viewer.leave();
    expect(feed.hub.viewers).toBe(0);
    await addAndNotify(feed);
    expect(feed.reads.changes).toBe(read);
  });

  test(
    'S2.7 runs no query when a viewer returns to a dashboard without changes',
    { tags: 'slow' },
    async () => {
      const feed = createHub({ overview: async () => ({ queues: [] }) });
      const first = await feed.watch();
      const start = first.lastEventId();
      await first.sees(await addAndNotify(feed));
      // While another test has a transaction open, the event comes early. The feed then reads again until the event has a
      // cursor.
      await first.until(() => first.lastEventId() !== start);
      const cursor = first.lastEventId() ?? '';
      await first.leave();
      const read = feed.reads.changes;
      const back = await feed.watch({ cursor });
      await back.leave();
      const other = await feed.watch();
      await other.leave();
      expect(feed.reads.changes).toBe(read);
      // Changes without a viewer are not missed.
      const missed = await addAndNotify(feed);
      const again = await feed.watch({ cursor });
      await again.sees(missed);
      await again.leave();
    },
  );

  test('starts a new stream at the present, and sends its cursor first', async () => {
    const feed = createHub();
    const earlier = await addJob(sql, { queue: 'live' });
    await waitForStableLog(sql);
    const viewer = await feed.watch();
    expect(viewer.messages[0]).toMatchObject({ event: 'change', data: { events: [], jobs: [] } });
    expect(viewer.messages[0]?.id).toMatch(/^\d+_j0$/);
    const id = await addAndNotify(feed);
    expect(await viewer.sees(id)).toMatchObject({ queue: 'live', actor: 'test' });
    expect(created(viewer)).not.toContain(earlier);
    const change = viewer.messages.find(
      ({ event, data }) => event === 'change' && JSON.stringify(data).includes(id),
    );
    expect(change?.data).toMatchObject({ jobs: [{ id, state: 'queued', queue: 'live' }] });
    expect(JSON.stringify(change?.data)).not.toContain('a@example.com');
    await viewer.leave();
  });

  test(
    'S2.7 sends missed events in order to a viewer that returns, from memory if possible',
    { tags: 'slow' },
    async () => {
      const feed = createHub();
      const stays = await feed.watch();
      const cut = await feed.watch();
      const seen = await addAndNotify(feed);
      await waitForStableLog(sql);
      feed.hub.changed();
      await cut.settles(seen);
      const cursor = cut.lastEventId() ?? '';
      await cut.leave();
      const missed = [];
      for (let i = 0; i < 3; i += 1) {
        missed.push(await addAndNotify(feed));
        await stays.sees(missed.at(-1) ?? '');
      }
      const before = feed.reads.changes;
      const back = await feed.watch({ cursor });
      await back.sees(missed[2] ?? '');
      expect(feed.reads.changes).toBe(before);
      const next = await addAndNotify(feed);
      await back.sees(next);
      expect(created(back)).toEqual([...missed, next]);
      await Promise.all([stays.leave(), back.leave()]);
    },
  );

  test('S2.7 reads missed events from the log, page by page, when it has none in memory', async () => {
    const first = createHub();
    const viewer = await first.watch();
    const seen = await addAndNotify(first);
    await waitForStableLog(sql);
    first.hub.changed();
    await viewer.settles(seen);
    const cursor = viewer.lastEventId() ?? '';
    await viewer.leave();
    const jobs = Array.from({ length: 450 }, () => newJob({ queue: 'live' }));
    for (let at = 0; at < jobs.length; at += 50)
      await enqueueBatch(sql, { jobs: jobs.slice(at, at + 50), actor: 'test' });
    const missed = jobs.map(({ id }) => id);
    await waitForStableLog(sql);
    const feed = createHub();
    const [a, b] = await Promise.all([feed.watch({ cursor }), feed.watch({ cursor })]);
    // More changes happen while the viewers catch up.
    const live = await addAndNotify(feed);
    await Promise.all([a?.sees(live), b?.sees(live)]);
    for (const back of [a, b]) {
      expect(created(back as TestViewer)).toEqual([...missed, live]);
    }
    // The end of the log, three pages for both viewers, and one query for the change.
    expect(feed.reads.changes).toBeLessThanOrEqual(6);
    await Promise.all([a?.leave(), b?.leave()]);
  });

  test('shows each viewer only its own queues, in changes and in overviews', async () => {
    const feed = createHub();
    const all = await feed.watch();
    const limited = await feed.watch({ queues: ['mine', 'ours'] });
    const narrow = await feed.watch({ queues: ['mine', 'ours'], queue: 'ours' });
    const theirs = await addAndNotify(feed, 'theirs');
    await app.database.pool.query(
      `select leasehold.quarantine_job($1, 'theirs', '22000', 'broken')`,
      [theirs],
    );
    const mine = await addAndNotify(feed, 'mine');
    const ours = await addAndNotify(feed, 'ours');
    await Promise.all([all.sees(ours), limited.sees(ours), narrow.sees(ours)]);
    expect(created(all)).toHaveLength(3);
    expect(created(limited)).toEqual([mine, ours]);
    expect(created(narrow)).toEqual([ours]);
    const shown = async (viewer: TestViewer): Promise<unknown> => {
      await viewer.until(({ messages }) => overviewNames(messages.at(-1)).includes('ours'));
      return overviewNames(viewer.messages.at(-1));
    };
    expect(await shown(limited)).toEqual(expect.not.arrayContaining(['theirs']));
    expect(await shown(narrow)).toEqual(['ours']);
    const text = JSON.stringify([...limited.messages, ...narrow.messages]);
    expect(text).not.toContain('theirs');
    await Promise.all([all, limited, narrow].map((viewer) => viewer.leave()));
  });

  test(
    'answers a cursor of another database with a reset, and continues from the present',
    { tags: 'slow' },
    async () => {
      const feed = createHub();
      for (const request of [{ cursor: '999999999999_j1' }, { lost: true }] as ViewerRequest[]) {
        await waitForStableLog(sql);
        const viewer = await feed.watch(request);
        expect(viewer.messages[0]).toMatchObject({ event: 'reset' });
        const id = await addAndNotify(feed);
        await viewer.sees(id);
        expect(created(viewer)).toEqual([id]);
        await viewer.leave();
      }
    },
  );

  test(
    'does not show a new viewer the early events of a transaction that others saw',
    { tags: 'slow' },
    async () => {
      const open = await app.database.pool.connect();
      await open.query('begin');
      await open.query('select pg_catalog.pg_current_xact_id()');
      const feed = createHub();
      const before = await feed.watch();
      await before.sees(await addAndNotify(feed));
      await before.leave();
      await open.query('commit');
      open.release();
      await waitForStableLog(sql);
      const after = await feed.watch();
      const id = await addAndNotify(feed);
      await after.sees(id);
      expect(created(after)).toEqual([id]);
      await after.leave();
    },
  );

  test(
    'repeats a failed query; no viewer misses an event or is disconnected',
    { tags: 'slow' },
    async () => {
      const feed = createHub();
      const viewer = await feed.watch();
      app.http.endpoint.faults.next({ kind: 'sql_error', code: 'XX000' }, { match: /log_changes/ });
      const id = await addAndNotify(feed);
      await viewer.sees(id);
      expect(log.events).toContain('live_feed_failed');
      await viewer.leave();
    },
  );
});

describe('the end of a stream', () => {
  test('comes after a fixed time, with a hand-over and the time to reconnect; heartbeats come until then', async () => {
    const time = createSteppedTime();
    const feed = createHub({ ...time, maxStreamMs: 2.5 * STREAM_HEARTBEAT_MS });
    const viewer = await feed.watch();
    for (const beats of [1, 2]) {
      const pause = await time.nextPause();
      expect(pause.milliseconds).toBeLessThanOrEqual(STREAM_HEARTBEAT_MS);
      pause.end();
      await viewer.until((seen) => seen.comments() === beats);
    }
    (await time.nextPause()).end();
    await viewer.ended();
    expect(viewer.messages.at(-1)).toMatchObject({ event: 'hand_over', data: { reason: 'time' } });
    expect(viewer.retryMs()).toBe((MIN_RECONNECT_MS + MAX_RECONNECT_MS) / 2);
    expect(feed.hub.viewers).toBe(0);
  });

  test('comes when the token expires', async () => {
    const time = createSteppedTime();
    const feed = createHub(time);
    const viewer = await feed.watch({ endsAt: time.clock.now() + 4000 });
    const pause = await time.nextPause();
    expect(pause.milliseconds).toBe(4000);
    pause.end();
    await viewer.ended();
    expect(viewer.messages.at(-1)).toMatchObject({ event: 'hand_over', data: { reason: 'token' } });
  });
});

function overviewNames(message: { event: string; data: unknown } | undefined): string[] {
  if (message?.event !== 'overview') return [];
  return (message.data as { queues: { name: string }[] }).queues.map(({ name }) => name);
}
