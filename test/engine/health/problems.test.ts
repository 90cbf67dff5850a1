// @module-tag slow
import { describe, expect, onTestFinished, test } from 'vitest';

import { processInOrder } from '../../../functions/inbox.ts';
import { callRow, callSql, callValue } from '../../../shared/database/call-sql.ts';
import type { NewJob } from '../../../shared/jobs/options.ts';
import type { Duration } from '../../../shared/lib/time.ts';
import {
  describeProblem,
  PROBLEM_KINDS,
  readProblems,
  toDashboardPath,
} from '../../../shared/health/problems.ts';
import {
  addBatch,
  addJob,
  claimJob,
  expireLease,
  makeDue,
  newJob,
} from '../../support/sql/lease-core.ts';
import type { Lease } from '../../support/sql/lease-core.ts';
import { callStep } from '../../support/sql/step-calls.ts';
import { advanceAllClocks, advanceClockTo } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { waitForStableLog } from '../../support/stable-log.ts';

const db = await useDatabase();

const error = { code: 'refused', message: 'no' };
const queue = 'mail';

const read = () => readProblems(db.sql, [queue]);
const kinds = async () => (await read()).problems.map(({ kind }) => kind);
const pass = (time: Duration) => advanceAllClocks(db.pool, time);
const add = (job: Partial<NewJob> = {}) => addJob(db.sql, { queue, ...job });
const claim = () => claimJob(db.sql, queue);
const start = (job: Partial<NewJob> = {}) => add(job).then(claim);
const complete = (lease: Lease) => callRow(db.sql, 'complete', lease);
const kill = (lease: Lease) => callRow(db.sql, 'fail', { ...lease, error, class: 'permanent' });
const failForHours = (lease: Lease) =>
  callRow(db.sql, 'fail', { ...lease, error, class: 'transient', retry_after_ms: 36_000_000 });
const cancelDead = ({ job_id }: Lease) =>
  callSql(db.sql, 'cancel_dead', { job_ids: [job_id], reason: 'r', actor: 'ana' });
const configure = (settings: Record<string, number | string>) =>
  callValue(db.sql, 'configure_queue', { queue, settings, actor: 'ana' });

async function sentences(): Promise<string[]> {
  const { at, problems } = await read();
  return problems.map((problem) => describeProblem(problem, Date.parse(at)));
}

/** Looks only when `check_at` says so, until there is a problem. */
async function waitForProblem(): Promise<string[]> {
  expect(await kinds()).toEqual([]);
  for (let looks = 0; looks < 5; looks += 1) {
    const { problems, check_at } = await read();
    if (problems.length > 0 || check_at === null) break;
    await advanceClockTo(db.pool, 'select $1::timestamptz', [check_at]);
  }
  return await sentences();
}

async function rollUp(): Promise<void> {
  await waitForStableLog(db.sql);
  await db.pool.query('select leasehold.roll_up_stats(10000)');
}

async function failThree(): Promise<void> {
  await configure({ backoff_max_ms: 36_000_000 });
  for (let i = 0; i < 3; i += 1) await failForHours(await start());
}

describe.each([
  ['before', async () => undefined],
  ['after', rollUp],
])('failing, %s the stats have counted the attempts', (_, count) => {
  test('lasts through hours without an attempt, and ends for good with a success', async () => {
    await complete(await start());
    await pass('1 min');
    await failThree();
    await count();
    expect(await waitForProblem()).toEqual([
      `email.send in ${queue} has been failing for 60 s: 3 jobs are retrying`,
    ]);
    await pass('4 hours');
    await complete(await start({ type: 'another.type' }));
    await count();
    expect(await kinds()).toEqual(['failing']);
    await complete(await start());
    await count();
    expect(await kinds()).toEqual([]);
    await pass('4 hours');
    await complete(await start({ type: 'another.type' }));
    await count();
    expect(await kinds()).toEqual([]);
  });

  test('is not raised by 2 % of failed attempts', { tags: 'slow' }, async () => {
    await addBatch(
      db.sql,
      Array.from({ length: 147 }, () => newJob({ queue })),
    );
    for (let i = 0; i < 147; i += 1) await complete(await claim());
    await failThree();
    await count();
    await pass('10 min');
    expect(await kinds()).toEqual([]);
  });

  test('is not hidden by waits while jobs fail again and again', { tags: 'slow' }, async () => {
    await configure({ backoff_max_ms: 36_000_000 });
    for (const lease of [await start(), await start(), await start()])
      await callRow(db.sql, 'fail', { ...lease, error });
    await pass('2 min');
    for (let i = 0; i < 3; i += 1) await failForHours(await claim());
    for (let i = 0; i < 10; i += 1)
      await callStep(db.sql, await start(), 'wait', 'nap', 'sleep', 86_400_000);
    await count();
    await pass('2 min');
    expect(await kinds()).toEqual(['failing']);
  });

  test('is not raised while most jobs reach a sleep, a wait or a snooze', async () => {
    await callStep(db.sql, await start(), 'wait', 'nap', 'sleep', 86_400_000);
    await callStep(db.sql, await start(), 'wait', 'paid', 'signal', null, { signals: ['paid'] });
    await callRow(db.sql, 'snooze', { ...(await start()), delay_ms: 86_400_000 });
    await failThree();
    await count();
    await pass('10 min');
    expect(await kinds()).toEqual([]);
  });
});

