/** Parents and their children, and cancels that go down a tree. */
import type { App } from '../app.ts';
import {
  add,
  call,
  cancel,
  cancelAll,
  cancelInTransaction,
  claim,
  complete,
  completeBatch,
  DEDUP,
  deferred,
  die,
  fail,
  inTurn,
  onList,
  others,
  parentOf,
  REPLACE,
  rerun,
  reschedule,
  start,
  step,
  underLease,
  wakeAndClaim,
} from '../calls.ts';
import type { Scene, Scenes } from '../scene.ts';

const TWO_CHILDREN = [start('p', parentOf([['a'], ['b']])), step('p'), claim({ limit: 2 })];
/** The parent `p` waits for `a` and `b`. The job `a` is running, and is about to start a child of its own. */
const TREE = [
  start('p', parentOf([['a', parentOf([['g', { delay_ms: 60_000 }]])], ['b']])),
  step('p'),
  claim(),
  step('p', 1),
];

/** The child of `p`'s only call has ended. */
const CALLED = [
  start('p', {
    steps: [
      ['call', 'c', [['a']]],
      ['join', 'c', 'fail'],
    ],
  }),
  step('p'),
  async (app: App) => {
    const waits = [{ name: 'c/joined', kind: 'join', options: { on_dead_child: 'fail' } }];
    await app.call('wait', { ...app.forget(app.held('p')), waits });
  },
  claim(),
  complete('a'),
];

function withDeadChild(onDeadChild: string): Scene {
  return {
    given: [start('p', parentOf([['a']], onDeadChild)), step('p'), claim(), die('a')],
    calls: {
      join: step('p', 1),
      retry: onList('retry', 'a'),
      rerun: rerun('a'),
      cancel_dead: onList('cancel_dead', 'a'),
      cancel: cancel('p'),
      cancel_tx: cancelInTransaction('p'),
      deferred,
    },
  };
}

export const CHILD_SCENES: Scenes = {
  join: {
    given: TWO_CHILDREN,
    calls: {
      join: step('p', 1),
      end_a: inTurn(complete('a'), deferred),
      end_b: inTurn(completeBatch('b'), deferred),
      end_both: completeBatch('a', 'b'),
      die: die('a'),
      cancel: cancel('p'),
      cancel_tx: cancelInTransaction('p'),
      cancel_a: cancel('a'),
    },
  },
  called: {
    queue: { concurrency: 2 },
    given: CALLED,
    calls: {
      resume: wakeAndClaim,
      deferred,
      claim: claim(),
      cancel: cancel('p'),
      cancel_tx: cancelInTransaction('p'),
    },
    races: (a, b) => [a, b].includes('resume'),
  },
  resumed: {
    given: [...CALLED, wakeAndClaim],
    calls: {
      load: async (app) => {
        await app.rows('load_steps', { ...app.held('p').lease });
      },
      deferred,
      cancel: cancel('p'),
      cancel_tx: cancelInTransaction('p'),
    },
    races: (a, b) => [a, b].includes('load'),
  },
  joined: {
    given: [...TWO_CHILDREN, step('p', 1), complete('a')],
    calls: {
      complete: complete('b'),
      batch: completeBatch('b'),
      deferred,
      successors: call('wake_successors', { served: ['q'], slots: 10 }),
      die: die('b'),
      cancel: cancel('p'),
      replay: inTurn(reschedule('p'), others),
    },
  },
  tree: {
    given: TREE,
    calls: {
      spawn: step('a'),
      cancel: cancel('p'),
      cancel_tx: cancelInTransaction('p'),
      cancel_woken: inTurn(cancelInTransaction('p'), deferred),
      cancel_all: cancelAll,
      claim: claim(),
      die: die('a'),
      fail: fail('a'),
    },
  },
  tree_cancelled: {
    given: [...TREE, cancelInTransaction('p')],
    calls: {
      spawn: step('a'),
      deferred,
      claim: claim(),
      complete: complete('a'),
      batch: completeBatch('a'),
      die: die('a'),
      cancel: cancel('p'),
      cancel_a: cancel('a'),
    },
  },
  dead_child_continue: withDeadChild('continue'),
  dead_child_fail: withDeadChild('fail'),
  dead_child_wait: withDeadChild('wait'),
  // One child has died, and the parent is about to cancel the other.
  dead_child_cancel: {
    given: [
      start('p', parentOf([['a'], ['b']], 'cancel')),
      step('p'),
      claim({ limit: 2 }),
      step('p', 1),
      die('a'),
    ],
    calls: { deferred, complete: complete('b'), retry: onList('retry', 'a'), cancel: cancel('p') },
  },
  // The parent has ended without waiting for its child.
  ended_parent: {
    given: [
      start('p', { steps: [['spawn', 'c', [['a']]]] }),
      step('p'),
      claim(),
      complete('p'),
      die('a'),
      others,
    ],
    calls: {
      retry: onList('retry', 'a'),
      rerun: rerun('a'),
      cancel: cancel('p'),
      cancel_tx: cancelInTransaction('p'),
      delete: onList('delete_jobs', 'p'),
    },
  },
  // Two parents get the same running job as their child, by its dedup key.
  shared_child: {
    given: [
      start('x', DEDUP),
      start('p', parentOf([['c', DEDUP]])),
      start('o', parentOf([['d', DEDUP]])),
    ],
    calls: {
      spawn: step('p'),
      spawn_too: step('o'),
      complete: complete('x'),
      batch: completeBatch('x'),
      die: die('x'),
      replace: add('y', REPLACE),
      cancel: cancel('x'),
    },
  },
  replaced_child: {
    given: [start('p', parentOf([['c', DEDUP]])), step('p')],
    calls: {
      join: step('p', 1),
      replace: add('y', REPLACE),
      replace_woken: inTurn(add('z', REPLACE), others),
      claim: claim(),
      cancel: cancel('p'),
      cancel_c: cancel('c'),
    },
  },
  // The parent stores what its child's schema has made of the result.
  parsed_result: {
    given: [
      start('p', parentOf([['a']])),
      step('p'),
      claim(),
      complete('a'),
      underLease('wait', 'p', {
        waits: [{ name: 'c/joined', kind: 'join', options: { parse: ['t'] } }],
      }),
    ],
    calls: {
      parse: underLease('save_parsed', 'p', {
        name: 'c/joined',
        parsed: [{ position: 1, result: 7 }],
      }),
      cancel: cancel('p'),
      delete: onList('delete_jobs', 'a'),
    },
  },
};
