/** GET /v1/events/stream, and how the app notifies it of changes. */
import { describe, expect, test } from 'vitest';
import { z } from 'zod';

import { createApp } from '../../../functions/http/app.ts';
import {
  createRemoteFeed,
  parseObjectUrl,
} from '../../../functions/platforms/cloudflare/remote.ts';
import { dispatch } from '../../../shared/dispatch/dispatcher.ts';
import { createStreamResponse } from '../../../shared/history/log.ts';
import type { LogEvent } from '../../../shared/history/schemas.ts';
import { createPacedFeed, createSingleBatchFeed } from '../../../shared/history/feed.ts';
import type { FeedHub } from '../../../shared/history/feed.ts';
import type { LiveFeed, ViewerRequest } from '../../../shared/history/log.ts';
import { defineJob } from '../../../shared/handlers/define-job.ts';
import { createRegistry } from '../../../shared/handlers/registry.ts';
import { FEED_PACE_MS } from '../../../shared/lib/limits.ts';
import { useApp, signToken } from '../../support/app.ts';
import type { CallOptions } from '../../support/app.ts';
import { advanceClock, readClock } from '../../support/clock.ts';
import { waitForStableLog } from '../../support/stable-log.ts';
import { ManualClock } from '../../support/manual-clock.ts';
import { view } from './support/viewer.ts';
import type { TestViewer } from './support/viewer.ts';

const handler = defineJob({
  queue: 'handled',
  type: 't',
  schema: z.unknown(),
  run: () => undefined,
});
const app = await useApp({ jobs: [handler] });

const JOB = { queue: 'routed', type: 't', payload: 1 };

async function watch(options: CallOptions = {}, path = '/v1/events/stream'): Promise<TestViewer> {
  const response = await createApp(app.deps()).fetch(await app.request('GET', path, options));
  expect(response.status).toBe(200);
  const body = response.body as ReadableStream<Uint8Array>;
  const viewer = view(body, { lastEventId: options.headers?.['last-event-id'] });
  await viewer.until(({ messages }) => messages.length > 0);
  return viewer;
}

async function enqueue(queue = JOB.queue): Promise<string> {
  const { body } = await app.call('POST', '/v1/jobs', { body: { ...JOB, queue } });
  return String(body['id']);
}

const allSettled = (): Promise<void> => waitForStableLog(app.deps().sql);

function settledTypes(events: readonly LogEvent[], jobId: string): string[] {
  return events
    .filter((event) => event.job_id === jobId && event.cursor !== null)
    .map(({ type }) => type);
}

