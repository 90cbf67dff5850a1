import { describe, expect, test } from 'vitest';

import { createBatchedEventFeed } from '../../../functions/platforms/cloudflare/remote.ts';
import { FEED_BATCH_MS, FEED_HINT_TIMEOUT_MS } from '../../../shared/lib/limits.ts';
import { ManualClock } from '../../support/manual-clock.ts';

function world(tell: () => Promise<void>) {
  const time = new ManualClock();
  const tasks: Promise<unknown>[] = [];
  const feed = createBatchedEventFeed({
    clock: time,
    timer: time.timer,
    waitUntil: (task) => void tasks.push(task),
    batch: { waiting: undefined, sentAt: undefined },
    notify: tell,
  });
  return { time, tasks, feed };
}

describe('notifications of one isolate', () => {
  test('the first is sent at once; those shortly after it are combined', async () => {
    let sends = 0;
    const { time, tasks, feed } = world(async () => void (sends += 1));
    feed.changed();
    expect(sends).toBe(1);
    for (let i = 0; i < 50; i += 1) feed.changed();
    await time.advance(FEED_BATCH_MS - 1);
    expect(sends).toBe(1);
    await time.advance(1);
    expect(sends).toBe(2);
    await time.advance(FEED_BATCH_MS);
    expect(sends).toBe(2);
    feed.changed();
    expect(sends).toBe(3);
    await time.advance(10 * FEED_BATCH_MS);
    await Promise.all(tasks);
    expect(time.sleeping).toBe(0);
  });

  test('a notification that arrives while another is being sent is not lost', async () => {
    let sends = 0;
    let release = (): void => undefined;
    const { time, feed } = world(async () => {
      sends += 1;
      if (sends === 1) await new Promise<void>((resolve) => (release = resolve));
    });
    feed.changed();
    feed.changed();
    release();
    await time.advance(FEED_BATCH_MS);
    expect(sends).toBe(2);
  });

  test('if a sender is cut off, the next one takes over, and a feed that hangs is aborted', async () => {
    let sends = 0;
    const { time, tasks, feed } = world(async () => {
      sends += 1;
      await new Promise(() => undefined);
    });
    feed.changed();
    await time.advance(FEED_HINT_TIMEOUT_MS + FEED_BATCH_MS);
    await Promise.all(tasks);
    feed.changed();
    expect(sends).toBe(2);
  });
});
