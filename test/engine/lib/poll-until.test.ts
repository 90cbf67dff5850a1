import { expect, test } from 'vitest';

import { pollUntil } from '../../../shared/lib/async.ts';
import { ManualClock } from '../../support/manual-clock.ts';

function startPolling(seconds: number, look: (at: number) => string | undefined) {
  const time = new ManualClock();
  const beganAt = time.now();
  const looks: number[] = [];
  const abort = new AbortController();
  const done = pollUntil(
    { clock: time, timer: time.timer },
    { deadlineMs: beganAt + seconds * 1000, signal: abort.signal },
    async () => {
      looks.push(time.now() - beganAt);
      return look(time.now() - beganAt);
    },
  );
  return { time, looks, abort, done };
}

test('pollUntil checks at growing intervals, and a last time at the deadline', async () => {
  const { time, looks, done } = startPolling(10, () => undefined);
  await time.advance(20_000);
  expect(await done).toBeUndefined();
  expect(looks).toEqual([0, 500, 1250, 2375, 4062.5, 6062.5, 8062.5, 10_000]);
  expect(time.sleeping).toBe(0);
});

test('pollUntil returns what it finds', async () => {
  const { time, looks, done } = startPolling(10, (at) => (at >= 1000 ? 'there' : undefined));
  await time.advance(5000);
  expect(await done).toBe('there');
  expect(looks).toEqual([0, 500, 1250]);
});

test('pollUntil checks once when there is no time to wait', async () => {
  const { looks, done } = startPolling(0, () => undefined);
  expect(await done).toBeUndefined();
  expect(looks).toEqual([0]);
});

test('pollUntil stops when it is aborted', async () => {
  const { time, looks, abort, done } = startPolling(10, () => undefined);
  await time.advance(600);
  abort.abort();
  expect(await done).toBeUndefined();
  expect(looks).toEqual([0, 500]);
  expect(time.sleeping).toBe(0);
});
