/** The dashboard's stream against the feeds of Lambda, which must poll. */
import { expect, onTestFinished, test, vi } from 'vitest';

import { QUIET_MS, SharedStream } from '../../../functions/dashboard/client/live-stream.ts';
import { createApp } from '../../../functions/http/app.ts';
import { connect } from '../../../shared/client/connection.ts';
import { createPacedFeed, createSingleBatchFeed } from '../../../shared/history/feed.ts';
import { FEED_PACE_MS } from '../../../shared/lib/limits.ts';
import { useApp } from '../../support/app.ts';
import { waitForStableLog } from '../../support/stable-log.ts';
import { ManualClock } from '../../support/manual-clock.ts';

const app = await useApp();

test.each([
  ['streams', createPacedFeed],
  ['buffers responses', createSingleBatchFeed],
])(
  'on a platform that %s, a quiet dashboard says that it is paused, sends no statement, and catches up when used',
  async (_, createFeed) => {
    const time = new ManualClock(Date.now());
    const { sql } = app.deps();
    const query = vi.spyOn(sql, 'query');
    const feed = createFeed({ ...app.deps(), sql, clock: time, timer: time.timer });
    const page = { state: '', messages: '', usedAt: time.now() };
    const connection = connect({
      url: 'http://dashboard.test',
      ports: { clock: time, timer: time.timer },
      async fetch({ headers: sent, signal }) {
        const headers = Object.fromEntries(sent);
        const request = await app.request('GET', '/v1/events/stream', { headers });
        const answer = await createApp(app.deps({ feed })).fetch(request);
        return new Response(answer.body?.pipeThrough(new TransformStream(), { signal }), answer);
      },
    });
    const stream = new SharedStream(connection, {
      message: (message) => void (page.messages += `${JSON.stringify(message)}\n`),
      state: (state) => void (page.state = state),
      broadcast: () => undefined,
    });
    stream.setVisible(true);
    onTestFinished(() => stream.setVisible(false));
    const within = { interval: 10, timeout: 15_000 };
    const stateLater = (): Promise<string> => time.advance(FEED_PACE_MS).then(() => page.state);
    await expect.poll(() => page.state, within).toBe('live');
    await expect.poll(stateLater, within).toBe('paused');
    expect(time.now() - page.usedAt).toBeGreaterThanOrEqual(QUIET_MS);
    expect(query).toHaveBeenCalled();

    query.mockClear();
    await time.advance(5 * QUIET_MS);
    expect(query).not.toHaveBeenCalled();
    expect(time.sleeping).toBe(0);

    const job = { queue: 'quiet', type: 't', payload: 1 };
    const { body } = await app.call('POST', '/v1/jobs', { body: job });
    await waitForStableLog(sql);
    stream.touch();
    await expect
      .poll(() => page.messages, within)
      .toMatch(new RegExp(`${String(body['id'])}.*overview`, 's'));
    expect(page.state).toBe('live');
  },
);
