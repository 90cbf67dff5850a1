import { describe, expect, test } from 'vitest';

import { METRICS_CACHE_MS } from '../../../shared/lib/limits.ts';
import { createMemoryStore, MetricsCache } from '../../../shared/metrics/metrics.ts';
import type { Metrics, MetricsStore } from '../../../shared/metrics/metrics.ts';
import { ManualClock } from '../../support/manual-clock.ts';
import { secondsBefore, someMetrics } from './support/some-metrics.ts';

const KEPT = { fresh: false };

interface Kept {
  readonly time: ManualClock;
  readonly source: MetricsCache;
  readonly store: MetricsStore;
  /** The same store, used by a process that has just started. */
  restarted(): MetricsCache;
  reads(): number;
}

function kept(options: { atMostMs?: number; read?: () => Promise<Metrics> } = {}): Kept {
  const time = new ManualClock();
  const store = createMemoryStore();
  let reads = 0;
  const read = async (): Promise<Metrics> => {
    reads += 1;
    return await (options.read?.() ?? Promise.resolve(someMetrics({ read_ms: reads })));
  };
  const make = (): MetricsCache => new MetricsCache({ store, clock: time, ...options, read });
  return { time, source: make(), store, restarted: make, reads: () => reads };
}

describe('S1.19 metrics are cached until something changes', () => {
  test('a day of scrapes queries the database once', async () => {
    const { time, source, reads } = kept();
    for (let i = 0; i < 24 * 60; i += 1) {
      await source.read(KEPT);
      time.jump(60_000);
    }
    expect(reads()).toBe(1);
  });

  test('a change appears at the next scrape, but only some seconds after the last query', async () => {
    const { time, source, reads } = kept();
    await source.read(KEPT);
    await source.changed();
    time.jump(METRICS_CACHE_MS - 1);
    expect((await source.read(KEPT)).read_ms).toBe(1);
    time.jump(1);
    expect((await source.read(KEPT)).read_ms).toBe(2);
    time.jump(METRICS_CACHE_MS);
    await source.read(KEPT);
    expect(reads()).toBe(2);
  });

  test('they are read again when time alone can begin a problem', async () => {
    const { time, source, reads } = kept({
      read: async () => someMetrics({ check_at: secondsBefore(-120) }),
    });
    await source.read(KEPT);
    time.jump(119_999);
    await source.read(KEPT);
    expect(reads()).toBe(1);
    time.jump(1);
    await source.read(KEPT);
    expect(reads()).toBe(2);
  });

  test('a caller can ask for fresh metrics', async () => {
    const { source } = kept();
    await source.read(KEPT);
    expect((await source.read({ fresh: true })).read_ms).toBe(2);
    expect((await source.read(KEPT)).read_ms).toBe(2);
  });

  test('the cache survives the process, and so does the note that something has changed', async () => {
    const { time, source, restarted, reads } = kept();
    await source.read(KEPT);
    await source.changed();
    time.jump(METRICS_CACHE_MS);
    await restarted().read(KEPT);
    time.jump(METRICS_CACHE_MS);
    await restarted().read(KEPT);
    expect(reads()).toBe(2);
  });

  test('a change during a query appears with the next query', async () => {
    const { time, source, reads } = kept({
      read: async () => {
        await source.changed();
        return someMetrics();
      },
    });
    await source.read(KEPT);
    time.jump(METRICS_CACHE_MS);
    await source.read(KEPT);
    expect(reads()).toBe(2);
  });

  test('during a query, other callers get the cached metrics', async () => {
    const gate = Promise.withResolvers<Metrics>();
    let first = true;
    const { time, source, reads } = kept({
      read: async () => {
        if (!first) return await gate.promise;
        first = false;
        return someMetrics({ read_ms: 1 });
      },
    });
    await source.read(KEPT);
    await source.changed();
    time.jump(METRICS_CACHE_MS);
    const slow = source.read(KEPT);
    expect((await source.read(KEPT)).read_ms).toBe(1);
    gate.resolve(someMetrics({ read_ms: 2 }));
    expect((await slow).read_ms).toBe(2);
    expect(reads()).toBe(2);
  });

  test('a failed query is reported, and the next call queries again', async () => {
    let fails = false;
    const { time, source, reads } = kept({
      read: async () => {
        if (fails) throw new Error('away');
        return someMetrics();
      },
    });
    await source.read(KEPT);
    fails = true;
    await expect(source.read({ fresh: true })).rejects.toThrow('away');
    fails = false;
    time.jump(METRICS_CACHE_MS);
    await source.read(KEPT);
    expect(reads()).toBe(3);
  });

  test('metrics that are too large for the cache are returned, and not the old ones', async () => {
    const { time, source, store, reads } = kept();
    await source.read(KEPT);
    const { put } = store;
    Object.assign(store, {
      put: async (key: string, value: unknown) => {
        if (key === 'metrics') throw new Error('too large');
        await put(key, value);
      },
    });
    await source.changed();
    for (const reading of [2, 3]) {
      time.jump(METRICS_CACHE_MS);
      expect((await source.read(KEPT)).read_ms).toBe(reading);
    }
    expect(reads()).toBe(3);
  });

  test('many changes write one note to the store', async () => {
    const { source, store } = kept();
    await source.read(KEPT);
    const notes: string[] = [];
    const { put } = store;
    Object.assign(store, {
      put: async (key: string, value: unknown) => {
        notes.push(key);
        await put(key, value);
      },
    });
    for (let i = 0; i < 100; i += 1) await source.changed();
    expect(notes).toHaveLength(1);
  });

  test('a process that is not notified of changes queries again after a fixed time', async () => {
    const { time, source, reads } = kept({ atMostMs: 3_600_000 });
    await source.read(KEPT);
    time.jump(3_599_999);
    await source.read(KEPT);
    expect(reads()).toBe(1);
    time.jump(1);
    await source.read(KEPT);
    expect(reads()).toBe(2);
  });
});
