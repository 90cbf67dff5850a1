/** Ordering keys, fair shares, and the keys that deduplicate. */
import {
  add,
  call,
  cancel,
  cancelInTransaction,
  claim,
  complete,
  completeBatch,
  configure,
  DEDUP,
  deferred,
  deploy,
  die,
  fail,
  inTurn,
  KEY,
  onList,
  others,
  parentOf,
  pass,
  passSlot,
  REPLACE,
  rerun,
  reschedule,
  retain,
  SAME_ID,
  signal,
  signalInTransaction,
  snooze,
  sql,
  start,
  step,
} from '../calls.ts';
import type { JobOptions } from '../app.ts';
import type { Scenes } from '../scene.ts';

const REFERENCE = { queue: 'q', type: 't', dedup_key: 'd' };
const WAITS: JobOptions = { ...KEY, steps: [['signal', 's', 600_000]] };
const HAS_STEP: JobOptions = { ...DEDUP, steps: [['step', 'x']] };
const DEBOUNCE = { ...KEY, debounce_key: 'd', debounce_seconds: 5, max_wait_seconds: 6 };
const LONG_DEBOUNCE = { debounce_key: 'd', debounce_seconds: 5 };
const UNIQUE = { unique_key: 'u' };
const EIGHT_DAYS = 8 * 86_400;

