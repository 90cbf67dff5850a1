/** Every change by an operator is in the history with its actor, and a repeated request changes nothing. */
import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { listChanges } from '../../../../shared/api/history.ts';
import { callRow, callSql, callValue } from '../../../../shared/database/call-sql.ts';
import { advanceClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { addDead, addEscalated, addRetrying, BY_MARIA } from '../../../support/sql/job-states.ts';
import { addJob, claimJob } from '../../../support/sql/lease-core.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';

const db = await useDatabase();
const scene = withQueue(db);
const { sql } = db;
const { queue } = scene;

const SCHEDULE = {
  name: 'nightly',
  cron: '0 3 * * *',
  time_zone: 'UTC',
  queue,
  type: 't',
  payload: {},
};
const LIMIT = {
  name: 'plan',
  key: 'acme',
  values: { concurrency: 5 },
  declared: { concurrency: 1 },
};

/** For each function: the event that names the actor, what it acts on, and its further arguments. */
const CHANGES: Record<string, [event: string, setUp: () => Promise<object>, args?: object]> = {
  answer: ['answered', aQuestion, { name: 'approve', answer: 'yes' }],
  cancel: ['cancelled', aJob],
  cancel_at_commit: ['cancelled', aJob],
  cancel_batch: ['cancelled', async () => ({ job_ids: [(await aJob()).job_id] })],
  cancel_dead: ['cancelled', aDeadJob],
  cancel_selected: [
    'cancelled',
    async () => ({ jobs: [(await aJob()).job_id] }),
    { filter: null, options: {} },
  ],
  cancel_matching: ['cancelled', aJob, { queue }],
  claim_as_person: ['claimed', anEscalatedJob, { owner: 'maria', claim_id: uuidv7() }],
  complete_as_person: ['completed', aTakenJob],
  configure_queue: ['configured', aQueue, { settings: { concurrency: 3 } }],
  continue_cancel: ['cancelled', aListedJob],
  delete_jobs: ['jobs_deleted', aDeadJob],
  delete_queue: ['deleted', aQueue],
  delete_schedule: ['schedule_deleted', aSchedule],
  edit_job: ['edited', aJob, { run_at: null, priority: 'high' }],
  heartbeat: ['heartbeat', aTakenJob, { step: 1 }],
  note_dead_job: ['noted', aDeadJob, { owner: 'ada', note: 'Asked the bank.' }],
  put_schedule: ['schedule_created', aQueue, { schedule: SCHEDULE, next_slot_at: null }],
  release: ['released', aTakenJob],
  replay_events: ['replayed', aRejectedEvent],
  rerun: ['rerun', aDeadJob],
  rerun_many: [
    'created',
    async () => ({ job_ids: [(await aSucceededJob()).job_id] }),
    { id: uuidv7() },
  ],
  rerun_succeeded: ['created', aSucceededJob, { id: uuidv7() }],
  reschedule_by_reference: [
    'edited',
    async () => ({ job: (await aJob()).job_id }),
    { run_at: null, priority: 'high' },
  ],
  resolve_step: ['step_resolved', anUncertainStep, { name: 'pay', happened: true, result: '1' }],
  retry: ['retried', aDeadJob],
  run_retries: ['edited', async () => ({ job_id: await addRetrying(sql, { queue }) }), { queue }],
  send_back: ['sent_back', aTakenJob, { note: 'Try again.' }],
  set_limit: ['limit_set', async () => LIMIT],
  set_queue_paused: ['paused', aQueue, { paused: true }],
  set_schedule_paused: ['schedule_paused', aSchedule, { paused: true }],
  skip_events: ['skipped', aRejectedEvent],
};
const CHANGE_NOTHING = [
  'announce_commit',
  'claim_history',
  'has_deferred_work',
  'lock_job_key',
  'lock_job_keys',
  'reject_list',
];

const call = (routine: string, args: object) =>
  callSql(sql, routine as never, { ...BY_MARIA, ...args } as never);
const readEvents = () =>
  db.select<string>(`
    select type from leasehold.job_events where actor = 'maria'
    union all select type from leasehold.queue_events where actor = 'maria'
    union all select type from leasehold.outbox_log where actor = 'maria'
    order by 1`);

test('the table has each function of an operator', async () => {
  const names = await db.select(`select proname from pg_proc
    where pronamespace = 'leasehold'::regnamespace and obj_description(oid, 'pg_proc') ~ '^roles:.*(operator|deleter)'`);
  expect(new Set(names)).toEqual(new Set([...Object.keys(CHANGES), ...CHANGE_NOTHING]));
});

test.for(Object.entries(CHANGES))(
  '%s records its actor',
  async ([routine, [event, setUp, args]]) => {
    const target = await setUp();
    const count = async () => (await readEvents()).filter((type) => type === event).length;
    const before = await count();
    await call(routine, { ...target, ...args });
    expect(await count()).toBeGreaterThan(before);
  },
);

test('resuming a schedule that had failed is recorded, although it was not paused', async () => {
  const schedule = await aSchedule();
  await scene.value(`leasehold.quarantine('schedule', 'nightly', $1, '22000', 'Broken.')`, queue);
  await call('set_schedule_paused', { ...schedule, paused: false });
  await call('set_schedule_paused', { ...schedule, paused: false });
  expect(await readEvents()).toEqual(['schedule_resumed']);
});

describe('the changes of a limit', () => {
  const read = async (filter = {}) => {
    const { changes } = await listChanges(sql, { filter, limit: 50, cursor: null });
    return changes.filter(({ limit }) => limit);
  };

  test('have old and new values, need all queues, and stay for 7 days', async () => {
    for (const values of [LIMIT.values, LIMIT.values, {}, {}])
      await call('set_limit', { ...LIMIT, values });
    const same = { queue: null, limit: { name: 'plan', key: 'acme' } };
    expect(await read()).toMatchObject([
      { ...same, type: 'limit_reset', fields: [{ name: 'concurrency', old: 5, new: null }] },
      { ...same, type: 'limit_set', fields: [{ name: 'concurrency', old: null, new: 5 }] },
    ]);
    expect(await read({ queues: [queue] })).toEqual([]);
    await advanceClock(db.pool, '8 days');
    await callRow(sql, 'retain', { limit: 100, key_hours: 24 });
    expect(await read()).toEqual([]);
  });

  test('lose their key in an erasure, if it has been reset', async () => {
    await call('set_limit', { ...LIMIT, key: 'kept' });
    for (const values of [LIMIT.values, {}]) await call('set_limit', { ...LIMIT, values });
    await call('delete_jobs', await aDeadJob());
    expect((await read()).map(({ limit }) => limit?.key)).toEqual([null, null, 'kept']);
  });
});

describe('a request that has changed nothing changes nothing when it is repeated later', () => {
  /** Returns how many events the repeat has written. */
  async function repeat(routine: string, args: object, meanwhile: () => Promise<unknown>) {
    const request = { ...args, request_id: uuidv7() };
    await call(routine, request);
    await meanwhile();
    const before = await readEvents();
    await call(routine, request);
    return (await readEvents()).length - before.length;
  }

  test.for([
    ['set_queue_paused', aQueue],
    ['set_schedule_paused', aSchedule],
  ] as const)('%s', async ([routine, setUp]) => {
    const pause = { ...(await setUp()), paused: true };
    await call(routine, pause);
    expect(await repeat(routine, pause, () => call(routine, { ...pause, paused: false }))).toBe(0);
  });

  test('delete_queue', async () => {
    const job = await aJob();
    expect(await repeat('delete_queue', { queue }, () => call('cancel', job))).toBe(0);
  });

  test('edit_job', async () => {
    const lease = await scene.start();
    const edit = { job_id: lease.job_id, run_at: null, priority: 'high' };
    expect(await repeat('edit_job', edit, () => call('release', lease))).toBe(0);
  });

  test('cancel', async () => {
    const id = uuidv7();
    expect(await repeat('cancel', { job_id: id }, () => addJob(sql, { id }))).toBe(0);
  });
});

async function aQueue() {
  await scene.configure({});
  return { queue };
}

async function aSchedule() {
  await callValue(sql, 'put_schedule', { schedule: SCHEDULE, next_slot_at: null, actor: 'test' });
  return { name: SCHEDULE.name };
}

async function aJob() {
  return { job_id: await addJob(sql, { queue }) };
}

async function aSucceededJob() {
  await addJob(sql, { queue });
  const lease = await claimJob(sql, queue);
  await callRow(sql, 'complete', lease);
  return { job_id: lease.job_id };
}

async function aDeadJob() {
  const job_id = await addDead(sql, { queue });
  return { job_id, job_ids: [job_id] };
}

async function anEscalatedJob() {
  return { job_id: await addEscalated(sql, { queue }) };
}

async function aTakenJob() {
  await anEscalatedJob();
  return scene.claimAsPerson();
}

async function aListedJob() {
  await call('cancel_at_commit', await anEscalatedJob());
  return {};
}

async function aQuestion() {
  const lease = await scene.start();
  await scene.ask(lease);
  return { job_id: lease.job_id };
}

async function anUncertainStep() {
  const lease = await scene.start();
  await scene.save(lease, 'pay', 'begun');
  await scene.kill(lease);
  return { job_id: lease.job_id };
}

async function aRejectedEvent() {
  const [id, owner] = [uuidv7(), 'relay'];
  await callRow(sql, 'append_event', {
    id,
    aggregate_type: 'order',
    aggregate_id: '7',
    type: 'paid',
  });
  const { shard, fencing_token, attempt } = await callRow(sql, 'claim_events', {
    owner,
    claim_id: uuidv7(),
  });
  const results = [{ id, attempt, outcome: 'rejected' }];
  await callRow(sql, 'acknowledge_events', { shard, owner, fencing_token, results });
  return { event_ids: [id] };
}