test.each([
  ['throws', (lease: Lease) => callRow(db.sql, 'fail', { ...lease, error })],
  [
    'crashes',
    async (lease: Lease) => {
      await expireLease(db.pool, lease.job_id);
      await db.pool.query(`select leasehold.reap($1, 10, 'test')`, [queue]);
    },
  ],
])('a lone job that %s each time is failing, also during its next attempt', async (_, end) => {
  const id = await add();
  for (let i = 0; i < 3; i += 1) {
    expect(await kinds()).toEqual([]);
    await end(await claim());
    await makeDue(db.pool, id);
  }
  const last = await claim();
  expect((await read()).problems).toMatchObject([{ kind: 'failing', severity: 'warning' }]);
  await kill(last);
  expect(await read()).toMatchObject({ problems: [{ kind: 'dead' }], check_at: null });
});

test('no_worker begins two minutes after a job is due, or its lease has ended', async () => {
  await add({ debounce_key: 'k', debounce_seconds: 3600 });
  await pass('30 min');
  expect(await waitForProblem()).toEqual([`No job has started for 2 min in ${queue}`]);
  expect((await read()).check_at).toBeNull();
  await claim();
  expect(await waitForProblem()).toEqual([`No job has started for 2 min in ${queue}`]);
  await complete(await claim());
  expect(await read()).toMatchObject({ problems: [], check_at: null });
});

test('jobs are late after four minutes behind a busy worker', async () => {
  await add();
  await claimJob(db.sql, queue, 'slow', 900);
  await add();
  expect(await waitForProblem()).toEqual([`${queue} is 4 min behind: 1 job is due`]);
  await claim();
  expect(await kinds()).toEqual([]);
});

test('a pause and a rate limit raise nothing, nor does the moment after them', async () => {
  await configure({ rate_limit_units: 1, rate_limit_per_ms: 3_600_000 });
  await add();
  await add();
  await db.pool.query(`select leasehold.set_queue_paused($1, true, 'ana')`, [queue]);
  await pass('1 hour');
  expect(await read()).toMatchObject({ problems: [], check_at: null });
  await db.pool.query(`select leasehold.set_queue_paused($1, false, 'ana')`, [queue]);
  expect(await kinds()).toEqual([]);
  await complete(await claim());
  await pass('30 min');
  expect(await kinds()).toEqual([]);
  await pass('31 min');
  expect(await waitForProblem()).toEqual([`No job has started for 2 min in ${queue}`]);
});

test('a type is unknown after two minutes, until a worker runs it', async () => {
  await add();
  for (let i = 0; i < 4; i += 1) {
    expect(await kinds()).toEqual([]);
    await callRow(db.sql, 'decline', {
      ...(await claim()),
      error: { ...error, code: 'unknown_type' },
    });
    await pass('30 s');
  }
  await claim();
  expect(await sentences()).toEqual([
    `No worker has had a handler for email.send in ${queue} for 2 min`,
  ]);
  await pass('10 s');
  expect(await kinds()).toEqual([]);
});

test('a job with broken rows is quarantined until it is cancelled', async () => {
  const id = await add();
  await db.pool.query(`select leasehold.quarantine_job($1, $2, '22000', 'broken')`, [id, queue]);
  expect(await sentences()).toEqual([`1 job has broken rows in ${queue}`]);
  await db.pool.query(`select leasehold.cancel($1, 'ana')`, [id]);
  expect(await kinds()).toEqual([]);
});

