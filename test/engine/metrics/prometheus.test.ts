import { describe, expect, test } from 'vitest';

import type { Metrics } from '../../../shared/metrics/metrics.ts';
import { MEASURES, prometheusText, toSamples } from '../../../shared/api/metrics.ts';
import type { Sample } from '../../../shared/api/metrics.ts';
import { parsePrometheus } from './support/parse-prometheus.ts';
import { READ_AT, secondsBefore, someMetrics, someQueue } from './support/some-metrics.ts';

const valuesOf = (
  samples: readonly Sample[],
  name: string,
): readonly (readonly [object, number])[] =>
  samples.filter((one) => one.name === name).map(({ labels, value }) => [labels, value]);

const BUSY: Metrics = someMetrics({
  queues: [
    someQueue({
      first_run_at: secondsBefore(90),
      first_lease_end_at: secondsBefore(-10),
      oldest_dead_at: secondsBefore(3600),
      running: 3,
      expired: 1,
      concurrency: 8,
    }),
  ],
  recent: {
    from: secondsBefore(20),
    queues: {
      emails: {
        transitions: { completed: 50, retried: 1 },
        claim_ms: { count: 50, p50: 100, p95: 200, p99: 300.5 },
        run_ms: null,
        total_ms: null,
        retries: [
          { code: 'timeout', attempt: 2, count: 4 },
          { code: null, attempt: null, count: 9 },
        ],
      },
    },
  },
  lost: [{ queue: 'emails', kind: 'complete', count: 2 }],
});

describe('S1.19 samples of the metrics', () => {
  test('ages grow between two queries, and a delayed job becomes due', () => {
    const metrics = someMetrics({
      queues: [
        someQueue({
          first_run_at: secondsBefore(-60),
          first_lease_end_at: secondsBefore(-30),
          oldest_dead_at: secondsBefore(10),
          oldest_escalated_at: secondsBefore(5),
        }),
      ],
    });
    const agesAt = (nowMs: number): readonly number[] =>
      toSamples(metrics, nowMs)
        .filter(({ name }) => /^leasehold_oldest_.*_age_seconds$/.test(name))
        .map(({ value }) => value);
    expect(agesAt(READ_AT)).toEqual([0, 0, 10, 5]);
    expect(agesAt(READ_AT + 100_000)).toEqual([40, 70, 110, 105]);
  });

  test('rates cover the time that was queried', () => {
    const samples = toSamples(BUSY, READ_AT);
    expect(valuesOf(samples, 'leasehold_window_seconds')).toEqual([[{}, 20]]);
    expect(valuesOf(samples, 'leasehold_transitions_per_second')).toContainEqual([
      { queue: 'emails', type: 'completed' },
      2.5,
    ]);
    expect(valuesOf(samples, 'leasehold_transitions_per_second')).toContainEqual([
      { queue: 'emails', type: 'failed' },
      0,
    ]);
    expect(valuesOf(samples, 'leasehold_claim_latency_seconds')).toEqual([
      [{ queue: 'emails', quantile: '0.5' }, 0.1],
      [{ queue: 'emails', quantile: '0.95' }, 0.2],
      [{ queue: 'emails', quantile: '0.99' }, 0.3005],
    ]);
    expect(valuesOf(samples, 'leasehold_retries')).toEqual([
      [{ queue: 'emails', code: 'timeout', attempt: '2' }, 4],
      [{ queue: 'emails', code: 'other', attempt: 'other' }, 9],
    ]);
    expect(valuesOf(samples, 'leasehold_lost_reports')).toEqual([
      [{ queue: 'emails', kind: 'complete' }, 2],
    ]);
    expect(valuesOf(samples, 'leasehold_queue_saturation_ratio')).toEqual([
      [{ queue: 'emails' }, 0.5],
    ]);
  });

  test('events older than the time window no longer count', () => {
    const samples = toSamples(BUSY, READ_AT + 300_000);
    expect(valuesOf(samples, 'leasehold_transitions_per_second')).toContainEqual([
      { queue: 'emails', type: 'completed' },
      0,
    ]);
    for (const name of ['claim_latency_seconds', 'retries', 'lost_reports']) {
      expect(valuesOf(samples, `leasehold_${name}`)).toEqual([]);
    }
    expect(valuesOf(samples, 'leasehold_oldest_due_age_seconds')).toEqual([
      [{ queue: 'emails' }, 390],
    ]);
  });

  test('each sample has the labels of its metric', () => {
    for (const { name, labels } of toSamples(BUSY, READ_AT)) {
      expect([name, Object.keys(labels)]).toEqual([name, MEASURES[name].labels]);
    }
  });
});

describe('the text format', () => {
  test('can be parsed back to the same samples, whatever characters a name contains', () => {
    const name = 'a "b" \\ c\nd {e="f"} ü';
    const samples = toSamples(someMetrics({ queues: [someQueue({ name })] }), READ_AT);
    const parsed = parsePrometheus(prometheusText(samples));
    expect(parsed).toEqual([...samples].sort(byFirstOf(samples)));
  });
});

/** Groups samples by name, in the order in which the names first appear. */
function byFirstOf(samples: readonly Sample[]): (a: Sample, b: Sample) => number {
  const names = [...new Set(samples.map(({ name }) => name))];
  return (a, b) => names.indexOf(a.name) - names.indexOf(b.name);
}