describe('GET /v1/events/stream', () => {
  test('sends server-sent events that must not be cached', async () => {
    const response = await createApp(app.deps()).fetch(
      await app.request('GET', '/v1/events/stream'),
    );
    expect(Object.fromEntries(response.headers)).toMatchObject({
      'content-type': 'text/event-stream; charset=utf-8',
      'cache-control': 'no-store, no-transform',
      'x-content-type-options': 'nosniff',
    });
    await response.body?.cancel();
  });

  test('leaves no open stream after a HEAD request', async () => {
    const deps = app.deps();
    const asked = await app.request('HEAD', '/v1/events/stream');
    const response = await createApp(deps).fetch(asked);
    expect(response.headers.get('content-type')).toMatch('text/event-stream');
    expect(response.body).toBeNull();
    expect((deps.platform.feed as FeedHub).viewers).toBe(0);
  });

  test('S2.7 shows the changes of an API call, and accepts Last-Event-ID or a cursor', async () => {
    const viewer = await watch();
    const first = await enqueue();
    await viewer.sees(first, 'created');
    const claimJob = await app.call('POST', '/v1/queues/routed/claims', {
      body: {},
      actor: 'agent',
    });
    expect(claimJob.status).toBe(200);
    expect(await viewer.sees(first, 'claimed')).toMatchObject({ actor: 'agent' });
    await allSettled();
    app.deps().feed.changed();
    await viewer.until(({ events }) => settledTypes(events, first).includes('claimed'));
    const last = viewer.lastEventId() ?? '';
    await viewer.leave();
    const missed = await enqueue();
    const back = await watch({ headers: { 'last-event-id': last } });
    await back.sees(missed);
    const fromCursor = await watch({}, `/v1/events/stream?cursor=${last}`);
    await fromCursor.sees(missed);
    for (const one of [back, fromCursor]) {
      expect(new Set(one.events.map((event) => event.job_id))).toEqual(new Set([missed]));
      await one.leave();
    }
    const lost = await watch({ headers: { 'last-event-id': 'of something else' } });
    expect(lost.messages[0]).toMatchObject({ event: 'reset' });
    await lost.leave();
  });

  test('shows only the queues of the token, and refuses other queues', async () => {
    const limited = await watch({ queues: ['mine'] });
    await enqueue('theirs');
    const mine = await enqueue('mine');
    await limited.sees(mine);
    expect(limited.events.map(({ queue }) => queue)).toEqual(['mine']);
    await limited.leave();
    const asked = { queues: ['mine'] };
    expect((await app.call('GET', '/v1/events/stream?queue=theirs', asked)).status).toBe(403);
    expect((await app.call('GET', '/v1/events?queue=theirs', asked)).status).toBe(403);
    await allSettled();
    const log = await app.call('GET', '/v1/events?limit=200', asked);
    const { events } = log.body as { events: { queue: string }[] };
    expect(new Set(events.map(({ queue }) => queue))).toEqual(new Set(['mine']));
    const at = new Date(await readClock(app.database.pool)).toISOString();
    const dashboard = await app.call('GET', `/v1/dashboard?at=${at}`, asked);
    expect(JSON.stringify(dashboard.body)).not.toContain('theirs');
    const theirs = await enqueue('theirs');
    expect((await app.call('GET', `/v1/jobs/${theirs}/events`, asked)).status).toBe(404);
    expect((await app.call('GET', '/v1/events', { scope: 'work' })).status).toBe(403);
  });

  test('ends when the token expires', { tags: 'slow' }, async () => {
    const expiresAt = Math.floor(Date.now() / 1000) + 2;
    const viewer = await watch({
      scope: null,
      headers: { authorization: `Bearer ${await signToken('read', { expiresAt })}` },
    });
    await viewer.ended();
    expect(Date.now()).toBeGreaterThanOrEqual(expiresAt * 1000);
    expect(viewer.messages.at(-1)).toMatchObject({ event: 'hand_over', data: { reason: 'token' } });
  });
});

describe('notifications', () => {
  /** Counts the notifications that some work causes. */
  async function hintsOf(run: (feed: LiveFeed) => Promise<unknown>): Promise<number> {
    let hints = 0;
    await run({
      ...app.deps().feed,
      changed: () => (hints += 1),
      open: async () => new ReadableStream(),
    });
    await app.backgroundDone();
    return hints;
  }
  const calls = (method: string, path: string, options?: CallOptions) => async (feed: LiveFeed) =>
    await app.callApp({ deps: app.deps({ feed }) }, await app.request(method, path, options));

  test('come after each change, and only after a change', async () => {
    expect(await hintsOf(calls('POST', '/v1/jobs', { body: JOB }))).toBe(1);
    expect(await hintsOf(calls('PUT', '/v1/queues/routed', { body: { weight: 2 } }))).toBe(1);
    expect(await hintsOf(calls('GET', '/v1/jobs'))).toBe(0);
    expect(await hintsOf(calls('POST', '/v1/jobs', { body: { queue: '' } }))).toBe(0);
    expect(await hintsOf(calls('POST', '/v1/jobs', { body: JOB, scope: 'read' }))).toBe(0);
  });

  test(
    'come at each step of a job that runs here, not only at its end',
    { tags: 'slow' },
    async () => {
      await enqueue('handled');
      // After the claim, after the completion, and after the response.
      const work = calls('POST', '/v1/work', { body: { queue: 'handled' } });
      expect(await hintsOf(work)).toBe(3);
      await enqueue('beating');
      const beaten = Promise.withResolvers<void>();
      const job = defineJob({
        queue: 'beating',
        type: 't',
        schema: z.unknown(),
        lease: '3 s',
        run: () => beaten.promise,
      });
      // The handler ends only after two hints: those of its claim and of its first heartbeat.
      let hints = 0;
      const feed = {
        ...app.deps().feed,
        changed: () => {
          if (++hints === 2) beaten.resolve();
        },
      };
      const request = await app.request('POST', '/v1/work', { body: { queue: 'beating' } });
      const deps = app.deps({ feed, handlers: createRegistry([job]) });
      expect((await app.callApp({ deps }, request)).body).toMatchObject({ outcome: 'succeeded' });
    },
  );

  test('come when the dispatcher ends an expired lease in a queue of external workers', async () => {
    await app.call('PUT', '/v1/queues/pulled', { body: { delivery: 'pull' } });
    await enqueue('pulled');
    await app.call('POST', '/v1/queues/pulled/claims', { body: { lease_seconds: 5 } });
    await allSettled();
    await dispatch(app.deps());
    expect(await hintsOf((feed) => dispatch(app.deps({ feed })))).toBe(0);
    await advanceClock(app.database.pool, '5 s');
    expect(await hintsOf((feed) => dispatch(app.deps({ feed })))).toBe(1);
  });
});