test('a schedule has missed its run after two minutes, unless it is paused', async () => {
  await db.pool.query(
    `insert into leasehold.schedules (name, cron, time_zone, queue, type, payload, decided_until, next_slot_at, created_by)
     values ('hourly', '0 * * * *', 'UTC', $1, 't', '{}', now(), now() + '1 hour', 'ana')`,
    [queue],
  );
  expect(await waitForProblem()).toEqual([`The schedule hourly in ${queue} is 2 min overdue`]);
  await db.pool.query(`select leasehold.set_schedule_paused('hourly', true)`);
  await pass('10 min');
  expect(await read()).toMatchObject({ problems: [], check_at: null });
  await db.pool.query(`select leasehold.set_schedule_paused('hourly', false)`);
  expect(await kinds()).toEqual([]);
});

test('a dead job blocks its key only if a job waits behind it', async () => {
  const first = await start({ ordering_key: 'k' });
  await kill(first);
  expect(await kinds()).toEqual(['dead']);
  await add({ ordering_key: 'k' });
  expect(await sentences()).toEqual([
    `1 ordering key is blocked in ${queue}`,
    `1 job is dead in ${queue}`,
  ]);
  expect((await read()).problems.map(toDashboardPath)).toEqual([
    `/jobs/${first.job_id}`,
    `/errors?queue=${queue}`,
  ]);
  await cancelDead(first);
  expect(await kinds()).toEqual([]);
});

test.each([
  ['wait', ['dead_children']],
  ['continue', []],
])('a dead child in another queue, with on_dead_child: %s', async (on_dead_child, found) => {
  const parent = await start();
  await callStep(db.sql, parent, 'spawn', 'parts', [newJob({ queue: 'parts' })]);
  await callStep(db.sql, parent, 'wait', 'parts/joined', 'join', null, { on_dead_child });
  const child = await claimJob(db.sql, 'parts');
  await kill(child);
  expect(await kinds()).toEqual(found);
  await cancelDead(child);
  expect(await kinds()).toEqual([]);
});

test('a question is unanswered after four minutes', async () => {
  const job = await start();
  await callRow(db.sql, 'escalate', { ...job, question: 'Which?' });
  expect(await waitForProblem()).toEqual([
    `1 job needs a person in ${queue}, the oldest for 4 min`,
  ]);
  await db.pool.query(`select leasehold.cancel($1, 'ana')`, [job.job_id]);
  expect(await kinds()).toEqual([]);
});

test('the relay is stuck after four minutes, which a caller with some queues does not learn', async () => {
  const ofRelay = async () =>
    (await readProblems(db.sql)).problems.filter((each) => each.queue === null);
  await db.pool.query(
    `select leasehold.append_event(leasehold.new_job_id(), 'order', '1', 'placed', '{}')`,
  );
  await pass('239 s');
  expect(await ofRelay()).toEqual([]);
  await pass('2 s');
  expect(await ofRelay()).toMatchObject([{ kind: 'stuck_relay', count: 1 }]);
  expect(await kinds()).toEqual([]);
});

test('a gap in the inbox is a problem after four minutes, until a placeholder fills it', async () => {
  const read = async () => (await readProblems(db.sql)).problems;
  const deliver = (version: number) => {
    const event = { id: `e${version}`, aggregateType: 'account', aggregateId: '7', version };
    return processInOrder(
      db.pool,
      { consumer: 'ledger', sender: 'bank', event },
      async () => undefined,
    );
  };
  await deliver(2);
  await pass('239 s');
  expect(await read()).toEqual([]);
  await pass('2 s');
  expect(await read()).toMatchObject([
    { kind: 'inbox_gap', count: 1, key: 'ledger/bank/account/7' },
  ]);
  expect(await kinds()).toEqual([]);
  await deliver(1);
  expect(await read()).toEqual([]);
});

test.for([
  'read_queues',
  'tried_jobs',
  'recent_stats',
  'bad_streaks',
  'stuck_undos',
  'slas',
  'limit_backlogs',
  'held_keys',
  'stalled_jobs',
  'critical_at',
  'common_error',
])('an error in %s is a problem, and hides no other', async (routine) => {
  await kill(await start());
  await db.pool.query(`select leasehold.quarantine_job($1, $2, '22000', 'broken')`, [
    await add(),
    queue,
  ]);
  await db.pool.query(`alter function leasehold.${routine} rename to broken`);
  try {
    expect((await read()).problems).toMatchObject([
      { kind: 'check_failed', severity: 'critical', error_code: '42883' },
      { kind: 'quarantined' },
      ...(routine === 'read_queues' ? [] : [{ kind: 'dead' }]),
    ]);
  } finally {
    await db.pool.query(`alter function leasehold.broken rename to ${routine}`);
  }
});