export const KEY_SCENES: Scenes = {
  key_new: {
    given: [],
    calls: {
      add: add('a', KEY),
      add_too: add('b', KEY),
      add_and_run: inTurn(add('c', KEY), others),
      claim: claim({ limit: 3 }),
    },
  },
  key_last: {
    given: [start('a', KEY)],
    calls: {
      add: add('b', KEY),
      add_too: add('c', KEY),
      complete: complete('a'),
      batch: completeBatch('a'),
      pass_slot: passSlot('a'),
      cancel_tx: cancelInTransaction('a'),
      others,
    },
  },
  key: {
    given: [start('a', KEY), add('b', KEY), add('c', KEY)],
    calls: {
      complete: complete('a'),
      die: die('a'),
      cancel_b: cancel('b'),
      cancel_tx_b: cancelInTransaction('b'),
      reschedule_b: reschedule('b', 60),
      widen: configure({ key_concurrency: 2 }),
      go_on: configure({ key_after_death: 'continue' }),
      add: add('d', KEY),
    },
  },
  key_dead: {
    given: [start('a', KEY), add('b', KEY), die('a'), others],
    calls: {
      retry: onList('retry', 'a'),
      cancel_dead: onList('cancel_dead', 'a'),
      rerun: rerun('a'),
      delete: onList('delete_jobs', 'a'),
      cancel_b: cancel('b'),
      add: add('c', KEY),
      go_on: inTurn(configure({ key_after_death: 'continue' }), deferred),
    },
  },
  key_goes_on: {
    queue: { key_after_death: 'continue' },
    given: [start('a', KEY), add('b', KEY), add('c', KEY), die('a'), claim({ limit: 2 })],
    calls: {
      retry: onList('retry', 'a'),
      rerun: rerun('a'),
      complete: complete('b'),
      die: die('b'),
      cancel_tx_c: cancelInTransaction('c'),
    },
  },
  fair: {
    queue: { key_mode: 'fair' },
    given: [start('a', WAITS), add('b', { ...KEY, delay_ms: 300_000 })],
    calls: {
      add: add('c', KEY),
      add_urgent: add('d', { ...KEY, priority: 'urgent' }),
      complete: complete('a'),
      snooze: snooze('a'),
      wait: step('a'),
      signal: signal('a', 1),
      reschedule: reschedule('b'),
      claim: claim(),
    },
  },
  fair_waiting: {
    queue: { key_mode: 'fair' },
    given: [start('a', WAITS), step('a'), add('b', { ...KEY, delay_ms: 300_000 })],
    calls: {
      add: add('c', KEY),
      signal: signal('a', 1),
      signal_tx: inTurn(signalInTransaction('a', 1), deferred),
      reschedule: reschedule('b'),
      cancel: cancel('b'),
      cancel_tx: cancelInTransaction('b'),
      claim: claim(),
    },
  },
  // A deploy gives a job type another queue, or other settings.
  deploy: {
    given: [deploy(1, 'q'), start('a', KEY), add('b', KEY), add('c', KEY)],
    calls: {
      new_queue: deploy(2, 'r'),
      widen: deploy(3, 'q', { key_concurrency: 2 }),
      stop: deploy(1, 'q', {}, { seconds: null }),
      add: add('d', { ...KEY, queue: 'r' }),
      complete: complete('a'),
    },
  },
  move: {
    given: [
      (app) => app.declare({}, 'r'),
      start('a', KEY),
      add('b', { ...KEY, ...DEDUP }),
      add('c'),
      sql(`update leasehold.queues set shares_keys_with = array[translate(name, 'qr', 'rq')]`),
    ],
    calls: {
      move: call('move_jobs', { type: 't', from: 'q', to: 'r' }),
      complete: complete('a'),
      add: add('d', { ...KEY, queue: 'r' }),
      replace: add('e', { ...KEY, ...REPLACE }),
      cancel: cancel('b'),
      claim: claim(),
    },
  },
  dedup_new: {
    given: [],
    calls: {
      add: add('a', DEDUP),
      replace: add('b', REPLACE),
      unique: add('c', UNIQUE),
      both: (app) =>
        app.call('enqueue_batch', {
          jobs: [app.toJob('d', UNIQUE), app.toJob('e', DEDUP)],
          actor: 'app',
        }),
      signal: call('signal_by_key', { queue: 'q', dedup_key: 'd', name: 'go', autocommit: true }),
    },
  },
  dedup_pending: {
    given: [add('a', { ...DEDUP, expires_in_seconds: 10 })],
    calls: {
      same: add('b', DEDUP),
      replace: add('c', REPLACE),
      replace_too: add('d', REPLACE),
      claim: claim(),
      cancel: cancel('a'),
      cancel_tx: cancelInTransaction('a'),
      reschedule: reschedule('a', 5),
      others,
      signal: call('signal_by_key', { queue: 'q', dedup_key: 'd', name: 'go', autocommit: true }),
    },
  },
  // Each of these routines first finds the job of a key, and then changes it.
  references: {
    given: [add('a', DEDUP)],
    calls: {
      signal_by_key: (app) =>
        app.callInTransaction('signal_by_reference', {
          job: REFERENCE,
          name: 'go',
          signal_id: SAME_ID,
          actor: 'app',
        }),
      reschedule_by_key: (app) =>
        app.callInTransaction('reschedule_by_reference', {
          job: REFERENCE,
          run_at: null,
          priority: 'high',
          actor: 'app',
        }),
      cancel_by_key: async (app) => {
        await app.callInTransaction('cancel_selected', { jobs: [REFERENCE], actor: 'app' });
      },
      replace: add('b', REPLACE),
    },
    races: (a, b) => (a === 'replace') !== (b === 'replace'),
  },
  dedup_running: {
    given: [start('a', HAS_STEP)],
    calls: {
      same: add('b', DEDUP),
      replace: add('c', REPLACE),
      replace_too: add('d', REPLACE),
      complete: complete('a'),
      batch: completeBatch('a'),
      fail: fail('a'),
      die: die('a'),
      step: step('a'),
      cancel: cancel('a'),
      cancel_tx: cancelInTransaction('a'),
    },
  },
  // A running job, and its replacement, which waits for it.
  dedup_two: {
    given: [start('a', HAS_STEP), add('b', REPLACE)],
    calls: {
      same: add('e', DEDUP),
      replace: add('c', REPLACE),
      complete: complete('a'),
      fail: fail('a'),
      die: die('a'),
      step: step('a'),
      cancel_a: cancel('a'),
      cancel_b: cancel('b'),
      cancel_tx_b: cancelInTransaction('b'),
      reschedule_b: reschedule('b', 5),
    },
  },
  dedup_ordered: {
    given: [start('a', { ...DEDUP, ...KEY }), add('b', { ...REPLACE, ...KEY }), add('c', KEY)],
    calls: {
      replace: add('d', { ...REPLACE, ...KEY }),
      complete: complete('a'),
      fail: fail('a'),
      die: die('a'),
      cancel_b: cancel('b'),
      add: add('e', KEY),
    },
  },
  dedup_dead: {
    given: [start('a', DEDUP), die('a'), others],
    calls: {
      same: add('b', DEDUP),
      replace: add('c', REPLACE),
      retry: onList('retry', 'a'),
      rerun: rerun('a'),
      cancel_dead: onList('cancel_dead', 'a'),
      cancel: cancel('a'),
      cancel_tx: cancelInTransaction('a'),
    },
  },
  debounce: {
    given: [add('z', KEY), add('a', DEBOUNCE), claim(), pass(7)],
    calls: {
      again: add('b', DEBOUNCE),
      again_too: add('c', DEBOUNCE),
      complete: complete('z'),
      go_on: inTurn(complete('z'), claim()),
      add: add('y', KEY),
    },
  },
  debounce_due: {
    given: [add('a', LONG_DEBOUNCE), pass(7)],
    calls: {
      again: add('b', LONG_DEBOUNCE),
      again_too: add('c', LONG_DEBOUNCE),
      claim: claim(),
      cancel: cancel('a'),
    },
  },
  unique: {
    given: [
      start('a', UNIQUE),
      complete('a'),
      pass(EIGHT_DAYS),
      start('p', parentOf([['c', UNIQUE]])),
    ],
    calls: {
      same: add('b', UNIQUE),
      same_too: add('d', UNIQUE),
      spawn: step('p'),
      retain,
      delete: onList('delete_jobs', 'a'),
    },
    afterwards: [retain],
  },
  old_dead: {
    queue: { dead_retention_days: 1 },
    given: [start('a', KEY), die('a'), others, pass(EIGHT_DAYS)],
    calls: {
      retain,
      retry: onList('retry', 'a'),
      rerun: rerun('a'),
      add: add('b', KEY),
      delete: onList('delete_jobs', 'a'),
      signal_tx: signalInTransaction('a', 1),
    },
  },
  // Each job of a list replaces the one before it.
  replace_list: {
    given: [add('a', REPLACE)],
    calls: {
      list: (app) =>
        app.call('enqueue_batch', {
          jobs: 'b c d e f g'.split(' ').map((name) => app.toJob(name, REPLACE)),
          actor: 'app',
        }),
      replace: add('h', REPLACE),
      claim: claim(),
      cancel: cancel('a'),
    },
    races: (a, b) => a !== b && [a, b].includes('list'),
  },
};
