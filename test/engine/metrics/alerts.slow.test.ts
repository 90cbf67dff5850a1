import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { beforeAll, describe, expect, test } from 'vitest';
import { parse } from 'yaml';

import type { Metrics, QueueMetrics } from '../../../shared/metrics/metrics.ts';
import type { Problem } from '../../../shared/health/problems.ts';
import { MEASURES, prometheusText, toSamples } from '../../../shared/api/metrics.ts';
import type { Measure, Sample } from '../../../shared/api/metrics.ts';
import { firingAlerts, NO_PROMTOOL, promtool, promtoolBinary } from './support/promtool.ts';
import {
  READ_AT,
  secondsBefore,
  someConsumer,
  someMetrics,
  someOutbox,
  someQueue,
} from './support/some-metrics.ts';

interface Rule {
  readonly alert: string;
  readonly expr: string;
  readonly annotations: { readonly summary: string; readonly description: string };
}

const RULES_FILE = resolve('infra/alerts/leasehold.yaml');
const { groups } = parse(readFileSync(RULES_FILE, 'utf8')) as {
  readonly groups: readonly { readonly rules: readonly Rule[] }[];
};
const RULES = groups.flatMap(({ rules }) => rules);
const ALERTS = RULES.map(({ alert }) => alert);

interface Dashboard {
  readonly panels: readonly {
    readonly title: string;
    readonly targets?: readonly { readonly expr: string; readonly legendFormat?: string }[];
  }[];
}
const DASHBOARD = JSON.parse(readFileSync('infra/grafana/leasehold.json', 'utf8')) as Dashboard;
const TARGETS = DASHBOARD.panels.flatMap(({ title, targets = [] }) =>
  targets.map((target) => ({ ...target, title })),
);

const measures: Readonly<Record<string, Measure>> = MEASURES;