test('SQL and TypeScript rank the kinds alike', async () => {
  const ranked = PROBLEM_KINDS.map((kind) => ({ kind }));
  const { rows } = await db.pool.query('select leasehold.worst_first($1) as ranked', [
    ranked.toReversed(),
  ]);
  expect(rows).toEqual([{ ranked }]);
});

test('a job behind a running job of its key is late, unless that shows progress', async () => {
  await add({ ordering_key: 'k' });
  await add({ ordering_key: 'k' });
  const lease = await claimJob(db.sql, queue, 'slow', 900);
  await pass('3 min');
  await callRow(db.sql, 'heartbeat', { ...lease, step: 1, progress: 'half' });
  await pass('3 min');
  await callRow(db.sql, 'heartbeat', { ...lease, step: 2 });
  expect(await waitForProblem()).toEqual([
    `${queue} is 4 min behind: 1 job is waiting for a key whose running job shows no progress`,
  ]);
});

test('an sla replaces the four minutes, and counts from the time to which a job was put off', async () => {
  await configure({ sla_seconds: 600 });
  const job_id = await add({ delay_ms: 60_000 });
  await db.pool.query(`select leasehold.edit_job($1, clock_timestamp() + '1 hour', null, 'ana')`, [
    job_id,
  ]);
  await pass('61 min');
  await claimJob(db.sql, queue, 'slow', 900);
  await add();
  await pass('8 min');
  expect(await waitForProblem()).toEqual([
    `email.send in ${queue} is missing its SLA: 1 job is late`,
  ]);
});

test('a job that misses its sla between two checks is noticed', async () => {
  await configure({ sla_seconds: 5 });
  const lease = await start();
  await pass('10 s');
  await complete(lease);
  await pass('1 min');
  expect(await kinds()).toEqual(['late']);
  await pass('2 min');
  expect(await read()).toMatchObject({ problems: [], check_at: null });
});

test('jobs that die are failing, also if the app cancels them at once', async () => {
  const leases = [await start(), await start(), await start()];
  for (const lease of leases) await kill(lease);
  await rollUp();
  await pass('2 min');
  expect((await read()).problems).toMatchObject([
    { cause: 'ends', count: 3, total: 3 },
    { kind: 'dead' },
  ]);
  for (const lease of leases) await cancelDead(lease);
  expect(await kinds()).toEqual(['failing']);
  await pass('2 min');
  expect(await kinds()).toEqual([]);
});

test('a job that is put off after it was due still misses its sla', async () => {
  await configure({ sla_seconds: 60 });
  await db.pool.query(`select leasehold.edit_job($1, clock_timestamp() + '1 hour', null, 'ana')`, [
    await add(),
  ]);
  await pass('61 s');
  expect(await kinds()).toEqual(['late']);
});

test('one expiry among thirty successes is noticed', async () => {
  await add({ expires_in_seconds: 1 });
  await pass('2 s');
  for (let i = 0; i < 30; i += 1) await complete(await start());
  await pass('1 min');
  expect((await read()).problems).toMatchObject([{ cause: 'expiry', count: 1 }]);
});

describe('the severity of a backlog', () => {
  const severities = async () => (await read()).problems.map(({ severity }) => severity);
  const addMany = (length: number) =>
    addBatch(
      db.sql,
      Array.from({ length }, () => newJob({ queue })),
    );
  const claimLong = () => claimJob(db.sql, queue, 'slow', 3600);

  test('a batch that drains is no problem for 6 hours', async () => {
    await addMany(5);
    await pass('359 min');
    await complete(await claim());
    expect(await severities()).toEqual([]);
    await pass('1 min');
    await complete(await claim());
    expect(await severities()).toEqual(['warning']);
  });

  test('a locked job that newer jobs overtake is a warning, until it runs', async () => {
    await add();
    const forgotten = await db.pool.connect();
    onTestFinished(() => forgotten.release(true));
    await forgotten.query('begin; select from leasehold.job_state for update');
    for (let minute = 0; minute < 5; minute += 1) {
      await pass('1 min');
      await complete(await start());
    }
    expect((await read()).problems).toMatchObject([
      { kind: 'late', severity: 'warning', count: 1 },
    ]);
    await forgotten.query('rollback');
    await complete(await claim());
    expect(await severities()).toEqual([]);
  });

  test('a batch that drains is no problem, even if urgent jobs overtake it', async () => {
    await addMany(5);
    for (let minute = 1; minute <= 6; minute += 1) {
      await pass('1 min');
      await complete(await (minute === 3 ? claim() : start({ priority: 'urgent' })));
    }
    expect(await severities()).toEqual([]);
  });

  test.each([
    [2, 'critical'],
    [1, 'warning'],
  ])('30 minutes behind, with %i new jobs for each that ends: %s', async (added, severity) => {
    await addMany(20);
    for (let minutes = 5; minutes <= 30; minutes += 5) {
      await pass('5 min');
      await addMany(added);
      await complete(await claim());
      expect(await severities()).toEqual([minutes < 30 ? 'warning' : severity]);
    }
  });

  test('the first job of a type has half of a long timeout, and the next twice its time', async () => {
    await configure({ timeout_seconds: 3600 });
    await addMany(3);
    const first = await claimLong();
    await pass('29 min');
    expect(await severities()).toEqual([]);
    await pass('2 min');
    expect(await severities()).toEqual(['critical']);
    await complete(first);
    await claimLong();
    await pass('50 min');
    expect(await severities()).toEqual([]);
  });

  test('many short attempts of a job do not excuse a long one', async () => {
    await add();
    for (let left = 9; left >= 0; left -= 1) {
      await pass('2 s');
      const lease = await claimLong();
      await pass('1 min');
      await (left > 0 ? callRow(db.sql, 'snooze', { ...lease, delay_ms: 1000 }) : complete(lease));
    }
    await rollUp();
    await addMany(2);
    await claimLong();
    await pass('5 min');
    expect(await severities()).toEqual(['critical']);
  });
});

