/** Which reports of problems become jobs. The reports are made up, so that they can flap, overlap and come late. */
import { expect, onTestFinished, test } from 'vitest';

import { toAlert } from '../../../shared/alerts/alerts.ts';
import { callRow } from '../../../shared/database/call-sql.ts';
import { defineJob } from '../../../shared/handlers/define-job.ts';
import { createRegistry } from '../../../shared/handlers/registry.ts';
import { PROBLEM_KINDS } from '../../../shared/health/problems.ts';
import { parseConfig } from '../../../shared/lib/config.ts';
import { useDatabase } from '../../support/fixture.ts';
import { untilBlocked } from '../../support/locks.ts';

const db = await useDatabase();

const handlers = createRegistry(['q100', 'q101'].map((type) => defineJob({ type })));
const toTime = (minute: number): string => new Date(Date.UTC(2030, 0, 1, 0, minute)).toISOString();

function toReport(minute: number, queues: readonly string[]) {
  const problems = queues.map((queue) => ({
    kind: 'dead',
    severity: 'warning',
    queue,
    since: toTime(0),
    count: 1,
  }));
  return { at: toTime(minute), problems, check_at: null };
}

function record(minute: number, queues: readonly string[], more = {}) {
  return callRow(db.sql, 'record_alerts', { report: { ...toReport(minute, queues), ...more } });
}

async function readAlerts() {
  const { rows } = await db.pool.query<{ id: string; payload: unknown }>(
    'select j.id, j.payload from leasehold.job_state s join leasehold.jobs j on j.id = s.job_id order by j.created_at',
  );
  return rows.map((job) =>
    toAlert(job, { config: parseConfig({}, {}), mount: undefined, handlers }),
  );
}

const told = async () =>
  (await readAlerts()).map(({ status, queues }) => `${status} ${queues.join()}`);

test('a problem gets one job at its begin and one at its end, and needs no timer between', async () => {
  for (const minute of [0, 0, 1, 500])
    expect(await record(minute, ['a'])).toEqual({ has_due: true, check_at: null });
  expect((await record(501, [])).check_at).toEqual(new Date(toTime(503)));
  expect(await told()).toEqual(['firing a']);
  for (const minute of [503, 503, 600]) expect((await record(minute, [])).check_at).toBeNull();
  expect(await told()).toEqual(['firing a', 'resolved a']);
  expect((await db.pool.query('table leasehold.alerts')).rows).toEqual([]);
});

test.for(['commit', 'rollback'])(
  'two checks at once add one job, if the first ends with %s',
  async (end) => {
    const first = await db.pool.connect();
    onTestFinished(() => first.release());
    await first.query('begin');
    await first.query('select leasehold.record_alerts($1)', [toReport(0, ['a'])]);
    const second = record(0, ['a']);
    await untilBlocked(db.pool);
    await first.query(end);
    await second;
    expect(await told()).toEqual(['firing a']);
  },
);

test('an outdated report begins and ends nothing', async () => {
  await record(10, ['a']);
  await record(1, []);
  await record(11, []);
  await record(12, ['a']);
  await record(20, ['a']);
  await record(19, ['a', 'b']);
  expect(await told()).toEqual(['firing a']);
});

test.for([
  [1, 2],
  [5, 4],
  [15, 6],
  [45, 8],
] as const)('a queue that flips every %i minutes sends %i alerts', async ([period, count]) => {
  for (let flip = 0; flip < 20; flip += 1)
    for (const minute of [0, period - 1])
      await record(flip * period + minute, flip % 2 === 0 ? ['a'] : []);
  await record(20 * period + 60, []);
  expect(await told()).toEqual(
    Array.from({ length: count }, (_, at) => (at % 2 === 0 ? 'firing a' : 'resolved a')),
  );
});

test('a hundred queues share their alerts', async () => {
  const queues = Array.from({ length: 100 }, (_, at) => `q${100 + at}`);
  for (let count = 10; count <= 100; count += 10) await record(0, queues.slice(0, count));
  expect((await record(1, queues)).check_at).toEqual(new Date(toTime(2)));
  await record(2, queues);
  for (const minute of [3, 5]) await record(minute, []);
  const alerts = await readAlerts();
  expect(alerts).toMatchObject([
    { status: 'firing', queues: queues.slice(0, 10), url: '/dashboard' },
    { status: 'firing', queues: queues.slice(10) },
    { status: 'resolved', queues },
  ]);
  expect(alerts[2]?.message).toMatch(
    /^Resolved after 3 min. At its worst:\n.*q100\.\n.*q101\.\n(?:.*another queue\.\n){18}And 80 more\.$/,
  );
});

test('a new error in each minute of two hours sends five alerts', { tags: 'slow' }, async () => {
  for (let minute = 0; minute < 120; minute += 1) {
    const [problem] = toReport(minute, ['a']).problems;
    await record(minute, [], { problems: [{ ...problem, errors: [minute] }] });
  }
  expect(await told()).toHaveLength(5);
});

test('an alert quotes no text that a caller has chosen', async () => {
  const text = 'evil.example';
  const names = { queue: text, type: text, schedule: text, error: text, key: text, step: text };
  const problems = PROBLEM_KINDS.map((kind) => ({
    kind,
    severity: 'warning',
    since: toTime(0),
    count: 1,
    keys: 1,
    ...names,
  }));
  await record(0, [], { problems });
  const messages = (await readAlerts()).map(({ message }) => message);
  expect(messages).toHaveLength(PROBLEM_KINDS.length);
  expect(messages.join()).not.toContain('evil');
});

test('each outage fires and ends beside a warning that stays open', async () => {
  const [problem] = toReport(0, ['a']).problems;
  for (const minute of [0, 1, 2, 4, 5, 6, 14]) {
    const severity = minute === 1 || minute === 5 ? 'critical' : 'warning';
    await record(minute, [], { problems: [{ ...problem, severity }] });
  }
  const outage = ['firing critical', 'resolved critical'];
  expect((await readAlerts()).map(({ status, severity }) => `${status} ${severity}`)).toEqual([
    'firing warning',
    ...outage,
    ...outage,
  ]);
});