/** The names and labels in an expression that do not exist in the metrics. */
function faultsOf(expression: string): string[] {
  const found = [...expression.matchAll(/\b(leasehold_\w+)(?:\{([^}]*)\})?/g)];
  if (found.length === 0) return [`${expression} asks for no measure`];
  return found.flatMap(([, name = '', matchers = '']) => {
    const measure = measures[name];
    if (measure === undefined) return [`${name} is no measure`];
    const labels = [...matchers.matchAll(/(\w+)\s*(?:=~?|!=|!~)\s*"/g)].map(([, label]) => label);
    return labels
      .filter((label) => label === undefined || !measure.labels.includes(label))
      .map((label) => `${name} has no label ${label}`);
  });
}

describe('S1.19 alerts and dashboard use only metrics that exist', () => {
  test.each(RULES)('$alert', ({ expr, annotations }) => {
    expect(faultsOf(expr)).toEqual([]);
    const [, name = ''] = /(leasehold_\w+)/.exec(expr) ?? [];
    const shown = `${annotations.summary} ${annotations.description}`;
    const labels = [...shown.matchAll(/\$labels\.(\w+)/g)].map(([, label]) => label);
    expect(labels.filter((label) => !measures[name]?.labels.includes(label ?? ''))).toEqual([]);
    expect(faultsOf(`leasehold_jobs ${shown}`)).toEqual([]);
  });

  test.each(TARGETS)('$title: $expr', ({ expr, legendFormat = '' }) => {
    expect(faultsOf(expr)).toEqual([]);
    const [, name = ''] = /(leasehold_\w+)/.exec(expr) ?? [];
    const labels = [...legendFormat.matchAll(/\{\{(\w+)\}\}/g)].map(([, label]) => label);
    expect(labels.filter((label) => !measures[name]?.labels.includes(label ?? ''))).toEqual([]);
  });

  test('the dashboard shows every metric of a queue', () => {
    const shown = TARGETS.map(({ expr }) => expr).join(' ');
    const missing = Object.entries(measures)
      .filter(([name, { labels }]) => labels.includes('queue') && !shown.includes(name))
      .map(([name]) => name);
    expect(missing).toEqual([]);
  });
});

const worldOf = (queue: Partial<QueueMetrics>, more: Partial<Metrics> = {}): readonly Sample[] =>
  toSamples(
    someMetrics({
      queues: [someQueue(queue)],
      // The hours of the test start at the epoch, so a tick that just ran is at their end.
      last_tick_at: new Date(4 * 3_600_000).toISOString(),
      ...more,
    }),
    READ_AT,
  );
const recent = (p95: number): Metrics['recent'] => ({
  from: secondsBefore(300),
  queues: {
    emails: {
      transitions: {},
      claim_ms: { count: 9, p50: 1, p95, p99: p95 },
      run_ms: null,
      total_ms: null,
      retries: [],
    },
  },
});
const lost = (kind: string): Pick<Metrics, 'lost'> => ({
  lost: [{ queue: 'emails', kind, count: 1 }],
});
const database = (more: Partial<Metrics['database']>): Pick<Metrics, 'database'> => ({
  database: { ...someMetrics().database, ...more },
});
const problem = (severity: Problem['severity']): Pick<Metrics, 'problems'> => ({
  problems: [
    {
      kind: 'failing',
      severity,
      queue: 'emails',
      since: secondsBefore(60),
      count: 1,
      capped: false,
    },
  ],
});
const ago = secondsBefore;
const outbox = (more: Partial<Metrics['outbox']>) => worldOf({}, { outbox: someOutbox(more) });

/** For each rule: one situation in which only this rule fires, and a slightly better one in which none does. */
const WORLDS: readonly [alert: string, worse: readonly Sample[], better: readonly Sample[]][] = [
  ['LeaseholdWorkHeldUp', worldOf({}, problem('critical')), worldOf({ due: 1000 })],
  ['LeaseholdPersonNeeded', worldOf({}, problem('warning')), worldOf({ escalated: 1 })],
  [
    'LeaseholdClaimsLate',
    worldOf({}, { recent: recent(60_001) }),
    worldOf({}, { recent: recent(60_000) }),
  ],
  [
    'LeaseholdQueueSaturated',
    worldOf({ concurrency: 2, running: 2, first_run_at: ago(61) }),
    worldOf({ concurrency: 2, running: 2, first_run_at: ago(60) }),
  ],
  [
    'LeaseholdHeartbeatsMissing',
    worldOf({ close_to_expiry: 1 }),
    worldOf({ close_to_expiry: 0, running: 9 }),
  ],
  ['LeaseholdWorkDoneTwice', worldOf({}, lost('complete')), worldOf({}, lost('heartbeat'))],
  [
    'LeaseholdEventsLate',
    outbox({ oldest_unpublished_at: ago(61) }),
    outbox({ oldest_unpublished_at: ago(60) }),
  ],
  [
    'LeaseholdEventsDeliveredTwice',
    outbox({ consumers: [someConsumer({ duplicates: 21 })] }),
    outbox({ consumers: [someConsumer({ duplicates: 20 })] }),
  ],
  ['LeaseholdClaimQuerySlow', worldOf({ peek_ms: 51 }), worldOf({ peek_ms: 50 })],
  ['LeaseholdQueuesLeftOut', worldOf({}, { left_out: 1 }), worldOf({}, { left_out: 0 })],
  [
    'LeaseholdLockWaits',
    worldOf({}, database({ lock_waits: 11 })),
    worldOf({}, database({ lock_waits: 10 })),
  ],
  [
    'LeaseholdConnectionsNearLimit',
    worldOf({}, database({ connections: 81 })),
    worldOf({}, database({ connections: 80 })),
  ],
  [
    'LeaseholdTicksStopped',
    worldOf({}, { last_tick_at: new Date(0).toISOString() }),
    worldOf({}, { last_tick_at: new Date(2 * 3_600_000).toISOString() }),
  ],
  ['LeaseholdMetricsMissing', [], worldOf({})],
];

const found = promtoolBinary() !== undefined;
describe.runIf(found)(
  `rules in Prometheus's own engine${found ? '' : ` (left out: ${NO_PROMTOOL})`}`,
  () => {
    let firing: Readonly<Record<string, readonly string[]>>;
    beforeAll(async () => {
      firing = await firingAlerts(RULES_FILE, ALERTS, {
        ...Object.fromEntries(WORLDS.map(([alert, worse]) => [`${alert} worse`, worse])),
        ...Object.fromEntries(WORLDS.map(([alert, , better]) => [`${alert} better`, better])),
        paused: worldOf({ paused: true, first_run_at: ago(9999), first_lease_end_at: ago(999) }),
      });
    }, 180_000);

    test('promtool finds no error in the file', async () => {
      expect(await promtool('check', 'rules', RULES_FILE)).toContain(`${RULES.length} rules found`);
    });

    test('promtool accepts every metric', () => {
      const samples = Object.entries(MEASURES).map(([name, { labels }]) => ({
        name,
        labels: Object.fromEntries(labels.map((label) => [label, '0.5'])),
        value: 1,
      }));
      const options = { input: prometheusText(samples), encoding: 'utf8' } as const;
      const { status, stderr } = spawnSync('promtool', ['check', 'metrics'], options);
      expect([stderr, status]).toEqual(['', 0]);
    });

    test('each rule has a situation in this test', () => {
      expect(WORLDS.map(([alert]) => alert)).toEqual(ALERTS);
    });

    test.each(WORLDS)('S1.19 %s fires alone, and not slightly before its limit', (alert) => {
      expect(firing[`${alert} worse`]).toEqual([alert]);
      expect(firing[`${alert} better`]).toEqual([]);
    });

    test('jobs in a paused queue cause no alert', () => {
      expect(firing['paused']).toEqual([]);
    });
  },
);
