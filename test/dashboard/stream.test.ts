/** How the tabs of a browser share the stream. */
import { expect, onTestFinished, test } from 'vitest';

import { SharedStream } from '../../functions/dashboard/client/live-stream.ts';
import { connect } from '../../shared/client/connection.ts';
import { SILENCE_MS } from '../../shared/client/follow-log.ts';
import { ManualClock } from '../support/manual-clock.ts';

/** Tabs of one browser. Each stream of their server sends one overview with the cursor `7_j1`, and stays open. */
function createBrowser() {
  const time = new ManualClock(1_000_000_000);
  const requests: Request[] = [];
  const tabs = new Set<SharedStream>();
  const server = { status: 200 };
  const connection = connect({
    url: 'http://dashboard.test',
    ports: { clock: time, timer: time.timer },
    async fetch(request) {
      requests.push(request);
      if (server.status !== 200) return new Response('', server);
      const first = new TextEncoder().encode('event: overview\nid: 7_j1\ndata: {}\n\n');
      const body = new ReadableStream({ start: (controller) => controller.enqueue(first) });
      return new Response(body, { headers: { 'content-type': 'text/event-stream' } });
    },
  });
  const openTab = () => {
    const seen = { state: '', resets: 0, overviews: 0 };
    const stream: SharedStream = new SharedStream(connection, {
      message({ kind }) {
        if (kind === 'reset') seen.resets += 1;
        if (kind === 'overview') seen.overviews += 1;
      },
      state: (state) => void (seen.state = state),
      broadcast(broadcast) {
        if (!tabs.has(stream)) return;
        for (const tab of tabs) if (tab !== stream) queueMicrotask(() => tab.receive(broadcast));
      },
    });
    tabs.add(stream);
    stream.setVisible(true);
    onTestFinished(() => stream.setVisible(false));
    return { stream, seen };
  };
  /** The cursor at which each open stream has started. */
  const open = (): (string | null)[] =>
    requests
      .filter(({ signal }) => !signal.aborted)
      .map(({ headers }) => headers.get('last-event-id'));
  return { time, server, tabs, openTab, open };
}

test('a hidden tab has no stream, and continues at its cursor without loading again', async () => {
  const { openTab, open } = createBrowser();
  const { stream, seen } = openTab();
  await expect.poll(() => seen.overviews).toBe(1);
  stream.setVisible(false);
  expect(open()).toEqual([]);
  stream.setVisible(true);
  await expect.poll(() => seen).toEqual({ state: 'live', resets: 1, overviews: 2 });
  expect(open()).toEqual(['7_j1']);
});

test('tabs that open at the same moment keep one stream, and one takes over when the leader crashes', async () => {
  const { time, tabs, openTab, open } = createBrowser();
  const [first, second] = [openTab(), openTab()];
  await expect.poll(() => [first.seen.state, second.seen.state]).toEqual(['live', 'live']);
  expect(open()).toHaveLength(1);

  await time.advance(10);
  const { resets } = first.seen;
  const leader = openTab();
  // The new stream does not start at the cursor of the other tabs.
  await expect.poll(() => first.seen.resets).toBe(resets + 1);
  await expect.poll(() => leader.seen.overviews).toBe(1);
  tabs.delete(leader.stream);
  leader.stream.setVisible(false);
  first.stream.checkLeader();
  await time.advance(SILENCE_MS + 1);
  expect(open()).toEqual([]);
  first.stream.checkLeader();
  await expect.poll(open).toEqual(['7_j1']);
});

test.each([503, 403])(
  'after status %i, the tab says that the connection is lost, and tries again',
  async (status) => {
    const { time, server, openTab } = createBrowser();
    server.status = status;
    const { seen } = openTab();
    await expect.poll(() => seen).toMatchObject({ state: 'lost', resets: 0 });
    server.status = 200;
    await expect
      .poll(() => time.advance(15_000).then(() => seen))
      .toMatchObject({ state: 'live', resets: 1 });
  },
);
