/** The policy of the scheduler, as a table. */
import { expect, test } from 'vitest';

import { nextAction } from '../../../shared/steps/next-action.ts';
import type {
  Action,
  CallState,
  HandlerState,
  Situation,
} from '../../../shared/steps/next-action.ts';

const NO_CALLS = {
  recorded: 0,
  waiting: 0,
  ready: 0,
  running: 0,
  blocked: 0,
  deferred: 0,
  withdrawn: 0,
};
const QUIET = {
  phase: 'active',
  hasHandledErrors: false,
  mayHaveDiverged: false,
  result: 'none',
  hasUnsavedSkips: false,
  poll: 'scheduled',
} as const;

test.each<[string, CallState[], Partial<Situation> & { handler?: HandlerState }, Action]>([
  ['a handler without calls ends the attempt itself', [], {}, 'await_change'],
  ['withdrawn calls do not count', ['withdrawn'], {}, 'await_change'],
  ['a result comes before new work', ['recorded', 'ready'], { result: 'next' }, 'deliver'],
  ['a loser gets what it has finished', ['withdrawn'], { result: 'next' }, 'deliver'],
  ['results keep their order in a replay', ['ready'], { result: 'replay_gap' }, 'await_replay'],
  ['also across a deploy', ['ready'], { result: 'guarded_gap' }, 'await_guarded_gap'],
  ['a response may be overtaken', ['running'], { result: 'awaits_write' }, 'await_change'],
  ['a response may be lost', ['recorded'], { result: 'needs_fetch' }, 'catch_up'],
  ['an undo waits until its reason is kept', ['ready'], { hasHandledErrors: true }, 'keep_errors'],
  ['and so does a death', [], { phase: 'draining', hasHandledErrors: true }, 'keep_errors'],
  ['no step begins on another branch', ['ready'], { mayHaveDiverged: true }, 'await_guard'],
  ['nor does the job end there', [], { mayHaveDiverged: true }, 'await_guard'],
  [
    'but the replay goes on',
    ['recorded', 'ready'],
    { mayHaveDiverged: true, result: 'next' },
    'deliver',
  ],
  ['until the signal fires', [], { mayHaveDiverged: true, phase: 'aborted' }, 'end'],
  ['a step begins', ['ready'], {}, 'begin'],
  ['after the skipped steps are stored', ['ready'], { hasUnsavedSkips: true }, 'save_skips'],
  [
    'which waits for the replay',
    ['recorded'],
    { hasUnsavedSkips: true, result: 'next' },
    'deliver',
  ],
  ['a step begins beside one that has failed', ['ready', 'blocked'], {}, 'begin'],
  ['waits open before a step begins', ['ready', 'waiting'], { poll: 'due' }, 'poll'],
  ['waits are polled beside a step', ['running', 'waiting'], { poll: 'due' }, 'poll'],
  ['but not twice in a row', ['running', 'waiting'], { poll: 'repoll' }, 'await_change'],
  ['a lone wait takes one statement', ['waiting'], { poll: 'due' }, 'suspend'],
  ['a busy handler keeps the lease', ['waiting'], { handler: 'busy' }, 'await_change'],
  ['a replay gets time before a suspension', ['waiting'], { handler: 'behind' }, 'await_replay'],
  ['so does a handler after a race', ['waiting'], { handler: 'maybe_idle' }, 'await_idle'],
  ['whose waits are decided first', ['waiting'], { handler: 'maybe_idle', poll: 'repoll' }, 'poll'],
  ['a failed step ends the attempt', ['blocked'], {}, 'end'],
  ['after the steps beside it', ['blocked', 'running'], {}, 'await_change'],
  ['and after the waits beside it are open', ['blocked', 'waiting'], { poll: 'due' }, 'poll'],
  ['it is no suspension', ['blocked', 'waiting'], {}, 'end'],
  [
    'a pause delivers nothing',
    ['deferred', 'recorded'],
    { phase: 'pausing', result: 'next' },
    'end',
  ],
  ['a pause polls nothing', ['deferred', 'waiting'], { phase: 'pausing', poll: 'due' }, 'end'],
  [
    'a pause lets an iteration finish',
    ['deferred'],
    { phase: 'pausing', handler: 'busy' },
    'await_change',
  ],
  [
    'and a handler after a race',
    ['deferred'],
    { phase: 'pausing', handler: 'maybe_idle' },
    'await_idle',
  ],
  [
    'an iteration may store its end in a pause',
    ['deferred', 'ready'],
    { phase: 'pausing' },
    'begin',
  ],
  ['nothing begins after the signal', ['ready'], { phase: 'aborted', result: 'next' }, 'end'],
  ['a step may end after the signal', ['running'], { phase: 'aborted' }, 'await_change'],
  ['and so may a handler without calls', [], { phase: 'aborted' }, 'await_change'],
  [
    'a step is recorded after an error of the handler',
    ['running'],
    { phase: 'draining' },
    'await_change',
  ],
  ['but none begins', ['ready', 'waiting'], { phase: 'draining', result: 'next' }, 'end'],
])('%s', (_, states, rest, action) => {
  const calls = { ...NO_CALLS, ...Object.fromEntries(states.map((state) => [state, 1])) };
  const describeHandler = () => rest.handler ?? 'idle';
  expect(nextAction({ ...QUIET, calls, describeHandler, ...rest })).toBe(action);
});
