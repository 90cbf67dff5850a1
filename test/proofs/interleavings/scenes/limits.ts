/** Limits that jobs and steps share, and their wait lists. */
import type { Call, JobOptions, Step } from '../app.ts';
import {
  add,
  cancel,
  cancelInTransaction,
  claim,
  complete,
  DEDUP,
  deferred,
  deploy,
  fail,
  heartbeat,
  inTurn,
  KEY,
  pass,
  pauseQueue,
  poll,
  REPLACE,
  reschedule,
  resumeQueue,
  retain,
  start,
  step,
  steps,
} from '../calls.ts';
import type { Scenes } from '../scene.ts';

const [L, M] = [
  { key_id: 'l:', cost: 1 },
  { key_id: 'm:', cost: 1 },
];
export const LIMITED = { limits: [L] };
/** A delay keeps a job out of the wait list, so that it asks for its permit when it runs. */
export const ASKS_LATER = { ...LIMITED, delay_ms: 1 };
const toLimitedStep = (name: string): Step[] => [
  ['acquire', name, [L]],
  ['step', name],
  ['release', name, [L]],
];
const IN_STEP = { steps: toLimitedStep('x') };
const IN_TWO_STEPS = { steps: ['x', 'y'].flatMap(toLimitedStep) };
const ONE = { concurrency: 1 };
const RATE = { units: 1, per_ms: 10_000, burst: 1 };

/** Deploys code with these limits. */
export function declare(values: Readonly<Record<string, object>>, build = 1): Call {
  return deploy(build, 'q', {}, { details: { limits: { values, types: ['t'] } } });
}

function onLimits(kind: 'acquire' | 'release', name: string): Call {
  return async (app) => {
    const job = app.held(name);
    return (await app.step(job, [kind, '', job.limits ?? []]))['outcome'];
  };
}
export const acquire = (name: string) => onLimits('acquire', name);
/** After a deploy, a waiting step asks for another limit, and gives it back. */
const askForOther: Call = async (app) => {
  for (const kind of ['acquire', 'release'] as const)
    await app.step(app.held('a'), [kind, 'y', [M]]);
};
const end = (name: string) => inTurn(onLimits('release', name), complete(name));
const hold = (name: string, options: JobOptions = LIMITED) =>
  inTurn(start(name, options), acquire(name));
const setLimit =
  (values: object): Call =>
  (app) =>
    app.callInTransaction('set_limit', { name: 'l', key: '', values });

const TWO_RUNNING = [add('a', ASKS_LATER), add('b', ASKS_LATER), pass(1), claim({ limit: 2 })];

export const LIMIT_SCENES: Scenes = {
  limit_free: {
    given: [declare({ l: ONE }), ...TWO_RUNNING],
    calls: {
      acquire_a: acquire('a'),
      acquire_b: acquire('b'),
      add: add('c', LIMITED),
      add_too: add('d', LIMITED),
      cancel: cancel('a'),
      cancel_tx: cancelInTransaction('a'),
    },
  },
  limit_taken: {
    given: [declare({ l: ONE }), ...TWO_RUNNING, acquire('a')],
    calls: {
      end: end('a'),
      acquire: acquire('b'),
      add: add('c', LIMITED),
      raise: setLimit({ concurrency: 2 }),
      cancel: cancel('b'),
      deferred,
    },
  },
  limit_list: {
    given: [declare({ l: ONE }), hold('a'), add('b', { ...LIMITED, ...DEDUP }), add('c', LIMITED)],
    calls: {
      end: end('a'),
      add: add('d', { ...LIMITED, priority: 'urgent' }),
      replace: add('e', { ...LIMITED, ...REPLACE }),
      cancel: cancel('b'),
      cancel_tx: cancelInTransaction('b'),
      reschedule: reschedule('b', 5),
      pause: pauseQueue,
      expire: inTurn(pass(31), deferred),
    },
    afterwards: [resumeQueue],
  },
  // The wait list has let a job go, and keeps the permit for it.
  limit_promoted: {
    given: [
      declare({ l: ONE }),
      hold('a'),
      add('b', LIMITED),
      add('c', LIMITED),
      end('a'),
      deferred,
      claim(),
    ],
    calls: {
      acquire: acquire('b'),
      fail: fail('b'),
      cancel: cancel('b'),
      add: add('d', LIMITED),
      expire: inTurn(pass(31), deferred),
    },
  },
  limit_two: {
    given: [
      declare({ l: ONE, m: ONE }),
      hold('a'),
      hold('b', { limits: [M] }),
      add('c', { limits: [L, M] }),
    ],
    calls: {
      end_a: end('a'),
      end_b: end('b'),
      add: add('d', { limits: [L, M] }),
      cancel: cancel('c'),
    },
  },
  limit_step: {
    given: [
      declare({ l: ONE }),
      start('a', IN_STEP),
      start('b', IN_STEP),
      steps('a', 2),
      step('b'),
    ],
    calls: {
      release: step('a', 2),
      wait: async (app) => (await app.step(app.held('b'), ['backoff', 'x']))['outcome'],
      heartbeat: heartbeat('b'),
      fail: fail('b'),
      cancel: cancel('b'),
      deferred,
    },
  },
  // One step of a job waits for the permit that another step of it holds.
  limit_own: {
    given: [
      declare({ l: ONE, m: ONE }),
      start('a', IN_TWO_STEPS),
      steps('a', 2),
      step('a', 3),
      add('b', LIMITED),
    ],
    calls: {
      release: step('a', 2),
      change: askForOther,
      heartbeat: heartbeat('a'),
      cancel: cancel('a'),
      deferred,
    },
  },
  limit_tokens: {
    given: [declare({ l: RATE }), ...TWO_RUNNING],
    calls: { acquire_a: acquire('a'), acquire_b: acquire('b'), add: add('c', LIMITED) },
  },
  // Retention removes a key that has been idle, just as a job uses it again.
  limit_idle: {
    given: [declare({ l: RATE }), hold('z'), end('z'), pass(3600), ...TWO_RUNNING],
    calls: { acquire: acquire('a'), add: add('c', LIMITED), retain },
    // If a charge is lost, the other job gets a token too early.
    compares: `select count(distinct date_trunc('second', at)) from leasehold.job_events where type = 'completed'`,
  },
  limit_rate: {
    given: [declare({ l: RATE }), hold('a'), add('b', LIMITED)],
    calls: {
      add: add('c', LIMITED),
      raise: setLimit({ units: 100, per_ms: 1000 }),
      deploy: declare({ l: { units: 100, per_ms: 1000 } }, 2),
      cancel: cancel('b'),
      due: inTurn(pass(9), deferred),
      poll,
    },
  },
  limit_key: {
    given: [declare({ l: ONE }), start('z', KEY), hold('a'), add('b', { ...LIMITED, ...KEY })],
    calls: {
      end: end('a'),
      complete: complete('z'),
      add: add('c', { ...LIMITED, ...KEY }),
      cancel: cancel('b'),
    },
  },
};
