/** Each way in which a job can wait, against each rule that holds for all jobs. */
import { uuidv7 } from 'uuidv7';
import { beforeEach, describe, expect, test } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import type { Problems } from '../../../../shared/health/problems.ts';
import { job as jobSchema, WAIT_CAUSES, WAITING_FOR } from '../../../../shared/jobs/schemas.ts';
import { advanceClock, advanceClockTo, readClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { BY_MARIA, failAs, secondsUntil } from '../../../support/sql/job-states.ts';
import { claimJob, claimJobs, newJob } from '../../../support/sql/lease-core.ts';
import type { Lease } from '../../../support/sql/lease-core.ts';
import { callStep } from '../../../support/sql/step-calls.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';

const db = await useDatabase();
const scene = withQueue(db);
const { sql, pool } = db;
const { queue } = scene;

/**
 * - shown: the job's `state`, its `waiting_for`, and the cause of its `wait_reason`
 * - work: a job that has `begun` is spared by `unlessStarted` and by a replacement, and a cancel in a transaction only lists it
 * - expiry: what has become of a job with an expiry of one minute, after two
 * - run now: whether it starts after it is rescheduled to now. A handler then finds its wait still open, or its limit still full
 * - wake-up: the dispatcher's `timer`, or the `commit` that ends the wait
 * - health: the problem after ten minutes, and the one with an SLA of five
 */
// prettier-ignore
const TABLE = [
  // way                     shown                                work     expiry     run now   wake-up   health  with an SLA
  ['a delay',                'scheduled time -',                  'new',   'stays',   'starts', 'timer',  '-',    '-'],
  ['a snooze',               'scheduled snooze -',                'new',   'expired', 'starts', 'timer',  '-',    'late'],
  ['a backoff',              'retrying time -',                   'new',   'expired', 'starts', 'timer',  '-',    'late'],
  ['a refusal',              'retrying time -',                   'new',   'expired', 'starts', 'timer',  '-',    'late'],
  ['the refusal of a step',  'retrying sleep -',                  'new',   'expired', 'starts', 'timer',  '-',    'late'],
  ['the backoff of a step',  'retrying sleep -',                  'new',   'expired', 'starts', 'timer',  '-',    'late'],
  ['the check of a step',    'retrying sleep -',                  'begun', 'stays',   'starts', 'timer',  '-',    'late'],
  ['a step with an undo',    'retrying sleep -',                  'begun', 'stays',   'starts', 'timer',  '-',    'late'],
  ['a handler',              'scheduled time no_handler',         'new',   'expired', 'starts', 'timer',  'no_worker unknown_type', 'late no_worker unknown_type'],
  ['other code',             'scheduled code other_code',         'begun', 'stays',   'starts', 'timer',  'waiting_for_code', 'late waiting_for_code'],
  ['a pause',                'queued pause pause',                'new',   'expired', 'waits',  'commit', '-',    'late'],
  ['a slot of its queue',    'queued - concurrency_limit',        'new',   'expired', 'waits',  'commit', '-',    'late'],
  ['the rate of its queue',  'queued - rate_limit',               'new',   'expired', 'waits',  'timer',  '-',    'late'],
  ['its ordering key',       'queued ordering_key ordering_key',  'new',   'expired', 'waits',  'commit', 'late', 'late'],
  ['a rollback',             'queued ordering_key rollback',      'new',   'expired', 'waits',  'commit', '-',    'late'],
  ['its tenant',             'queued ordering_key ordering_key',  'new',   'expired', 'waits',  'commit', 'late', 'late'],
  ['the job it replaces',    'queued dedup_key -',                'new',   'expired', 'waits',  'commit', '-',    'late'],
  ['a limit since enqueue',  'waiting limit -',                   'new',   'expired', 'starts', 'timer',  '-',    'late'],
  ['a limit since a claim',  'waiting limit -',                   'new',   'expired', 'starts', 'timer',  '-',    'late'],
  ['a permit',               'waiting limit -',                   'new',   'expired', 'starts', 'commit', 'late', 'late'],
  ['the limit of a step',    'waiting limit -',                   'new',   'expired', 'starts', 'timer',  '-',    'late'],
  ['a later limited step',   'waiting limit -',                   'begun', 'stays',   'starts', 'timer',  '-',    'late'],
  ['a sleep',                'waiting sleep -',                   'begun', 'stays',   'refuses', 'timer',  '-',    'late'],
  ['a signal',               'waiting signal -',                  'begun', 'stays',   'starts', 'commit', '-',    'late'],
  ['a child',                'waiting join -',                    'begun', 'stays',   'starts', 'commit', '-',    'late'],
  ['a person',               'waiting question -',                'begun', 'stays',   'starts', 'commit', 'unanswered', 'late unanswered'],
] as const;

const WAIT_MS = 1_800_000;
const RATE = [{ key_id: 'api:', cost: 1 }];
const PERMIT = [{ key_id: 'plan:', cost: 1 }];
// The test's clock draws half of the first second of jitter.
const REFUSAL = { class: 'transient', retry_after_ms: WAIT_MS - 500 };
const KEY = { ordering_key: 'k' };
const REPLACING = { dedup_key: 'd', on_duplicate: 'replace' };

/** Adds the job, and makes it wait. Unless time ends the wait, it returns the function that does. */
type Way = (job: object) => Promise<(() => Promise<unknown>) | void>;

const WAYS: Record<(typeof TABLE)[number][0], Way> = {
  'a delay': (job) => add({ ...job, delay_ms: WAIT_MS }),
  'a snooze': async (job) => {
    await scene.call('snooze', await start(job), WAIT_MS);
  },
  'a backoff': async (job) => {
    await failAs(sql, await start(job), 'transient');
  },
  'a refusal': async (job) => {
    const error = { code: 'busy', is_refusal: true };
    await callRow(sql, 'fail', { ...(await start(job)), ...REFUSAL, error });
  },
  'the refusal of a step': async (job) =>
    failStep(await start(job), 'retrying', { ...REFUSAL, is_refusal: true }),
  'the backoff of a step': async (job) => failStep(await start(job), 'retrying'),
  'the check of a step': async (job) => failStep(await start(job), 'begun'),
  'a step with an undo': async (job) => failStep(await startSaga(job), 'retrying'),
  'a handler': async (job) => {
    await callRow(sql, 'decline', {
      ...(await start(job)),
      error: { code: 'unknown_type', message: 'M.' },
    });
  },
  'other code': async (job) => {
    const lease = await start(job);
    await callRow(sql, 'save_step', { ...lease, name: 'invoice', state: 'done' });
    const error = { code: 'step_not_reached', message: 'M.' };
    await callRow(sql, 'decline', { ...lease, error });
    // The third stop begins the hourly tries.
    for (let stops = 1; stops < 3; stops += 1) {
      await advanceClock(pool, '6 s');
      await callRow(sql, 'decline', { ...(await scene.claim()), error });
    }
    await advanceClock(pool, 3_600_000 - WAIT_MS);
  },
  'a pause': async (job) => {
    await add(job);
    await callValue(sql, 'set_queue_paused', { queue, paused: true, ...BY_MARIA });
    return () => callValue(sql, 'set_queue_paused', { queue, paused: false, ...BY_MARIA });
  },
  'a slot of its queue': async (job) => {
    await scene.configure({ concurrency: 1 });
    return addBehind(job, {});
  },
  'the rate of its queue': async (job) => {
    await scene.configure({ rate_limit_units: 1, rate_limit_per_ms: WAIT_MS });
    await complete(await start());
    await add(job);
  },
  'its ordering key': (job) => addBehind(job, KEY),
  'a rollback': async (job) => {
    const saga = await startSaga(KEY);
    await scene.save(saga, 'call');
    await scene.waitFor(saga);
    await cancel(saga.job_id);
    await dispatch();
    await add({ ...job, ...KEY });
    return completeOther;
  },
  'its tenant': async (job) => {
    await scene.configure({ key_mode: 'fair' });
    return addBehind(job, KEY);
  },
  'the job it replaces': (job) => addBehind(job, REPLACING),
  'a limit since enqueue': async (job) => {
    await spendRate();
    await add({ ...job, limits: RATE });
  },
  'a limit since a claim': async (job) => {
    await spendRate();
    await acquire(await start(job), '');
  },
  'a permit': async (job) => {
    const holder = await start();
    await acquire(holder, '', PERMIT);
    await add({ ...job, limits: PERMIT });
    return () => callRow(sql, 'release_limits', { requests: [{ ...holder, limits: PERMIT }] });
  },
  'the limit of a step': async (job) => {
    await spendRate();
    await throttleStep(await start(job));
  },
  'a later limited step': async (job) => {
    await spendRate();
    const lease = await start(job);
    await scene.save(lease, 'first');
    await throttleStep(lease);
  },
  'a sleep': async (job) => {
    await callStep(sql, await start(job), 'wait', 'nap', 'sleep', WAIT_MS);
  },
  'a signal': async (job) => {
    const lease = await start(job);
    await scene.waitFor(lease, { forever: true });
    return () => scene.signal(lease);
  },
  'a child': async (job) => {
    const lease = await start(job);
    await scene.spawn(lease, [{ queue: 'other' }]);
    await scene.join(lease);
    return completeOther;
  },
  'a person': async (job) => {
    await scene.ask(await start(job), sql, { forever: true });
    return async () => scene.call('complete_as_person', await scene.claimAsPerson(), '"yes"');
  },
};

beforeEach(async () => {
  await pool.query(`insert into leasehold.limits (id, units, per_ms, burst, concurrency)
    values ('api', 1, ${WAIT_MS}, 1, null), ('plan', null, null, null, 1)`);
  await scene.configure({
    lease_seconds: 3600,
    timeout_seconds: 3600,
    backoff_initial_ms: WAIT_MS,
    backoff_jitter: 0,
  });
});

test('the table has each kind of wait that a job can show', () => {
  const column = (index: number) => new Set(TABLE.map(([, shown]) => shown.split(' ')[index]));
  expect(column(1)).toEqual(new Set(['-', ...WAITING_FOR]));
  // With these causes, nothing holds the job back, and the next claim takes it.
  const free = ['backlog', 'busy', 'worker', 'no_worker'];
  expect(new Set([...column(2), ...free])).toEqual(new Set(['-', ...WAIT_CAUSES]));
});

describe.for(TABLE)('a job that waits for %s', { tags: 'slow' }, (row) => {
  const [way, shown, work, expiry, runNow, wakeUp, health, healthWithSla] = row;
  const [state, waitingFor] = shown.split(' ');
  const hasBegun = work === 'begun';
  const wait = async (options = {}) => {
    const id = uuidv7();
    return { id, end: await WAYS[way]({ id, ...options }) };
  };

  test(`is shown as ${shown}, and its history agrees after a cancel and until a delete`, async () => {
    const { id } = await wait();
    await advanceClock(pool, 400);
    const job = await read(id);
    expect(`${job.state} ${job.waiting_for ?? '-'} ${job.wait_reason?.cause ?? '-'}`).toBe(shown);
    const at = await inMs(0);
    expect(await stateAt(id, at)).toBe(state);
    const remove = () => callValue(sql, 'delete_jobs', { job_ids: [id], ...BY_MARIA });
    expect(await remove()).toMatchObject({ deleted: 0, kept: [{ id, reason: 'not_ended' }] });

    await advanceClock(pool, 400);
    expect(await cancel(id, { skip_undos: true })).toBe('cancelled');
    await dispatch();
    await expectCancelled(id, 'checked');
    expect(await stateAt(id, at)).toBe(state);
    expect(await remove()).toMatchObject({ deleted: 1 });
  });

  const isInLine = state === 'queued' || waitingFor === 'limit';
  test(`is ${isInLine ? 'in' : 'not in'} a line and in the chart of the backlog`, async () => {
    const { id } = await wait();
    await advanceClock(pool, 400);
    expect((await read(id)).line?.ahead.count).toBe(isInLine ? 0 : undefined);
    const range = { step_seconds: 60, from: await inMs(0), steps: 1, queues: [queue] };
    expect(await callValue(sql, 'read_backlog', range)).toMatchObject({ count: Number(isInLine) });
  });

  test('is cancelled in a transaction', async () => {
    const { id } = await wait();
    expect(await callValue(sql, 'cancel_at_commit', { job_id: id, ...BY_MARIA })).toBe(
      hasBegun ? 'cancel_requested' : 'cancelled',
    );
    await dispatch();
    await expectCancelled(id, 'checked');
  });

  test(`counts as ${work} for unlessStarted`, async () => {
    const { id } = await wait();
    expect(await cancel(id, { unless_started: true })).toBe(
      hasBegun ? 'already_started' : 'cancelled',
    );
  });

  test(`counts as ${work} for a replacement`, async () => {
    const { id } = await wait(REPLACING);
    await add(REPLACING);
    expect((await read(id)).state).toBe(hasBegun ? state : 'cancelled');
  });

  test(`after its expiry: ${expiry}`, async () => {
    const { id } = await wait({ expires_in_seconds: 60 });
    await advanceClock(pool, '2 min');
    await dispatch();
    if (expiry === 'expired') await expectCancelled(id, 'expired');
    expect((await read(id)).state).toBe(expiry === 'stays' ? state : 'cancelled');
  });

  test(`${runNow} if it is rescheduled to now`, async () => {
    const { id } = await wait();
    await reschedule(id, 0, runNow === 'refuses' ? 'waiting' : 'edited');
    expect(await isClaimed(id)).toBe(runNow === 'starts');
  });

  test('waits longer if it is postponed, or refuses if the end of its wait would start it', async () => {
    const { id, end } = await wait();
    const isWoken = hasBegun && wakeUp === 'commit';
    await reschedule(id, 1.5 * WAIT_MS, isWoken ? 'waiting' : 'edited');
    await end?.();
    await advanceClock(pool, WAIT_MS);
    await dispatch();
    expect(await isClaimed(id)).toBe(isWoken);
    await advanceClock(pool, WAIT_MS / 2);
    expect(await isClaimed(id)).toBe(!isWoken);
  });

  test(`is woken by a ${wakeUp}`, async () => {
    const { id, end } = await wait({ retry_for_seconds: 7200 });
    await dispatch();
    expect(await isClaimed(id)).toBe(false);
    const latest = (await readClock(pool)) + WAIT_MS + 1000;
    if (wakeUp === 'commit') await end?.();
    else await advanceClockTo(pool, 'select leasehold.next_wake()');
    await dispatch();
    // A list promotes its front a second ahead, so that takes a second timer. Its wait uses none of the retry time.
    const isLimited = waitingFor === 'limit';
    if (isLimited && wakeUp === 'timer') await advanceClockTo(pool, 'select leasehold.next_wake()');
    expect(await secondsUntil(pool, id, 'retry_until')).toSatisfy((left: number) =>
      isLimited ? left === 7200 : left > 0,
    );
    expect(await isClaimed(id)).toBe(true);
    expect(await readClock(pool)).toBeLessThan(latest);
  });

  test(`has the problems ${health}, and with an SLA ${healthWithSla}`, async () => {
    await wait();
    await advanceClock(pool, '10 min');
    const found = await readProblems();
    await pool.query('update leasehold.queues set sla_seconds = 300');
    expect([found, await readProblems()]).toEqual([health, healthWithSla]);
  });
});

test('a job goes on if a person resolves its step while that waits for a limit', async () => {
  await spendRate();
  const lease = await start();
  await scene.save(lease, 'call', 'begun');
  await throttleStep(lease);
  await scene.value(`leasehold.resolve_step($1, 'call', true, '1', 'maria')`, lease.job_id);
  await advanceClock(pool, WAIT_MS);
  await dispatch();
  expect(await isClaimed(lease.job_id)).toBe(true);
});

describe('a cheap step behind a costly one', () => {
  const costing = (cost: number) => [{ key_id: 'api:', cost }];
  const suspend = (lease: Lease) => callStep(sql, lease, 'wait', 'call', 'step');
  const CHANGES: Record<string, (first: Lease) => Promise<unknown>> = {
    'is cancelled': (first) => suspend(first).then(() => cancel(first.job_id)),
    expires: (first) => suspend(first).then(() => advanceClock(pool, '2 min')),
    'is postponed': (first) => suspend(first).then(() => reschedule(first.job_id, WAIT_MS)),
    'is replaced': (first) => suspend(first).then(() => add({ ...REPLACING, delay_ms: WAIT_MS })),
    'loses a race': (first) =>
      scene.call('end_race', first, 'race', 'other', [{ name: 'call', kind: 'step' }]),
    'is deleted': async (first) => {
      await failAs(sql, first, 'permanent');
      await callValue(sql, 'delete_jobs', { job_ids: [first.job_id], ...BY_MARIA });
    },
  };

  async function startCostly(): Promise<Lease> {
    await pool.query(`update leasehold.limits set burst = 10 where id = 'api'`);
    await acquire(await start(), '', costing(5));
    const first = await start({ ...REPLACING, expires_in_seconds: 60 });
    await acquire(first, 'call', costing(10));
    return first;
  }

  test.for(Object.entries(CHANGES))('goes on when that one %s', async ([, change]) => {
    const first = await startCostly();
    const cheap = await start();
    await throttleStep(cheap);
    expect(await isClaimed(cheap.job_id)).toBe(false);
    await change(first);
    await dispatch();
    expect(await isClaimed(cheap.job_id)).toBe(true);
  });

  test('goes on when the queue of that one is paused', async () => {
    const first = await startCostly();
    await suspend(first);
    await advanceClock(pool, 10);
    await add({ queue: 'other' });
    const cheap = await claimJob(sql, 'other');
    await throttleStep(cheap);
    await callValue(sql, 'set_queue_paused', { queue, paused: true, ...BY_MARIA });
    await dispatch();
    expect((await read(cheap.job_id)).state).toBe('queued');
    await callValue(sql, 'set_queue_paused', { queue, paused: false, ...BY_MARIA });
    expect(await isClaimed(first.job_id)).toBe(true);
  });
});

test('a waiting job whose cost no longer fits starts once the bucket is full', async () => {
  await pool.query(`update leasehold.limits set burst = 2 where id = 'api'`);
  await spendRate();
  const id = uuidv7();
  const limits = [{ key_id: 'api:', cost: 2 }];
  await add({ id, limits });
  await scene.value(`leasehold.set_limit('api', '', '{"units": 1, "per_ms": 60000, "burst": 1}')`);
  await dispatch();
  expect(await isClaimed(id)).toBe(false);
  await advanceClock(pool, '1 min');
  await dispatch();
  expect(await acquire(await scene.claim(), '', limits)).toMatchObject({ outcome: 'acquired' });
});

test.for(['a limit since a claim', 'the limit of a step'] as const)(
  'a job that is postponed waits for its time, and no longer for %s',
  async (way) => {
    const id = uuidv7();
    await WAYS[way]({ id });
    await reschedule(id, WAIT_MS);
    expect((await read(id)).waiting_for).toBe('time');
  },
);

test('a job is retried if its failure names a step that is in a wait list', async () => {
  await spendRate();
  const lease = await start();
  await acquire(lease, 'call');
  await callRow(sql, 'fail', { ...lease, error: { code: 'busy' }, step: 'call' });
  await advanceClock(pool, WAIT_MS);
  await dispatch();
  expect(await isClaimed(lease.job_id)).toBe(true);
});

test('a signal does not take a job out of its own wait list', async () => {
  await acquire(await start(), '', PERMIT);
  const lease = await start();
  await scene.waitFor(lease, { forever: true });
  await acquire(await scene.resumeEarly(lease), '', PERMIT);
  await scene.signal(lease);
  expect(await read(lease.job_id)).toMatchObject({ state: 'waiting', waiting_for: 'limit' });
});

test('a job that begins a step with a check is no longer replaced', async () => {
  const lease = await start(REPLACING);
  await add(REPLACING);
  await failStep(lease, 'begun');
  expect(await scene.stateOf(lease)).toBe('retrying');
});

test.for(['before', 'after'])(
  'a debounced job passes on its maxWait and the place of its step, whose turn comes %s the next claim',
  async (turn) => {
    const debounced = { debounce_key: 'd', debounce_seconds: 10, max_wait_seconds: 20 };
    await spendRate();
    await add(debounced);
    await advanceClock(pool, '30 s');
    await throttleStep(await scene.claim());
    await throttleStep(await start());
    const id = uuidv7();
    await add(debounced);
    await add({ ...debounced, id });
    if (turn === 'after') await throttleStep(await scene.claim());
    await advanceClock(pool, WAIT_MS);
    await dispatch();
    const lease = await scene.claim();
    expect(lease.job_id).toBe(id);
    expect(await acquire(lease, 'call')).toMatchObject({ outcome: 'acquired' });
    expect(await db.select('select step from leasehold.tickets')).toEqual(['call']);
  },
);

describe.for(['', 'call'])('a backlog that keeps growing behind a limit (step: "%s")', (step) => {
  beforeEach(async () => {
    await pool.query(`update leasehold.limits set per_ms = 180000 where id = 'api'`);
    for (let minute = 0; minute < 12; minute += 3) {
      await advanceClock(pool, '3 min');
      await dispatch();
      for (let added = 0; added < 3; added += 1) await add();
      for (const lease of await claimAll()) {
        const { outcome } = await acquire(lease, step);
        if (outcome === 'acquired') await complete(lease);
        else if (step) await callStep(sql, lease, 'wait', step, 'step');
      }
    }
  });

  test('is a problem', { tags: 'slow' }, async () => expect(await readProblems()).toBe('late'));
});

async function add(job: object = {}): Promise<void> {
  await callRow(sql, 'enqueue_batch', { jobs: [newJob({ queue, ...job })], actor: 'test' });
}

async function start(job: object = {}): Promise<Lease> {
  await add(job);
  return scene.claim();
}

async function startSaga(job: object): Promise<Lease> {
  const lease = await start(job);
  const undo = newJob({ queue: 'other' });
  await callRow(sql, 'begin_undo', { ...lease, name: 'call', key: 'key', job: undo });
  return lease;
}

/** Adds the job behind a running one with the same options. */
async function addBehind(job: object, options: object) {
  const first = await start(options);
  await add({ ...job, ...options });
  return () => complete(first);
}

async function failStep(lease: Lease, state: string, retry?: object): Promise<void> {
  const failure = { result: '{"code": "busy"}', failures: 1, backoff_ms: WAIT_MS, retry };
  await callRow(sql, 'save_step', { ...lease, name: 'call', state, ...failure });
  await callStep(sql, lease, 'wait', 'call', 'step');
}

async function throttleStep(lease: Lease): Promise<void> {
  await acquire(lease, 'call');
  await callStep(sql, lease, 'wait', 'call', 'step');
}

async function spendRate(): Promise<void> {
  const lease = await start();
  await acquire(lease, '');
  await complete(lease);
}

function acquire({ job_id, fencing_token, owner }: Lease, step: string, limits = RATE) {
  const requests = [{ job_id, fencing_token, step, limits }];
  return callRow(sql, 'acquire_limits', { owner, requests });
}

/** Does what commits have left to the dispatcher, but only if a poll would notice it. */
async function dispatch(): Promise<void> {
  await pool.query(`select leasehold.continue_cancel(), leasehold.expire_jobs(), leasehold.wake_parents(), leasehold.promote_waiting()
    where leasehold.has_deferred_work()`);
}

async function claimAll(): Promise<Lease[]> {
  const jobs = await claimJobs(sql, { queue, owner: 'w', claim_id: uuidv7(), limit: 10 });
  return jobs.map((job) => ({ ...job, owner: 'w' }));
}

async function reschedule(job_id: string, delayMs: number, outcome = 'edited'): Promise<void> {
  const edit = { job_id, run_at: await inMs(delayMs), priority: null, actor: 'maria' };
  expect(await callValue(sql, 'edit_job', edit)).toBe(outcome);
}

async function expectCancelled(id: string, reason: string): Promise<void> {
  expect(await read(id)).toMatchObject({ state: 'cancelled', reason, waiting_for: null });
  expect(await db.select('select step from leasehold.tickets')).toEqual([]);
}

async function readProblems(): Promise<string> {
  const { problems }: Problems = await callValue(sql, 'problems', { queues: [queue] });
  const kinds = problems.map(({ kind }) => kind);
  return kinds.toSorted().join(' ') || '-';
}

const complete = (lease: Lease) => callRow(sql, 'complete', lease);
const completeOther = async () => complete(await claimJob(sql, 'other'));
const cancel = (job_id: string, options = {}) =>
  callValue(sql, 'cancel', { job_id, ...BY_MARIA, ...options });
const read = async (job_id: string) => jobSchema.parse(await callValue(sql, 'get_job', { job_id }));
const isClaimed = async (id: string) => (await claimAll()).some(({ job_id }) => job_id === id);
const inMs = async (ms: number) => new Date((await readClock(pool)) + ms).toISOString();
const stateAt = (id: string, at: string) =>
  scene.value(
    `select leasehold.past_job_document(j, $2) ->> 'state' from leasehold.jobs j where j.id = $1`,
    id,
    at,
  );