describe('feeds on other platforms', () => {
  test('without notifications, the log is read at a fixed interval while there are viewers', async () => {
    const time = new ManualClock(Date.now());
    const feed = createPacedFeed({ ...app.deps(), clock: time, timer: time.timer });
    const viewer = view(await feed.open({}));
    await viewer.until(({ messages }) => messages.length > 0);
    const id = await enqueue();
    await time.advance(FEED_PACE_MS - 1);
    expect(viewer.events).toEqual([]);
    await time.advance(1);
    await viewer.sees(id);
    await viewer.until(({ messages }) => messages.at(-1)?.event === 'overview');
    await viewer.leave();
    const before = app.http.endpoint.requests;
    await time.advance(10 * FEED_PACE_MS);
    expect(app.http.endpoint.requests).toBe(before);
    expect(time.sleeping).toBe(0);
  });

  test('S2.7 if the platform buffers responses, a stream sends the missed events and ends', async () => {
    const feed = createSingleBatchFeed(app.deps());
    const open = async (request: ViewerRequest): Promise<TestViewer> => {
      const viewer = view(await feed.open(request), { lastEventId: request.cursor });
      await viewer.ended();
      expect(viewer.messages.at(-1)).toMatchObject({ event: 'hand_over' });
      expect(viewer.retryMs()).toBe(FEED_PACE_MS);
      return viewer;
    };
    await allSettled();
    const first = await open({});
    expect(first.events).toEqual([]);
    const missed = [await enqueue(), await enqueue()];
    await allSettled();
    const next = await open({ cursor: first.lastEventId() ?? '' });
    expect(next.events.map((event) => event.job_id)).toEqual(missed);
    const last = await open({ cursor: next.lastEventId() ?? '' });
    expect(last.events).toEqual([]);
    expect((await open({ cursor: '999999999999_j1' })).messages[0]).toMatchObject({
      event: 'reset',
    });
    expect((await open({ lost: true })).messages[0]).toMatchObject({ event: 'reset' });
  });

  test('if another object reads the log, a stream does not query the database, not even at its start', async () => {
    const asked: ViewerRequest[] = [];
    const feed = createRemoteFeed(app.deps().feed, async (address) => {
      asked.push(parseObjectUrl(address) as ViewerRequest);
      return createStreamResponse(new ReadableStream());
    });
    const deps = app.deps({ feed, schema: { verified: false } });
    const before = app.http.endpoint.requests;
    const response = await createApp(deps).fetch(await app.request('GET', '/v1/events/stream'));
    expect(response.status).toBe(200);
    expect(asked).toMatchObject([{ actor: 'route-tests' }]);
    expect(app.http.endpoint.requests).toBe(before);
    await response.body?.cancel();
  });

  test('the settings of a viewer survive being sent in a URL', async () => {
    const viewers: ViewerRequest[] = [
      {},
      { actor: 'ann & bob', cursor: '12_j7', queue: 'a b&c', endsAt: 1_900_000_000_000 },
      { lost: true, queues: [] },
      { queues: ['x', 'ü,y'] },
    ];
    const seen: ViewerRequest[] = [];
    const feed = createRemoteFeed({ changed: () => undefined }, async (address) => {
      seen.push(parseObjectUrl(address) as ViewerRequest);
      return createStreamResponse(new ReadableStream());
    });
    for (const viewer of viewers) await feed.open(viewer);
    expect(seen).toEqual(viewers);
    const broken = createRemoteFeed(
      { changed: () => undefined },
      async () => new Response('', { status: 500 }),
    );
    await expect(broken.open({})).rejects.toThrow('returned no stream');
  });
});
