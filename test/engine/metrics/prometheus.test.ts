import { describe, expect, test } from 'vitest';

import type { Metrics } from '../../../shared/metrics/metrics.ts';
import { MEASURES, prometheusText, toSamples } from '../../../shared/api/metrics.ts';
import type { Sample } from '../../../shared/api/metrics.ts';
import { parsePrometheus } from './support/parse-prometheus.ts';
import {
  READ_AT,
  secondsBefore,
  someConsumer,
  someMetrics,
  someOutbox,
  someQueue,
} from './support/some-metrics.ts';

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
  outbox: someOutbox({
    last_minutes: { failure_rate: 0.25, per_second: 3, failures_per_second: 1 },
    batches: { mean_ms: 40, longest_ms: 90, mean_events: 12 },
    consumers: [someConsumer({ duplicates: 4, parked: 2 })],
    tables: [{ table: 'outbox_events', bytes: 8192, rows: 7 }],
    retention: { oldest_event_at: secondsBefore(900), payloads_dropped_until: secondsBefore(600) },
  }),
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

  test('S4.8 the rates of the outbox and the inbox end with their windows, but parked events stay', () => {
    const read = (afterMs: number, name: string) =>
      valuesOf(toSamples(BUSY, READ_AT + afterMs), `leasehold_${name}`).map(([, value]) => value);
    expect(read(0, 'outbox_attempts_per_second')).toEqual([3, 1]);
    expect(read(0, 'outbox_batch_seconds')).toEqual([0.04, 0.09]);
    expect(read(300_000, 'outbox_attempts_per_second')).toEqual([0, 0]);
    expect(read(300_000, 'outbox_batch_seconds')).toEqual([]);
    expect(read(300_000, 'outbox_payload_cleanup_age_seconds')).toEqual([900]);
    expect(read(300_000, 'inbox_lag_seconds')).toEqual([0.2, 1.5]);
    expect(read(3_600_000, 'inbox_lag_seconds')).toEqual([]);
    expect(read(3_600_000, 'inbox_duplicates')).toEqual([0]);
    expect(read(3_600_000, 'inbox_parked')).toEqual([2]);
  });

  test('at most 100 consumers are reported, starting with those that have parked events', () => {
    const consumers = Array.from({ length: 150 }, (_, at) =>
      someConsumer({ consumer: `c${at}`, parked: Number(at === 149) }),
    );
    const samples = toSamples(someMetrics({ outbox: someOutbox({ consumers }) }), READ_AT);
    const parked = valuesOf(samples, 'leasehold_inbox_parked');
    expect(parked).toHaveLength(100);
    expect(parked[0]).toEqual([{ consumer: 'c149' }, 1]);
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
