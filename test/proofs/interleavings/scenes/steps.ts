/** Steps, waits, output and sagas. */
import type { Call, JobOptions } from '../app.ts';
import {
  add,
  ask,
  BY_OPERATOR,
  call,
  cancel,
  cancelAll,
  cancelInTransaction,
  claim,
  complete,
  completeBatch,
  crash,
  DEDUP,
  deferred,
  die,
  fail,
  inBatch,
  inTurn,
  KEY,
  onJob,
  onList,
  others,
  parentOf,
  pass,
  publish,
  REPLACE,
  report,
  reschedule,
  SAME_ID,
  signal,
  signalInTransaction,
  start,
  step,
  steps,
  take,
  underLease,
  work,
} from '../calls.ts';
import type { Scenes } from '../scene.ts';

const FOR_EVENT: JobOptions = { steps: [['event', 's']] };
const SAGA: JobOptions = {
  ...KEY,
  steps: [['undo', 'x'], ['step', 'x'], ['undo', 'y'], ['step', 'y'], ['die']],
};
const STEP_RESULTS = `select name, state, result, count from leasehold.steps order by name`;

const saveStep = (result: string, more?: object): Call =>
  ask(
    'save_step',
    (app) => ({ ...app.held('a').lease, name: 'x', state: 'done', result, ...more }),
    'outcome',
    'result',
  );
const write = (seq: number) => ({
  chunks: [{ seq, kind: 'stream', name: 'text', value: `${seq}` }],
});
const answer = (text: string) =>
  onJob('answer', 'a', { name: 'q', answer: `"${text}"`, actor: text });
const resolve = (happened: boolean) =>
  onJob('resolve_step', 'a', { name: 'p', happened, result: happened ? '1' : null, actor: 'op' });
const openWaits = underLease('wait', 'a', {
  waits: [0, 1, 2, 3, 4].map((at) => ({
    name: `s${at}`,
    kind: 'signal',
    options: { signals: [at === 0 ? 'go' : `other${at}`] },
  })),
  suspend: false,
});
const afterSuspension = (routine: string, more?: object) =>
  call(routine, (app) => ({
    job_id: app.id('a'),
    fencing_token: app.held('a').lease.fencing_token,
    ...more,
  }));

const watchGap = underLease('watch_gap', 'a', { names: ['x'], delay_ms: 60_000 });

