import { describe, expect, test } from 'vitest';

import { describeEvent } from '../../functions/dashboard/client/event-log.ts';
import {
  byNeed,
  hasFinishedLately,
  total,
  withSwitches,
} from '../../functions/dashboard/client/health.ts';
import { LOG_EVENT_TYPES } from '../../shared/history/event-types.ts';
import type { Overview, QueueOverview } from '../../shared/queues/schemas.ts';
import type { Stats } from '../../shared/api/stats.ts';
import { logEvent } from './support.ts';

const NOW = Date.parse('2030-05-17T12:00:00Z');
const count = (n: number, capped = false) => ({ count: n, capped });
const queue = (dueForSeconds: number | null, more: Partial<QueueOverview> = {}): QueueOverview =>
  ({
    name: 'emails',
    paused: null,
    running: count(0),
    dead: count(0),
    escalated: count(0),
    oldest_due_at:
      dueForSeconds === null ? null : new Date(NOW - dueForSeconds * 1000).toISOString(),
    ...more,
  }) as QueueOverview;

describe('the health of a queue', () => {
  test('a queue whose last attempt ended a minute ago is not idle', () => {
    const hour = {
      from: '2030-05-17T11:56:00Z',
      step_seconds: 60,
      parts: [{ name: 'emails', done: [0, 0, 11, 0] }],
    } as Stats;
    expect(hasFinishedLately(queue(null), hour, NOW)).toBe(true);
    expect(hasFinishedLately(queue(null), hour, NOW + 5 * 60_000)).toBe(false);
  });

  test('queues are sorted by their worst problem, then busy ones first, then by name', () => {
    const queues = [
      queue(null, { name: 'b' }),
      queue(5, { name: 'deep' }),
      queue(null, { name: 'a' }),
      queue(null, { name: 'dead', dead: count(1) }),
      queue(900, { name: 'older' }),
      queue(500, { name: 'old' }),
    ];
    const seen = {
      problems: ['dead', 'older', 'dead', 'old'].map((name) => ({ queue: name })),
    } as Overview;
    expect(
      queues
        .toSorted(byNeed(seen, () => false))
        .map(({ name }) => name)
        .join(' '),
    ).toBe('dead older old a b deep');
    const withBusy = queues.toSorted(byNeed(seen, ({ name }) => name === 'deep'));
    expect(withBusy.map(({ name }) => name).join(' ')).toBe('dead older old deep a b');
  });

  test('counts are added, and the sum still shows when there are more', () => {
    expect(total([count(2), count(1000, true)])).toEqual({ count: 1002, capped: true });
  });

  test('a pause appears with its event, and other events do not change the overview', () => {
    const seen = {
      at: '',
      queues: [queue(1), queue(1, { name: 'other' })],
      left_out: 0,
    } as Overview;
    const at = '2030-05-17T12:00:00Z';
    const paused = withSwitches(seen, [
      logEvent('q1', { type: 'paused', at, actor: 'anna', details: { reason: 'stocktaking' } }),
    ]);
    expect(paused.queues[0]?.paused).toEqual({ since: at, by: 'anna', reason: 'stocktaking' });
    expect(paused.queues[1]?.paused).toBeNull();
    expect(
      withSwitches(paused, [logEvent('q2', { type: 'resumed' })]).queues[0]?.paused,
    ).toBeNull();
    expect(withSwitches(seen, [logEvent('j1')])).toBe(seen);
  });
});

describe('descriptions of events', () => {
  test.each(LOG_EVENT_TYPES)('%s has its own description', (type) => {
    expect(describeEvent({ type, details: null }).what).not.toMatch(/^[a-z]|_/);
  });

  test('include the details that a reader needs next', () => {
    const text = describeEvent({
      type: 'failed',
      details: { attempt: 2, code: 'amount_differs', class: 'unknown' },
    });
    expect(text).toEqual({ what: 'Failed', detail: 'attempt 2 · amount differs', tone: 'bad' });
    expect(describeEvent({ type: 'claimed', details: { lane: 'human' } }).what).toBe(
      'Taken by a person',
    );
    expect(describeEvent({ type: 'retried', details: { note: 'Use_this <b>' } }).detail).toBe(
      'Use_this <b>',
    );
  });

  test('show the name of an event type that is newer than the dashboard', () => {
    expect(describeEvent({ type: 'moon_landed' as 'claimed', details: 'x' })).toEqual({
      what: 'moon landed',
      detail: '',
      tone: 'plain',
    });
  });
});