test('problems are ranked by severity first, dead jobs by their number, and others by age', async () => {
  const ranked = [
    { severity: 'critical', kind: 'late', count: 1, since: '2001' },
    { severity: 'critical', kind: 'late', count: 5, since: '2002' },
    { severity: 'warning', kind: 'dead', count: 10, since: '2002' },
    { severity: 'warning', kind: 'dead', count: 9, since: '2001' },
  ];
  const { rows } = await db.pool.query('select leasehold.worst_first($1) as ranked', [
    ranked.toReversed(),
  ]);
  expect(rows).toEqual([{ ranked }]);
});

test('only the overdue schedules of a queue count, and the longest overdue is named', async () => {
  await db.pool.query(
    `insert into leasehold.schedules (name, cron, time_zone, queue, type, payload, decided_until, next_slot_at, created_by)
     select n, '0 * * * *', 'UTC', case n when 9 then 'other' else $1 end, 't', '{}', now(), now() - n * interval '1 min', 'ana'
     from unnest(array[1, 3, 5, 9]) n`,
    [queue],
  );
  expect((await read()).problems).toMatchObject([
    { kind: 'missed_schedule', severity: 'critical', count: 2, schedule: '5' },
  ]);
});

test('a blocked key is critical with ten jobs behind it, until another job succeeds', async () => {
  const readSeverity = async () =>
    (await read()).problems.find(({ kind }) => kind === 'blocked_key')?.severity;
  await kill(await start({ ordering_key: 'k' }));
  await addBatch(
    db.sql,
    Array.from({ length: 9 }, () => newJob({ queue, ordering_key: 'k' })),
  );
  await pass('5 min');
  expect(await readSeverity()).toBe('warning');
  await add({ ordering_key: 'k' });
  expect(await readSeverity()).toBe('critical');
  await complete(await start());
  expect(await readSeverity()).toBe('warning');
});

test('dead jobs with the same error form one group for each type', async () => {
  for (const type of ['a', 'a', 'b']) await kill(await start({ type }));
  expect((await read()).problems.find(({ kind }) => kind === 'dead')).toHaveProperty(
    'errors.length',
    2,
  );
});

describe('in a pull queue', () => {
  const WAITS = Object.entries({
    'waits to be taken': () => add(),
    'was asked about': async () =>
      callRow(db.sql, 'escalate', { ...(await start()), question: 'Which?' }),
    'a crashed agent has left': () => start(),
  });

  test.each(WAITS)('a task that %s is only a problem once it misses the sla', async (_, wait) => {
    await configure({ delivery: 'pull', sla_seconds: 7200 });
    await wait();
    await pass('1 h');
    expect(await kinds()).toEqual([]);
    await waitForProblem();
    expect((await read()).problems).toMatchObject([
      { kind: 'late', cause: 'sla', severity: 'critical' },
    ]);
  });

  test('without an sla, a waiting task needs a worker', async () => {
    await configure({ delivery: 'pull' });
    await add();
    await pass('3 min');
    expect(await kinds()).toEqual(['no_worker']);
  });
});

test('a queue with a handler needs a worker, even if it has an sla', async () => {
  await configure({ sla_seconds: 7200 });
  await add();
  await pass('3 min');
  expect(await kinds()).toEqual(['no_worker']);
});