export const STEP_SCENES: Scenes = {
  step: {
    given: [start('a')],
    calls: {
      save: saveStep('1'),
      save_other: saveStep('2'),
      in_transaction: saveStep('3', { raise: true }),
      batch: inBatch('save_steps', 'steps', ['a'], { name: 'x', state: 'done', result: '4' }),
      error: saveStep('"no"', { state: 'retrying', failures: 1, retry: { class: 'transient' } }),
      keep_errors: underLease('keep_errors', 'a', { names: ['x'] }),
      fail: fail('a'),
      cancel: cancel('a'),
      expire: inTurn(pass(31), claim()),
    },
    compares: STEP_RESULTS,
  },
  output: {
    given: [start('a'), underLease('append_output', 'a', write(1))],
    calls: {
      write: underLease('append_output', 'a', write(2)),
      batch: inBatch('append_output_batch', 'requests', ['a'], write(3)),
      complete: complete('a'),
      fail: fail('a'),
      expire: inTurn(pass(31), claim()),
    },
    compares: 'select position, value from leasehold.output_chunks order by position',
  },
  // A running job adds another one, which a cancel of the whole queue must not miss.
  enqueue: {
    given: [start('a', { steps: [['enqueue', 'x', [['b', DEDUP]]]] })],
    calls: {
      named: step('a'),
      check: call('check_cancelled', (app) => ({ job_id: app.id('a') })),
      check_batch: call('lock_uncancelled', (app) => ({ job_ids: [app.id('a')] })),
      same: add('c', DEDUP),
      cancel: cancel('a'),
      cancel_all: cancelAll,
      expire: inTurn(pass(31), claim()),
    },
  },
  signal: {
    given: [start('a', { steps: [['signal', 's']] })],
    calls: {
      wait: step('a'),
      signal: signal('a', 1),
      signal_tx: signalInTransaction('a', 2),
      signal_woken: inTurn(signalInTransaction('a', 3), deferred),
      complete: complete('a'),
      batch: completeBatch('a'),
      cancel: cancel('a'),
      cancel_tx: cancelInTransaction('a'),
      fail: fail('a'),
    },
  },
  signal_buffered: {
    given: [
      start('a', {
        steps: [
          ['signal', 's'],
          ['signal', 't', 60_000],
        ],
      }),
      signal('a', 1),
    ],
    calls: {
      wait: step('a'),
      signal: signal('a', 2, { signal_id: SAME_ID }),
      signal_tx: signalInTransaction('a', 2, { signal_id: SAME_ID }),
      expire: inTurn(pass(31), claim()),
    },
  },
  // A wait is open while another branch of the handler goes on. With many waits, only the signalled ones are looked at.
  beside_wait: {
    given: [start('a', { steps: [['signal', 's0']] }), openWaits],
    calls: {
      look: openWaits,
      snooze: report('snooze', 'a', { delay_ms: 60_000, step: 'y' }),
      signal: signal('a', 1),
      signal_tx: signalInTransaction('a', 2),
    },
  },
  signal_waiting: {
    given: [
      start('a', {
        ...DEDUP,
        steps: [
          ['signal', 's', 60_000],
          ['signal', 't', 600_000],
        ],
      }),
      step('a'),
    ],
    calls: {
      signal: signal('a', 1),
      signal_tx: signalInTransaction('a', 2),
      signal_woken: inTurn(signalInTransaction('a', 3), deferred),
      timeout: inTurn(pass(61), others),
      cancel: cancel('a'),
      replace: add('b', REPLACE),
    },
  },
  // The handler of a suspended job turns out to be still busy.
  suspended: {
    given: [start('a', { steps: [['sleep', 's', 60_000]] }), step('a')],
    calls: {
      resume: afterSuspension('resume', { idle_ms: 100 }),
      stall: afterSuspension('record_stall'),
      cancel: cancel('a'),
      wake: inTurn(pass(61), claim()),
    },
  },
  // A replay has left out the step "x".
  gap: {
    given: [start('a'), saveStep('1')],
    calls: { watch: watchGap, cancel: cancel('a'), expire: inTurn(pass(61), claim()) },
  },
  watched_gap: {
    given: [start('a'), saveStep('1'), watchGap],
    calls: {
      skip: afterSuspension('skip_steps', { skipped: { x: true } }),
      cancel: cancel('a'),
      wake: inTurn(pass(61), claim()),
    },
  },
  event_new: {
    given: [start('a', FOR_EVENT), start('b', FOR_EVENT), step('b')],
    calls: {
      wait: step('a'),
      publish,
      publish_woken: inTurn(publish, deferred),
      add: inTurn(add('c', FOR_EVENT), others),
      cancel: cancel('b'),
    },
  },
  event_sent: {
    given: [start('a', FOR_EVENT), start('b', FOR_EVENT), step('b'), publish],
    calls: {
      wait: step('a'),
      deferred,
      replay: inTurn(reschedule('b'), claim(), work),
      cancel: cancel('b'),
    },
  },
  cancel_on: {
    given: [
      start('a', {
        cancel_on: ['paid'],
        steps: [['enqueue', 'x', [['b', { cancel_on: ['paid'], delay_ms: 60_000 }]]]],
      }),
      add('c', { cancel_on: ['paid'] }),
    ],
    calls: {
      publish,
      publish_woken: inTurn(publish, deferred),
      enqueue: step('a'),
      finish: inTurn(step('a'), complete('a')),
      claim: claim(),
      die: die('a'),
    },
  },
  question: {
    given: [start('a', { steps: [['ask', 'q', 60_000]] }), step('a')],
    calls: {
      yes: answer('yes'),
      no: answer('no'),
      take: take('op'),
      timeout: inTurn(pass(61), others),
      cancel: cancel('a'),
      cancel_tx: inTurn(cancelInTransaction('a'), deferred),
    },
  },
  // Two parents give up on a child: one because it lost a race, and one because its loop goes on.
  abandoned: {
    given: [
      start('p', { steps: [['call', 'c', [['a']]]] }),
      step('p'),
      claim(),
      start('o', { steps: [['call', 'l/0/c', [['b']]]] }),
      step('o'),
      claim(),
      // After its iteration has ended, a handler doesn't make that call again.
      async (app) => void Object.assign(app.held('o'), { steps: [] }),
    ],
    calls: {
      end_race: underLease('end_race', 'p', {
        name: 'r',
        winner: 'w',
        losers: [{ name: 'c/joined', kind: 'join' }],
        lost: ['c'],
      }),
      iterate: underLease('next_iteration', 'o', { name: 'l', iteration: 1, value: '1' }),
      children: completeBatch('a', 'b'),
      die: die('b'),
      deferred,
      cancel: cancel('o'),
    },
  },
  saga: {
    given: [start('a', SAGA), steps('a', 2), add('b', KEY)],
    calls: {
      begin: step('a', 2),
      step: inTurn(step('a', 2), step('a', 3)),
      die: die('a'),
      die_woken: inTurn(die('a'), deferred),
      cancel: cancel('a'),
      cancel_tx: inTurn(cancelInTransaction('a'), deferred),
      add: add('c', KEY),
    },
  },
  rollback: {
    queue: { key_after_death: 'continue' },
    given: [
      start('a', { ...KEY, steps: [['undo', 'x'], ['step', 'x'], ['die']] }),
      add('b', KEY),
      steps('a', 3),
      crash('a'),
      deferred,
      claim({ limit: 2 }),
    ],
    calls: {
      undone: work,
      undone_woken: inTurn(work, deferred),
      deferred,
      retry: onList('retry', 'a'),
      cancel_dead: onList('cancel_dead', 'a'),
      add: add('c', KEY),
    },
  },
  // A cancelled saga has no row left to lock, and its first undo is still to be added.
  saga_cancelled: {
    given: [start('a', SAGA), steps('a', 4), cancel('a'), fail('a')],
    calls: {
      deferred,
      successors: call('wake_successors', { served: ['q'], slots: 10 }),
      skip_undos: cancel('a', { skip_undos: true }),
      delete: onList('delete_jobs', 'a'),
    },
  },
  saga_call: {
    given: [
      start('a', {
        steps: [['undo', 'x'], ['step', 'x'], ...(parentOf([['c']], 'fail').steps ?? [])],
      }),
      steps('a', 3),
      claim(),
      step('a', 3),
      cancel('a'),
    ],
    calls: {
      complete: complete('c'),
      batch: completeBatch('c'),
      die: die('c'),
      deferred,
      complete_woken: inTurn(complete('c'), deferred),
      skip_undos: cancel('a', { skip_undos: true }),
    },
  },
  // A job has died in a step that must not run twice, and people say whether it has happened.
  unknown_step: {
    given: [start('a'), underLease('save_step', 'a', { name: 'p', state: 'begun' }), die('a')],
    calls: {
      happened: resolve(true),
      did_not: resolve(false),
      retry: inTurn(onList('retry', 'a'), claim()),
      rerun: onJob('rerun', 'a', BY_OPERATOR),
    },
    compares: STEP_RESULTS,
  },
  // Nobody knows whether a step that can't be undone has happened, so a person decides whether the saga rolls back.
  pivot: {
    given: [
      start('a', {
        steps: [
          ['undo', 'x'],
          ['step', 'x'],
          ['pivot', 'p'],
        ],
      }),
      steps('a', 3),
      underLease('save_step', 'a', { name: 'p', state: 'begun' }),
      cancel('a'),
      fail('a'),
    ],
    calls: { happened: resolve(true), did_not: resolve(false), deferred, others },
  },
};
