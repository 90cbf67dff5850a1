/**
 * The table of endings: each way in which an attempt or a job ends, against each consequence.
 *
 * A row names the state that it leads to, and `CONSEQUENCES` says what follows from that state, however the job got there.
 * The results come from the guides. The rows call only granted functions, so they don't depend on how the SQL is organised.
 */
import { uuidv7 } from 'uuidv7';
import { expect, test } from 'vitest';

import { callRow, callSql, callValue } from '../../../../shared/database/call-sql.ts';
import type { Args } from '../../../../shared/database/call-sql.ts';
import type { NewJob } from '../../../../shared/jobs/options.ts';
import { ATTEMPT_OUTCOMES } from '../../../../shared/jobs/schemas.ts';
import type { Job } from '../../../../shared/jobs/schemas.ts';
import { advanceClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { reachedCode, readCatalogue } from '../../../support/sql/catalogue.ts';
import { addRunning, BY_MARIA } from '../../../support/sql/job-states.ts';
import { addJob, newJob, tryClaim } from '../../../support/sql/lease-core.ts';
import type { Lease } from '../../../support/sql/lease-core.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';

const db = await useDatabase();
const scene = withQueue(db);
const { sql } = db;
const { queue } = scene;

/** What a job can have. Each is a column of the table, beside the history and the hooks, which every job has. */
const FEATURES = [
  'parent',
  'orderingKey',
  'dedupKey',
  'uniqueKey',
  'permit',
  'undo',
  'signal',
] as const;
type Feature = (typeof FEATURES)[number];
type Cells = Record<Feature | 'hooks', string>;

// prettier-ignore
const CONSEQUENCES = {
  pending:   { hooks: '',         parent: 'waits',     orderingKey: 'held', dedupKey: 'held', uniqueKey: 'held', permit: 'free', undo: 'none', signal: 'kept' },
  escalated: { hooks: '',         parent: 'waits',     orderingKey: 'held', dedupKey: 'free', uniqueKey: 'held', permit: 'free', undo: 'none', signal: 'kept' },
  dead:      { hooks: 'onDead',   parent: 'dead',      orderingKey: 'held', dedupKey: 'free', uniqueKey: 'held', permit: 'free', undo: 'runs', signal: 'kept' },
  cancelled: { hooks: 'onCancel', parent: 'cancelled', orderingKey: 'free', dedupKey: 'free', uniqueKey: 'held', permit: 'free', undo: 'runs', signal: 'unread' },
  succeeded: { hooks: '',         parent: 'succeeded', orderingKey: 'free', dedupKey: 'free', uniqueKey: 'held', permit: 'free', undo: 'none', signal: 'unread' },
} satisfies Record<string, Cells>;

interface Result extends Partial<Cells> {
  /** The outcome of the attempt that ends, if one does. */
  readonly attempt?: (typeof ATTEMPT_OUTCOMES)[number] | undefined;
  readonly state: Job['state'];
  /** Why the job is dead, escalated or cancelled. */
  readonly reason?: string | undefined;
}

interface Ending {
  readonly job?: Partial<NewJob>;
  readonly settings?: object;
  /** Features that rule this ending out. For example, a job with a step does not expire. */
  readonly without?: readonly Feature[];
  /** What happens to the running job first. A cancel comes after these. */
  readonly after?: readonly ((job: Lease) => Promise<unknown>)[];
  /** Time that passes between the cancel and the call. */
  readonly passes?: '1 min' | '1 h';
  readonly call: Call;
  readonly gives: Result;
  /** Where a cancelled job differs from `CONSEQUENCES.cancelled`. */
  readonly ifCancelled?: Partial<Result>;
}

type Routine = Parameters<typeof callSql>[1];
type Call = ((job: Lease) => Promise<unknown>) & { readonly routine: Routine };

/** A call of a granted function with the job's lease, its queue, and these arguments. */
function call<Name extends Routine>(
  routine: Name,
  args: Partial<Args<Name>> | ((job: Lease) => Partial<Args<Name>>) = {},
): Call {
  const send = (job: Lease) =>
    callSql(sql, routine, {
      ...job,
      queue,
      ...(typeof args === 'function' ? args(job) : args),
    } as Args<Name>);
  return Object.assign(send, { routine });
}

const error = { code: 'broken', message: 'M.' };
const invalid = { code: 'invalid_payload', message: 'M.' };
const EXPIRES = { job: { expires_in_seconds: 5 }, without: ['undo'] } as const;
const ESCALATES = { on_exhausted: 'escalate', escalate_after: 1 };
/** The parent and the keys go to the job that takes its place. */
const REPLACED = {
  state: 'cancelled',
  reason: 'replaced',
  parent: 'waits',
  orderingKey: 'held',
  dedupKey: 'passed on',
} as const;
const CANCELLED = { state: 'cancelled', reason: BY_MARIA.reason } as const;

const fail = call('fail', { error });
const kill = call('fail', { error, class: 'permanent' });
const release = call('release');
const sleep = call('wait', { waits: [{ name: 'nap', kind: 'sleep', timeout_ms: 60_000 }] });
const escalate = call('escalate', { question: 'Which address?' });
const reap = call('reap', { limit: 10, actor: 'tick' });
const claim = call('claim', () => ({ owner: 'other', claim_id: uuidv7() }));
const cancel = call('cancel', BY_MARIA);
const cancelInTx = call('cancel_at_commit', BY_MARIA);
const rerun = call('rerun', { actor: 'maria', reason: 'again' });
const addSameKey = (on_duplicate: 'replace' | 'return') =>
  call('enqueue_batch', () => ({
    actor: 'app',
    jobs: [newJob({ queue, type: 'order', dedup_key: 'd', ordering_key: 'k', on_duplicate })],
  }));
const declare = (more: object = {}) =>
  call('apply_declarations', {
    app: null,
    schedules: {},
    queues: { [queue]: { 'on_dead:order': true, 'on_cancel:order': true, ...more } },
  });
const toPerson = (owner: string) => async (job: Lease) => {
  await escalate(job);
  const { fencing_token } = await callRow(sql, 'claim_as_person', { owner, claim_id: uuidv7() });
  Object.assign(job, { owner, fencing_token });
};
const acquire = (key_id: string) =>
  call('acquire_limits', (job) => ({
    requests: [{ ...job, step: '', limits: [{ key_id, cost: 1 }] }],
  }));
// `delete_queue` leaves a job behind only in a race. The hooks go with the queue's declarations.
const deleteQueue = () => db.pool.query('delete from leasehold.queues where name = $1', [queue]);

/** A worker or a person holds the job. */
const ATTEMPTS: Record<string, Ending> = {
  'a success': { call: call('complete'), gives: { attempt: 'succeeded', state: 'succeeded' } },
  'a success in a batch': {
    call: call('complete_batch', (job) => ({ reports: [job] })),
    gives: { attempt: 'succeeded', state: 'succeeded' },
  },
  'a failure': { call: fail, gives: { attempt: 'failed', state: 'retrying' } },
  'a refusal in the last attempt': {
    job: { max_attempts: 1 },
    call: call('fail', { error: { ...error, is_refusal: true }, class: 'transient' }),
    gives: { attempt: 'failed', state: 'retrying' },
  },
  'a death in a batch': {
    call: call('report_batch', (job) => ({
      requests: [{ ...job, routine: 'fail', error: 'No.', class: 'permanent' }],
    })),
    gives: { attempt: 'failed', state: 'dead', reason: 'permanent_failure' },
  },
  'a permanent failure': {
    call: kill,
    gives: { attempt: 'failed', state: 'dead', reason: 'permanent_failure' },
  },
  'a death that lets its key continue': {
    settings: { key_after_death: 'continue' },
    call: kill,
    gives: { attempt: 'failed', state: 'dead', reason: 'permanent_failure', orderingKey: 'free' },
  },
  'the last failure': {
    job: { max_attempts: 1 },
    without: ['undo'],
    call: fail,
    gives: { attempt: 'failed', state: 'dead', reason: 'attempts_used_up' },
  },
  'the last unknown failure': {
    job: { max_errors: 1 },
    without: ['undo'],
    call: fail,
    gives: { attempt: 'failed', state: 'dead', reason: 'unknown_failures_used_up' },
  },
  'a bug in a saga': {
    job: { max_attempts: 1 },
    call: fail,
    gives: { attempt: 'failed', state: 'escalated', reason: 'attempts_used_up' },
  },
  'a failure without time for a retry': {
    job: { retry_for_seconds: 1 },
    without: ['undo'],
    call: fail,
    gives: { attempt: 'failed', state: 'dead', reason: 'retry_time_used_up' },
  },
  'a failure in a queue that escalates': {
    settings: ESCALATES,
    call: fail,
    gives: { attempt: 'failed', state: 'escalated', reason: 'failures_used_up' },
  },
  'a failure whose retry would expire': {
    ...EXPIRES,
    call: fail,
    gives: { attempt: 'failed', state: 'cancelled', reason: 'expired' },
  },
  'a failure of a replaced job': {
    without: ['undo'],
    after: [addSameKey('replace')],
    call: fail,
    // Its replacement was added behind the next job of the key.
    gives: { attempt: 'failed', ...REPLACED, orderingKey: 'free' },
    ifCancelled: { dedupKey: 'passed on' },
  },
  'a snooze': {
    call: call('snooze', { delay_ms: 60_000 }),
    gives: { attempt: 'snoozed', state: 'scheduled' },
  },
  'a release': { call: release, gives: { attempt: 'released', state: 'queued' } },
  'an escalation': {
    call: escalate,
    gives: { attempt: 'escalated', state: 'escalated', reason: 'asked_for_human' },
  },
  'an unknown type': {
    call: call('decline', { error: { ...error, code: 'unknown_type' } }),
    gives: { attempt: 'released', state: 'scheduled' },
  },
  'an invalid payload': {
    without: ['undo'],
    call: call('decline', { error: invalid }),
    gives: { attempt: 'failed', state: 'dead', reason: 'permanent_failure' },
  },
  'an invalid payload after a step': {
    call: call('decline', { error: invalid }),
    gives: { attempt: 'escalated', state: 'escalated', reason: 'asked_for_human' },
  },
  'a wait': { call: sleep, gives: { attempt: 'suspended', state: 'waiting' } },
  'a gap that the worker watches': {
    call: call('watch_gap', { names: ['audit'], delay_ms: 60_000 }),
    gives: { attempt: 'suspended', state: 'scheduled' },
  },
  'a pause between steps': {
    call: call('pause'),
    gives: { attempt: 'suspended', state: 'queued' },
  },
  'a pause without progress': {
    without: ['undo'],
    call: call('pause'),
    gives: { attempt: 'failed', state: 'retrying' },
  },
  'a full limit': {
    without: ['permit'],
    after: [async () => acquire('plan:b')(await addRunning(sql))],
    call: acquire('plan:b'),
    gives: { attempt: 'suspended', state: 'waiting' },
    // The worker is told of the cancel, and keeps its lease until it reports.
    ifCancelled: { attempt: undefined, state: 'running', reason: undefined, dedupKey: 'free' },
  },
  'a crash': { passes: '1 min', call: reap, gives: { attempt: 'lease_expired', state: 'queued' } },
  'the last crash': {
    job: { max_attempts: 1 },
    without: ['undo'],
    passes: '1 min',
    call: reap,
    gives: { attempt: 'lease_expired', state: 'dead', reason: 'lease_expired' },
  },
  'the last crash of a saga': {
    job: { max_attempts: 1 },
    passes: '1 min',
    call: reap,
    gives: { attempt: 'lease_expired', state: 'escalated', reason: 'lease_expired' },
  },
  'a crash that reaches max_crashes': {
    job: { max_crashes: 1 },
    without: ['undo'],
    passes: '1 min',
    call: claim,
    gives: { attempt: 'lease_expired', state: 'dead', reason: 'lease_expired' },
  },
  'a crash of a saga that reaches max_crashes': {
    job: { max_crashes: 1 },
    passes: '1 min',
    call: reap,
    gives: { attempt: 'lease_expired', state: 'escalated', reason: 'lease_expired' },
  },
  'the last crash, found by a claim': {
    job: { max_attempts: 1 },
    without: ['undo'],
    passes: '1 min',
    call: claim,
    gives: { attempt: 'lease_expired', state: 'dead', reason: 'lease_expired' },
  },
  'the last crash of a saga, found by a claim': {
    job: { max_attempts: 1 },
    passes: '1 min',
    call: claim,
    gives: { attempt: 'lease_expired', state: 'escalated', reason: 'lease_expired' },
  },
  "the last crash, found by our worker's claim": {
    job: { max_attempts: 1 },
    without: ['undo'],
    passes: '1 min',
    call: call('claim_as_app', () => ({ owner: 'other', claim_id: uuidv7() })),
    gives: { attempt: 'lease_expired', state: 'dead', reason: 'lease_expired' },
  },
  "the last crash of a saga, found by our worker's claim": {
    job: { max_attempts: 1 },
    passes: '1 min',
    call: call('claim_as_app', () => ({ owner: 'other', claim_id: uuidv7() })),
    gives: { attempt: 'lease_expired', state: 'escalated', reason: 'lease_expired' },
  },
  'the last crash in a paused queue': {
    job: { max_attempts: 1 },
    after: [call('set_queue_paused', { paused: true, actor: 'maria' })],
    without: ['undo'],
    passes: '1 min',
    call: call('expire_jobs'),
    gives: { attempt: 'lease_expired', state: 'dead', reason: 'lease_expired' },
  },
  'the last crash of a saga in a paused queue': {
    job: { max_attempts: 1 },
    after: [call('set_queue_paused', { paused: true, actor: 'maria' })],
    passes: '1 min',
    call: call('expire_jobs'),
    gives: { attempt: 'lease_expired', state: 'escalated', reason: 'lease_expired' },
  },
  'a crash in a queue that escalates': {
    settings: ESCALATES,
    passes: '1 min',
    call: reap,
    gives: { attempt: 'lease_expired', state: 'escalated', reason: 'failures_used_up' },
  },
  'a crash in a deleted queue': {
    after: [deleteQueue],
    passes: '1 min',
    call: reap,
    gives: { attempt: 'lease_expired', state: 'dead', reason: 'queue_deleted', hooks: '' },
    ifCancelled: { hooks: '' },
  },
  'a cancel after a crash': {
    passes: '1 min',
    call: cancel,
    gives: { attempt: 'lease_expired', ...CANCELLED },
  },
  "a person's result": {
    after: [toPerson('omar')],
    call: call('complete_as_person'),
    gives: { attempt: 'succeeded', state: 'succeeded' },
  },
  "a person's release": {
    after: [toPerson('omar')],
    call: release,
    gives: { attempt: 'released', state: 'escalated', reason: 'asked_for_human' },
  },
  "a person's expired lease": {
    after: [toPerson('omar')],
    passes: '1 h',
    call: call('claim_as_person', () => ({ owner: 'ines', claim_id: uuidv7() })),
    gives: { attempt: 'lease_expired', state: 'escalated', reason: 'asked_for_human' },
  },
  'sending back': {
    after: [toPerson('omar')],
    call: call('send_back', { note: 'Try again.' }),
    gives: { attempt: 'sent_back', state: 'queued' },
    ifCancelled: { attempt: 'released' },
  },
  "a person's rerun": {
    without: ['undo'],
    after: [toPerson('omar')],
    call: call('rerun', { actor: 'omar', reason: 'again' }),
    gives: { attempt: 'released', ...REPLACED, hooks: '', uniqueKey: 'passed on' },
    // The rerun is refused, because the new job would escape the cancel.
    ifCancelled: { attempt: undefined, state: 'escalated', reason: 'asked_for_human' },
  },
};

/** Nobody holds the job. A cancel without a transaction would end it at once, so only one with a transaction can be under way. */
const BETWEEN_ATTEMPTS: Record<string, Ending> = {
  'an expiry': {
    ...EXPIRES,
    after: [release],
    passes: '1 min',
    call: call('expire_jobs'),
    gives: { state: 'cancelled', reason: 'expired' },
  },
  'an expiry, found by a claim': {
    ...EXPIRES,
    after: [release],
    passes: '1 min',
    call: claim,
    gives: { state: 'cancelled', reason: 'expired' },
  },
  'an expiry, found by a duplicate': {
    ...EXPIRES,
    after: [release],
    passes: '1 min',
    call: addSameKey('return'),
    gives: { state: 'cancelled', reason: 'expired', dedupKey: 'passed on' },
    ifCancelled: { dedupKey: 'passed on' },
  },
  'a replacement': {
    without: ['undo'],
    after: [release],
    call: addSameKey('replace'),
    gives: REPLACED,
    ifCancelled: { dedupKey: 'passed on', orderingKey: 'held' },
  },
  'a rerun of an escalated job': {
    without: ['undo'],
    after: [escalate],
    call: rerun,
    gives: { ...REPLACED, hooks: '', uniqueKey: 'passed on' },
  },
  'a deleted queue': {
    after: [release, deleteQueue],
    call: reap,
    gives: { state: 'dead', reason: 'queue_deleted', hooks: '' },
    ifCancelled: { hooks: '' },
  },
  "a token's job in a queue that becomes internal": {
    job: { by_token: true },
    without: ['undo', 'parent'],
    after: [release],
    call: declare({ 'internal:order': true }),
    gives: { state: 'escalated', reason: 'permanent_failure' },
  },
};

/** These are cancels themselves, or end a dead job, which an ordinary cancel leaves alone. */
const CANCELS: Record<string, Ending> = {
  'a cancel of a queued job': { after: [release], call: cancel, gives: CANCELLED },
  'a cancel of a waiting job': { after: [sleep], call: cancel, gives: CANCELLED },
  'a cancel of an escalated job': { after: [escalate], call: cancel, gives: CANCELLED },
  'a cancel by the person who holds the job': {
    after: [toPerson('maria')],
    call: cancel,
    gives: { attempt: 'released', ...CANCELLED },
  },
  'a cancel by a filter': {
    after: [sleep],
    call: call('cancel_matching', { ...BY_MARIA, type: 'order' }),
    gives: CANCELLED,
  },
  'a cancel in a transaction, before any step': {
    without: ['undo', 'parent'],
    after: [release],
    call: cancelInTx,
    gives: CANCELLED,
  },
  'a cancel in a transaction, ended by the dispatcher': {
    after: [sleep, cancelInTx],
    call: call('continue_cancel'),
    gives: CANCELLED,
  },
  'a cancel in a transaction, found by a claim': {
    after: [release, cancelInTx],
    call: claim,
    gives: CANCELLED,
  },
  'a cancel in a transaction, found by a late worker': {
    after: [cancelInTx],
    passes: '1 min',
    call: call('check_cancelled'),
    gives: { attempt: 'lease_expired', ...CANCELLED },
  },
  'a cancel of the parent': {
    after: [sleep],
    call: call('cancel', () => ({ ...BY_MARIA, job_id: parent.job_id })),
    gives: { ...CANCELLED, parent: 'has ended' },
  },
  // The only hook of a dead job is the one for its death.
  'a cancel of a dead job': {
    after: [kill],
    call: call('cancel_dead', (job) => ({ ...BY_MARIA, job_ids: [job.job_id] })),
    gives: { ...CANCELLED, hooks: 'onDead' },
  },
  "a cancel of a dead job's parent": {
    after: [kill],
    call: call('cancel', () => ({ ...BY_MARIA, job_id: parent.job_id })),
    gives: { ...CANCELLED, hooks: 'onDead', parent: 'has ended' },
  },
  'a rerun of a dead job': {
    without: ['undo'],
    after: [kill],
    call: rerun,
    gives: { ...REPLACED, hooks: 'onDead', uniqueKey: 'passed on' },
  },
};

/** Granted functions that can end a job, but need no row of their own. */
const COVERED_ELSEWHERE: Record<string, string> = {
  enqueue: 'It replaces a job as enqueue_batch does.',
  spawn: 'It replaces a job as enqueue_batch does.',
  deliver:
    'It replaces a job as enqueue_batch does. deliveries.test.ts has the job that it adds as dead.',
  publish_events: 'It shares the code of enqueue_batch, but a delivery has no key to replace by.',
  cancel_batch: 'It calls cancel for each job.',
  rerun_succeeded: 'It adds a job as enqueue_batch does, and leaves the old one as it is.',
  rerun_many: 'It adds jobs without a key to replace by, and leaves the old ones as they are.',
  free_keys: 'It finishes a replacement that found the job locked.',
  move_jobs: 'It finishes a replacement when the key moves.',
  end_race: 'It cancels children and questions, as the cancel of a parent does.',
  next_iteration: 'It cancels children and questions, as the cancel of a parent does.',
  retry: 'It cancels the children of the steps that it repeats.',
  wake_parents: 'It adds and withdraws questions, which no worker runs.',
  resolve_step: 'It withdraws the question about a pivot.',
  retain: 'It deletes dead jobs with their history, so nothing is left to compare.',
};

test.each([...listCases()])('%s', { tags: 'slow' }, async (_, row) => {
  const { found, expected } = await run(row);
  expect(found).toEqual(expected);
});

test('the table has each outcome, each budget, and each granted function that can end an attempt or a job', async () => {
  const rows = Object.values({ ...ATTEMPTS, ...BETWEEN_ATTEMPTS, ...CANCELS });
  const tried = new Set<unknown>(
    rows.flatMap((row) => [row.call.routine, row.gives.attempt, row.gives.reason]),
  );
  const catalogue = await readCatalogue(db.pool);
  const writesEnd =
    /delete from leasehold\.job_state|into leasehold\.job_events\s*\([^)]*next_state|stopped_at = /;
  const kinds = [...catalogue].flatMap(([name, { code, isGranted }]) => [
    ...(code.match(/\w+_used_up(?=')/g) ?? []),
    ...(isGranted && writesEnd.test(reachedCode(catalogue, name, (next) => !next.isGranted))
      ? [name]
      : []),
  ]);
  expect(kinds).toEqual(expect.arrayContaining(['fail', 'cancel', 'attempts_used_up']));
  expect(
    [...ATTEMPT_OUTCOMES, ...kinds].filter(
      (kind) => !tried.has(kind) && !(kind in COVERED_ELSEWHERE),
    ),
  ).toEqual([]);
});

interface Case extends Ending {
  readonly requestCancel?: Call;
  readonly signalsInTx?: boolean;
}

function* listCases(): Generator<[string, Case]> {
  for (const [title, row] of Object.entries({ ...ATTEMPTS, ...BETWEEN_ATTEMPTS, ...CANCELS })) {
    yield [title, row];
    if (title in ATTEMPTS) yield [`${title}, after a cancel`, { ...row, requestCancel: cancel }];
    if (!(title in CANCELS))
      yield [`${title}, after a cancel in a transaction`, { ...row, requestCancel: cancelInTx }];

    // Such a signal cannot mark the job's row, because it takes no lock.
    if (/^a (success|cancel of a \w+ job$)/.test(title))
      yield [
        `${title}, with a signal from a transaction`,
        { ...row, without: ['parent', 'orderingKey'], signalsInTx: true },
      ];

    // A success has a fast path, which any one feature must switch off. A job with all features would hide a missing check.
    if (!title.startsWith('a success')) continue;
    for (const only of FEATURES)
      yield [
        `${title}, with only its ${only}`,
        { ...row, without: FEATURES.filter((one) => one !== only) },
      ];
    const plain = { ...row, without: FEATURES };
    yield [`${title}, of a plain job`, plain];
    yield [`${title}, of a plain job after a cancel`, { ...plain, requestCancel: cancel }];
    yield [
      `${title}, of a plain job after a cancel in a transaction`,
      { ...plain, requestCancel: cancelInTx },
    ];
  }
}

/** These return the state in which they leave the job. */
const REPORTS = /^(complete|fail|snooze|release|escalate|decline|pause|send_back)/;

let parent: Lease;
let nextOfKey: string;

/** Runs one case, and returns its cells. */
async function run({ requestCancel, signalsInTx, ...ending }: Case) {
  const features = FEATURES.filter((one) => !ending.without?.includes(one));
  const job = await start(ending, features);
  if (features.includes('signal'))
    await call('signal', { name: 'late', autocommit: !signalsInTx })(job);
  for (const step of ending.after ?? []) await step(job);
  const before = await readHistory(job);
  await requestCancel?.(job);
  if (ending.passes) await advanceClock(db.pool, ending.passes);
  const response = await ending.call(job);
  // The end of an attempt must honour the cancel by itself. Between attempts, the dispatcher may do that.
  if (requestCancel && !ending.gives.attempt) await callRow(sql, 'continue_cancel', {});

  const { attempt, state, reason, ...exceptions }: Result = requestCancel
    ? { attempt: ending.gives.attempt, ...CANCELLED, ...ending.ifCancelled }
    : ending.gives;
  const cells: Cells = { ...CONSEQUENCES[toGroup(state)], ...exceptions };
  const now = await readHistory(job);
  const found: Record<string, unknown> = {
    state: now.state,
    reason: now.reason,
    cancelledBy: now.reason === BY_MARIA.reason ? now.finishedBy : undefined,
    attempts: now.attempts.slice(before.attempts.length),
    events: now.events
      .slice(before.events.length)
      .filter((type) => type === 'dead' || type === 'cancelled'),
  };
  const expected: Record<string, unknown> = {
    state,
    reason,
    attempts: attempt ? [[attempt, toGroup(state)]] : [],
    cancelledBy: reason === BY_MARIA.reason ? BY_MARIA.actor : undefined,
    events: state === 'dead' || state === 'cancelled' ? [state] : [],
  };
  await callRow(sql, 'wake_parents', {});
  for (const column of Object.keys(READERS) as (keyof Cells)[]) {
    if (column !== 'hooks' && !features.includes(column)) continue;
    found[column] = await READERS[column](job, now.events);
    expected[column] = cells[column];
  }
  if (REPORTS.test(ending.call.routine)) {
    found['outcome'] = (response as { outcome: string }[])[0]?.outcome;
    expected['outcome'] = state;
  }
  return { found, expected };
}

function toGroup(state: string): keyof typeof CONSEQUENCES {
  return state in CONSEQUENCES ? (state as keyof typeof CONSEQUENCES) : 'pending';
}

/** Starts a job that has these features. */
async function start(ending: Ending, features: readonly Feature[]): Promise<Lease> {
  const has = (feature: Feature) => features.includes(feature);
  await declare(ending.settings)({} as Lease);
  await db.pool.query(`insert into leasehold.limits (id, concurrency) values ('plan', 1)`);
  const options = {
    queue,
    type: 'order',
    ...(has('orderingKey') && { ordering_key: 'k' }),
    ...(has('dedupKey') && { dedup_key: 'd' }),
    ...(has('uniqueKey') && { unique_key: 'u' }),
    ...ending.job,
  };
  if (has('parent')) {
    parent = await addRunning(sql, { queue: 'parents' });
    await scene.spawn(parent, [options]);
    await scene.join(parent);
  } else {
    await addJob(sql, options);
  }
  const { job_id, owner, fencing_token } = await scene.claim();
  const job = { job_id, owner, fencing_token };
  if (has('orderingKey')) nextOfKey = await addJob(sql, { queue, ordering_key: 'k' });
  if (has('permit')) await expectPermit(job);
  if (has('undo')) {
    await scene.call('begin_undo', job, 'charge', 'key', newJob({ queue: 'refunds' }), 1000);
    await scene.save(job, 'charge');
  }
  return job;
}

async function expectPermit(job: Lease): Promise<void> {
  expect(await acquire('plan:a')(job)).toMatchObject([{ has_permit: true }]);
}

/** How a user would notice each consequence. The undo runs before the keys are read, because a rollback keeps its ordering key. */
const READERS: Record<keyof Cells, (job: Lease, events: string[]) => Promise<string> | string> = {
  hooks: async () =>
    (
      await db.select(`select substr(type, 7) from leasehold.jobs where type like 'order.%'`)
    ).join(),
  signal: (_, events) =>
    events
      .filter((type) => type === 'signals_unread')
      .map(() => 'unread')
      .join() || 'kept',
  undo: async () => {
    const undo = await claimFrom('refunds');
    if (undo === undefined) return 'none';
    await callRow(sql, 'complete', undo);
    await callRow(sql, 'wake_parents', {});
    return 'runs';
  },
  parent: async () => {
    const woken = await claimFrom('parents');
    if (woken === undefined)
      return (await readJob(parent.job_id)).finished_at ? 'has ended' : 'waits';
    const { result } = await scene.join(woken);
    return (JSON.parse(result ?? '[]') as Job[])[0]?.state ?? 'waits';
  },
  orderingKey: async () =>
    (await readJob(nextOfKey)).waiting_for === 'ordering_key' ? 'held' : 'free',
  dedupKey: (job) => tryKey(job, { dedup_key: 'd' }),
  uniqueKey: (job) => tryKey(job, { unique_key: 'u' }),
  permit: async () => {
    const [row] = (await acquire('plan:a')(await addRunning(sql))) as { outcome: string }[];
    return row?.outcome === 'acquired' ? 'free' : 'held';
  },
};

async function claimFrom(name: string): Promise<Lease | undefined> {
  const job = await tryClaim(sql, { queue: name, owner: 'other', claim_id: uuidv7() });
  return job && { ...job, owner: 'other' };
}

async function tryKey(job: Lease, key: Partial<NewJob>): Promise<string> {
  const id = uuidv7();
  const holder = await addJob(sql, { id, queue, type: 'order', ...key });
  return { [id]: 'free', [job.job_id]: 'held' }[holder] ?? 'passed on';
}

function readJob(job_id: string): Promise<Job> {
  return callValue<'get_job', Job>(sql, 'get_job', { job_id, explain: false });
}

async function readHistory({ job_id }: Lease) {
  const job = await readJob(job_id);
  return {
    state: job.state,
    reason: (job.dead ?? job.escalated ?? job).reason?.split(' by ')[0],
    attempts: job.attempts.map((attempt) => [attempt.outcome, toGroup(attempt.next_state)]),
    finishedBy: job.finished_by,
    events: await db.select<string>(
      `select jsonb_path_query(leasehold.job_history($1, null, 200), '$.events[*].type')`,
      job_id,
    ),
  };
}
