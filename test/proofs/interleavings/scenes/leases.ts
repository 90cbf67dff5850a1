/** Plain jobs: claims, heartbeats, reports and expired leases, and the limits of a queue. */
import type { Call } from '../app.ts';
import {
  add,
  ask,
  BY_OPERATOR,
  call,
  cancel,
  cancelBatch,
  cancelAll,
  cancelInTransaction,
  claim,
  complete,
  completeAndClaim,
  completeBatch,
  configure,
  crash,
  DEDUP,
  deferred,
  deploy,
  die,
  dispatch,
  fail,
  failAndClaim,
  heartbeat,
  inBatch,
  inTurn,
  KEY,
  onJob,
  onList,
  others,
  pass,
  passSlot,
  pauseQueue,
  poll,
  publish,
  REPLACE,
  report,
  rerun,
  reschedule,
  resumeQueue,
  SAME_ID,
  signalInTransaction,
  sql,
  start,
  step,
  take,
  underLease,
} from '../calls.ts';
import type { Scenes } from '../scene.ts';
import { append } from './events.ts';

const setRandom = (value: number) => sql(`select setval('test_clock.random', ${value * 1e6})`);
/** The jobs that are running when the race is over. The drain would hide a claim too many. */
const allowRunning =
  (most: number): Call =>
  async ({ memory }) => {
    const count = new Set(memory.running.map(({ lease }) => lease.job_id)).size;
    if (count > most) throw new Error(`${count} jobs are running.`);
  };
const withSlots = claim({ limit: 2, slots: { max_concurrency: 2, served: ['q', 'r'] } });

const backfill = call('rerun_many', (app) => ({
  job_ids: [app.id('a')],
  id: app.id('r'),
  ...BY_OPERATOR,
}));

