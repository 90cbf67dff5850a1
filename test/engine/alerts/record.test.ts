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

async function readAlerts(options = {}) {
  const { rows } = await db.pool.query<{ id: string; payload: unknown }>(
    'select j.id, j.payload from leasehold.job_state s join leasehold.jobs j on j.id = s.job_id order by j.created_at',
  );
  return rows.map((job) =>
    toAlert(job, { config: parseConfig({}, options), mount: undefined, handlers }),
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

test('an alert names its app, at its begin and at its end', async () => {
  await record(0, ['a']);
  for (const minute of [1, 3]) await record(minute, []);
  const named = { app: 'eu', message: expect.stringMatching(/^\[eu\] /) as string };
  expect(await readAlerts({ name: 'eu' })).toMatchObject([named, named]);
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
    /^Resolved after 3 min. At its worst:\n.*q100\.\n.*q101\.\n(?:.*another queue\.\n){18}And 80 more\.\nTo see the name .*$/,
  );
});

test('a new error in each minute of two hours sends five alerts', { tags: 'slow' }, async () => {
  for (let minute = 0; minute < 120; minute += 1) {
    const [problem] = toReport(minute, ['a']).problems;
    await record(minute, [], { problems: [{ ...problem, errors: [minute] }] });
  }
  expect(await told()).toHaveLength(5);
});

/** Only code declares a listener, so no caller can choose its name. */
const listenerName = (kind: string) => kind === 'missing_listener' && { type: 'crm' };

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
    ...listenerName(kind),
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

/** Reports one problem for each entry, by default dead jobs in `q100`. */
function recordEach(minute: number, ...changes: object[]) {
  const [problem] = toReport(minute, ['q100']).problems;
  return record(minute, [], { problems: changes.map((change) => ({ ...problem, ...change })) });
}

test('errors that disappear or change their order do not fire again', async () => {
  await recordEach(0, { errors: [1, 2] });
  await recordEach(10, { errors: [2, 1] });
  await recordEach(20, { errors: [2] });
  expect(await told()).toHaveLength(1);
});

test('a new error fires after 2 minutes, then four times as long, up to an hour', async () => {
  await recordEach(0, { errors: [0] });
  for (const minute of [2, 10, 42, 102]) {
    const errors = [0, minute];
    expect((await recordEach(minute - 1, { errors })).check_at).toEqual(new Date(toTime(minute)));
    expect((await recordEach(minute, { errors })).check_at).toBeNull();
  }
  for (const minute of [103, 105]) await recordEach(minute);
  expect((await readAlerts()).map(({ message }) => message.split(' ')[0])).toEqual([
    '1',
    'Jobs',
    'Jobs',
    'Jobs',
    'Jobs',
    'Resolved',
  ]);
});

test('each name is quoted only if it comes from the code itself, whatever its queue', async () => {
  await recordEach(
    0,
    ...PROBLEM_KINDS.map((kind) => ({
      kind,
      type: 'evil',
      schedule: 'evil',
      error: 'evil',
      ...listenerName(kind),
    })),
  );
  await recordEach(2, { kind: 'missed_schedule', queue: 'evil', schedule: 'q101' });
  const text = (await readAlerts()).map(({ message }) => message).join();
  expect(text).not.toContain('evil');
  expect(text).toContain('q101');
  expect(text).toContain('remove-listener "crm"');
});

test('the end tells the worst count, and the next incident counts anew', async () => {
  for (const count of [2, 5, 3]) await recordEach(0, { count });
  for (const minute of [1, 3]) await recordEach(minute);
  await recordEach(4, { count: 1 });
  expect((await readAlerts()).map(({ problems }) => problems[0]?.count)).toEqual([2, 5, 1]);
});

test('a problem ends while its kind lasts elsewhere, and its queue has another', async () => {
  for (const minute of [0, 1, 2, 3])
    await recordEach(minute, { queue: 'b' }, { kind: 'late' }, ...(minute === 0 ? [{}] : []));
  expect((await readAlerts()).slice(2)).toMatchObject([
    { status: 'resolved', kind: 'dead', queues: ['q100'] },
  ]);
});

test('critical alerts of one kind are 30 seconds apart, and delay no other alert', async () => {
  const critical = { severity: 'critical' };
  await recordEach(0, critical);
  const next = await recordEach(
    0,
    critical,
    { ...critical, queue: 'b' },
    { ...critical, kind: 'late', queue: 'c' },
    { queue: 'd' },
    { kind: 'late' },
  );
  expect(next.check_at).toEqual(new Date(Date.parse(toTime(0)) + 30_000));
  expect((await told()).toSorted()).toEqual(['firing c', 'firing d', 'firing q100', 'firing q100']);
});

test('a warning is not resolved when its problem turns critical', async () => {
  await recordEach(0, { severity: 'warning' });
  for (const minute of [1, 10]) await recordEach(minute, { severity: 'critical' });
  expect(await told()).toEqual(['firing q100', 'firing q100']);
  for (const minute of [30, 32, 34]) await record(minute, []);
  expect((await readAlerts()).at(-1)).toMatchObject({
    severity: 'warning',
    message: expect.stringContaining('Resolved after 30 min') as string,
  });
});

test('the next check is at the earliest time that an alert or the report needs one', async () => {
  await recordEach(0, { kind: 'dead' }, { kind: 'late' });
  await recordEach(10, { kind: 'late' });
  const next = await record(11, [], { check_at: toTime(60) });
  expect(next.check_at).toEqual(new Date(toTime(12)));
});

test('a problem that is gone before it was told gets no alert', async () => {
  await record(0, ['a']);
  await record(1, ['a', 'b']);
  for (const minute of [2, 10]) await record(minute, ['a']);
  expect(await told()).toEqual(['firing a']);
});

test('the queue of the alerts raises none, but a problem without a queue does', async () => {
  await recordEach(0, { queue: 'leasehold.alert' }, { kind: 'stuck_relay', queue: null });
  expect(await readAlerts()).toMatchObject([{ kind: 'stuck_relay', queues: [] }]);
});

test('the next check is the earlier of what the report and the alerts need', async () => {
  await record(0, ['a']);
  expect((await record(1, [], { check_at: toTime(2) })).check_at).toEqual(new Date(toTime(2)));
  expect((await record(1, [], { check_at: toTime(9) })).check_at).toEqual(new Date(toTime(3)));
});

test('what may hold personal data is not stored', async () => {
  await recordEach(0, { key: 'secret', step: 'secret', error_code: 'secret' });
  expect(JSON.stringify((await db.pool.query('table leasehold.alerts')).rows)).not.toContain(
    'secret',
  );
});