export const LEASE_SCENES: Scenes = {
  // The dispatcher is about to go to sleep, and must not miss what the app commits meanwhile.
  idle: {
    given: [
      start('a', { steps: [['signal', 's']] }),
      step('a'),
      start('b', { steps: [['event', 's']] }),
      step('b'),
    ],
    calls: {
      poll,
      add: add('c'),
      add_later: add('c', { delay_ms: 60_000 }),
      signal: signalInTransaction('a', 1),
      publish,
      cancel_tx: cancelInTransaction('a'),
      append: append(0, 'e1'),
    },
    races: (a, b) => a === 'poll' || b === 'poll',
  },
  pending: {
    given: [add('a', { expires_in_seconds: 10 }), add('b')],
    calls: {
      claim: claim(),
      claim_both: claim({ limit: 2 }),
      cancel: cancel('a'),
      cancel_unstarted: cancel('a', { unless_started: true }),
      cancel_tx: cancelInTransaction('a'),
      reschedule: reschedule('a', 60),
      pause: pauseQueue,
      expire: inTurn(pass(11), deferred),
    },
    afterwards: [resumeQueue],
  },
  // A job's time runs out while a claim or an edit of it is still open.
  expiring: {
    given: [add('a', { expires_in_seconds: 10 })],
    meanwhile: [pass(11)],
    calls: { claim: claim(), reschedule: reschedule('a', 60), deferred },
    races: (a, b) => a === 'deferred' && b !== 'deferred',
    compares: 'select outcome from leasehold.attempts order by event_id',
  },
  running: {
    given: [start('a'), add('b')],
    calls: {
      complete: complete('a'),
      batch: completeBatch('a'),
      fail: fail('a'),
      die: die('a'),
      heartbeat: heartbeat('a'),
      cancel: cancel('a'),
      cancel_tx: cancelInTransaction('a'),
      cancel_all: cancelAll,
      expire: inTurn(pass(31), claim({ limit: 2 })),
      deferred,
    },
  },
  // The other ways to end an attempt.
  handed_back: {
    given: [deploy(1, 'q'), start('a', { steps: [['step', 'x']] }), step('a')],
    calls: {
      release: report('release', 'a'),
      pause: report('pause', 'a'),
      escalate: report('escalate', 'a', { question: 'Help' }),
      decline: report('decline', 'a', {
        error: { code: 'invalid_payload', message: 'no' },
        build: 1,
      }),
      fail_in_step: report('fail', 'a', { error: '"no"', class: 'transient', step: 'y', seen: {} }),
      cancel: cancel('a'),
      cancel_tx: cancelInTransaction('a'),
      expire: inTurn(pass(31), claim()),
    },
  },
  batches: {
    given: [start('a', DEDUP), start('b', KEY), add('c', KEY)],
    calls: {
      complete_batch: inBatch('complete_batch', 'reports', ['b', 'a']),
      save_steps: inBatch('save_steps', 'steps', ['a', 'b'], { name: 'x', state: 'done' }),
      heartbeats: inBatch('heartbeat_batch', 'requests', ['a', 'b'], { step: 1 }),
      deaths: inBatch('report_batch', 'requests', ['a', 'b'], {
        routine: 'fail',
        class: 'permanent',
        error: { code: 'no' },
      }),
      finish: report('complete', 'a', { raise: true }),
      cancel_all: cancelAll,
      replace: add('d', REPLACE),
    },
  },
  crashed: {
    queue: { max_attempts: 1 },
    given: [start('a', KEY), add('b', KEY), crash('a'), pass(31)],
    calls: {
      claim: claim(),
      reap: call('reap', { queue: 'q', limit: 9, actor: 'tick' }),
      cancel: cancel('a'),
      cancel_tx: cancelInTransaction('a'),
      complete: complete('a'),
      heartbeat: heartbeat('a'),
      add: add('c', KEY),
    },
  },
  // A call whose response was lost is sent again while the first one still runs.
  repeated: {
    given: [add('a'), add('b')],
    calls: {
      claim: claim({ claim_id: SAME_ID }),
      add: add('c'),
      cancel: cancel('a', { request_id: SAME_ID }),
      cancel_all: ask('cancel_matching', { ...BY_OPERATOR, queue: 'q', request_id: SAME_ID }),
    },
    races: (a, b) => a === b,
    atOnce: allowRunning(1),
  },
  retrying: {
    given: [start('a'), fail('a'), add('b', { max_attempts: 1 })],
    calls: {
      run_now: call('run_retries', { queue: 'q', actor: 'op' }),
      reschedule: reschedule('a', 60),
      cancel: cancel('a'),
      cancel_tx: cancelInTransaction('a'),
      prefetch: claim({ limit: 2, prefetch: true }),
      later: inTurn(pass(60), claim({ limit: 2 })),
    },
  },
  // An old job of low priority and a new urgent one. One claim in five is decided by age.
  aging: {
    given: [
      add('a', { priority: 'low', ...DEDUP }),
      pass(900),
      add('b', { priority: 'urgent' }),
      setRandom(0.1),
    ],
    calls: {
      claim: claim(),
      raise: reschedule('a', 0, 'urgent'),
      replace: add('c', REPLACE),
      cancel: cancel('a'),
      poll,
    },
  },
  queue_limit: {
    queue: { concurrency: 2 },
    given: [start('a'), add('b'), add('c'), add('d')],
    calls: {
      claim: claim({ limit: 2 }),
      complete: complete('a'),
      pass_slot: passSlot('a'),
      heartbeat: heartbeat('a'),
      expire: inTurn(pass(31), claim({ limit: 3 })),
    },
  },
  queue_rate: {
    queue: { rate_limit_units: 2, rate_limit_per_ms: 60_000 },
    given: [add('a'), add('b', { max_attempts: 1 }), add('c'), add('d')],
    calls: {
      claim: claim({ limit: 2 }),
      prefetch: claim({ limit: 2, prefetch: true }),
      cancel_tx: cancelInTransaction('a'),
      poll,
    },
    atOnce: allowRunning(2),
  },
  // The app's `maxConcurrency`, across its queues.
  app_limit: {
    given: [start('a'), add('b'), add('c', { queue: 'r' })],
    calls: {
      claim: withSlots,
      claim_other: claim({ queue: 'r', slots: { max_concurrency: 2, served: ['q', 'r'] } }),
      complete: complete('a'),
      heartbeat: heartbeat('a'),
    },
    atOnce: allowRunning(2),
  },
  slots: {
    queue: { concurrency: 2 },
    given: [start('a'), start('b'), add('c'), add('d'), poll],
    calls: { pass_a: passSlot('a'), pass_b: passSlot('b'), dispatch },
  },
  // A report carries the next claim, which takes the key or the slot that the report frees.
  chain: {
    queue: { concurrency: 2 },
    given: [start('a', KEY), start('b'), add('c', KEY), add('d'), add('e')],
    calls: {
      next_a: completeAndClaim('a'),
      next_b: completeAndClaim('b'),
      next_failed: failAndClaim('b'),
      claim: claim({ limit: 2 }),
      add: add('f', KEY),
      cancel: cancel('c'),
      cancel_tx: cancelInTransaction('a'),
    },
    // One lease gets one report.
    races: (a, b) =>
      a.startsWith('next') && a !== b && [a, b].toSorted().join() !== 'next_b,next_failed',
  },
  last_slot: {
    queue: { concurrency: 1 },
    given: [start('a'), poll],
    calls: { pass_slot: passSlot('a'), add: inTurn(add('b'), dispatch) },
  },
  // The next worker is started beside the report, and its claim waits for the report's decision.
  early_start: {
    queue: { concurrency: 1 },
    given: [start('a'), add('b'), poll],
    calls: {
      pass_early: passSlot('a', true),
      claim: claim({ launch_id: SAME_ID, is_early: true }),
    },
    races: (a, b) => a !== b,
  },
  // The report doesn't count, so the early claim must notice what has changed.
  counted_chain: {
    queue: { concurrency: 2 },
    given: [start('a'), start('b'), add('c'), add('d'), poll],
    calls: {
      pass_early: inTurn(passSlot('a', true), claim({ launch_id: SAME_ID, is_early: true })),
      pause: pauseQueue,
      lower: configure({ concurrency: 1 }),
      limit_rate: configure({ rate_limit_units: 1, rate_limit_per_ms: 60_000 }),
    },
    races: (a, b) => a !== b && [a, b].includes('pass_early'),
  },
  cancel_batch: {
    given: [start('a'), add('b')],
    calls: {
      batch: cancelBatch('a', 'b'),
      complete: complete('a'),
      claim: claim(),
    },
  },
  succeeded: {
    given: [start('a'), complete('a')],
    calls: {
      rerun: call('rerun_succeeded', (app) => ({
        job_id: app.id('a'),
        id: app.id('r'),
        ...BY_OPERATOR,
      })),
      delete: onList('delete_jobs', 'a'),
    },
  },
  backfill: {
    given: [start('a'), complete('a')],
    calls: { backfill, delete: onList('delete_jobs', 'a') },
  },
  // The event that would have cancelled the job is erased, and the backfill must still leave it out.
  backfill_cancelled: {
    given: [
      start('a', { cancel_on: ['paid'] }),
      complete('a'),
      call('publish_events', (app) => ({
        deliveries: {},
        jobs: [],
        keyed: [{ id: app.id('e'), topic: 'paid', payload: '1', tags: ['user'] }],
        actor: 'app',
      })),
      others,
    ],
    calls: { backfill, erase: call('delete_jobs', { ...BY_OPERATOR, tag: 'user' }) },
  },
  edit_list: {
    given: [add('a'), add('b')],
    calls: {
      edit: ask('edit_jobs', (app) => ({
        job_ids: [app.id('b'), app.id('a')],
        run_at: app.in(60),
        priority: null,
        actor: 'op',
      })),
      claim: claim(),
      cancel: cancel('b'),
    },
  },
  waits_for_code: {
    given: [
      start('a'),
      report('decline', 'a', { error: { code: 'step_not_reached', message: 'no' } }),
    ],
    calls: {
      anyway: call('retry', (app) => ({ job_ids: [app.id('a')], ...BY_OPERATOR, anyway: true })),
      cancel: cancel('a'),
      claim: claim(),
    },
  },
  // Claims skip old index entries by starting at a watermark, which must not pass a job that commits late.
  watermarks: {
    given: [
      sql(`select setval('test_clock.many_entries', 0)`),
      start('a'),
      pass(1),
      claim(),
      pass(1),
      claim(),
      add('b'),
    ],
    meanwhile: [pass(1), claim(), pass(1), claim(), pass(1)],
    calls: {
      add: add('c'),
      add_keyed: add('e', KEY),
      release: report('release', 'a'),
      claim: claim({ limit: 3 }),
      poll,
    },
    races: (_, b) => b !== 'poll',
  },
  new_queue: {
    given: [call('configure_queue', { queue: 'r', settings: {} })],
    calls: {
      add: add('a', { queue: 'r' }),
      add_keyed: add('b', { queue: 'r', ...KEY }),
      delete: call('delete_queue', { queue: 'r', actor: 'op' }),
      claim: claim({ queue: 'r' }),
    },
  },
  escalated: {
    given: [start('a', KEY), add('b', KEY), report('escalate', 'a', { question: 'Help' })],
    calls: {
      take: take('maria'),
      take_too: take('bob'),
      retry: onList('retry', 'a'),
      rerun: rerun('a'),
      cancel: cancel('a'),
      cancel_tx: cancelInTransaction('a'),
      note: onJob('note_dead_job', 'a', { owner: 'bob', note: 'mine', actor: 'bob' }),
    },
  },
  with_person: {
    given: [
      start('a', { ...KEY, ...DEDUP }),
      add('b', KEY),
      report('escalate', 'a', { question: 'Help' }),
      take('op'),
    ],
    calls: {
      complete: underLease('complete_as_person', 'op'),
      send_back: underLease('send_back', 'op', { note: 'again' }),
      release: underLease('release', 'op'),
      heartbeat: heartbeat('op'),
      rerun: rerun('a'),
      cancel: cancel('a'),
      same: add('c', DEDUP),
      expire: inTurn(pass(101), take('bob')),
    },
  },
  // Settings change while a job waits that was added with a token. An internal queue must not run such a job.
  settings: {
    given: [add('a', { by_token: true })],
    calls: {
      attempts: (app) => app.declare({ max_attempts: 3 }),
      internal: (app) => app.declare({ 'internal:t': true }),
      limit: configure({ concurrency: 1 }),
      weight: configure({ weight: 3 }),
      add: add('b'),
      claim: claim(),
    },
    compares: `select max_attempts, concurrency, weight from leasehold.queues where name = 'q'`,
  },
};
