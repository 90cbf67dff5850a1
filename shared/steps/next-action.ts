/**
 * The policy of the scheduler: the states of a call and of an attempt, and what follows from them. `scheduler.ts` keeps these
 * states, and carries out the actions.
 */

/** A call is a promise of a step or a wait that the handler has, and that is not settled. */
export type CallState =
  /** Its result is stored, and waits for its turn. */
  | 'recorded'
  /** A wait that is not over, or the backoff of a step that has failed in an earlier attempt. */
  | 'waiting'
  /** Its work may begin. */
  | 'ready'
  | 'running'
  /** It has failed, snoozes or asks for a person. It stays pending, so that the handler never sees an error that a retry may mend. */
  | 'blocked'
  /** Its work is left to the next attempt, through no fault of its own. */
  | 'deferred'
  /** Nobody needs it any more. It does no work, but still gets a result that was stored before. */
  | 'withdrawn';

/** An attempt goes through these in this order, and may skip the two in the middle. */
export type Phase =
  | 'active'
  /** Work was deferred. The handler gets no more results, and what it is doing now may finish. */
  | 'pausing'
  /** The handler's signal has fired. */
  | 'stopping'
  /** The result is decided. Steps that are running may finish, so that their work is recorded. */
  | 'draining';

export interface Situation {
  readonly phase: Phase;
  /** How many calls are in each state. */
  readonly calls: Readonly<Record<CallState, number>>;
  /** Whether the handler has made a call after an error, and the database does not know that yet. */
  readonly hasErrorsToKeep: boolean;
  /** Whether the handler wants to do something new, and `branch-guard.ts` holds that back. */
  readonly isOffBranch: boolean;
  /** What stands before the first result that the handler has asked for. */
  readonly result:
    | 'none'
    | 'next'
    /** A result of an earlier attempt, which the handler has not asked for yet. */
    | 'replay_gap'
    /** A result that may be in a response that is on its way. */
    | 'after_write'
    /** A result of which no response has told us. */
    | 'after_unknown';
  /** What we know of the handler's code outside of steps. */
  readonly handler:
    /** It awaits one of our other functions, or an iteration of a loop does its own work. */
    | 'busy'
    /** An earlier attempt has come further. */
    | 'behind'
    /** It may be at work, and has not had its time yet. */
    | 'silent'
    | 'idle';
  /** `again`: the last poll has found a wait that is over, and may have left others for the next one. */
  readonly poll: 'due' | 'again' | 'later';
}

export type Action =
  /** Records that the handler builds on errors. */
  | 'keep_errors'
  /** Settles one call with its result. */
  | 'deliver'
  /** Reads the results that are missing. */
  | 'catch_up'
  /** Opens and decides the waits, and keeps the lease. */
  | 'poll'
  /** Begins the work of all calls that are ready. */
  | 'begin'
  | 'await_change'
  /** Gives the handler some time to reach what is checkpointed. After that, a deploy is taken to have removed it. */
  | 'await_replay'
  /** The same, but after that the job is dead. */
  | 'await_branch'
  /** Gives the handler some time to go on. */
  | 'await_idle'
  /** Decides the waits, and ends the lease if none is over. */
  | 'suspend'
  /** Ends the attempt. Unless its result is decided, the first call that is blocked or deferred gives the reason. */
  | 'end';

const FOR_RESULT = {
  next: 'deliver',
  replay_gap: 'await_replay',
  after_write: 'await_change',
  after_unknown: 'catch_up',
} as const;

/** Results come before new work, so that a replay begins no step that has lost a race. The end of the attempt comes last. */
export function nextAction(situation: Situation): Action {
  const { phase, calls, hasErrorsToKeep, isOffBranch, result, handler, poll } = situation;
  const { recorded, waiting, ready, running, blocked, deferred } = calls;
  // Before an undo begins, so that no crash can leave it beside an error that a retry would forget.
  if (hasErrorsToKeep) return 'keep_errors';
  if (phase === 'draining') return running > 0 ? 'await_change' : 'end';
  if (isOffBranch && phase !== 'active') return running > 0 ? 'await_change' : 'end';
  if (isOffBranch && result !== 'next') return 'await_branch';
  if (phase === 'active' && result !== 'none') return FOR_RESULT[result];
  // Without an open call, the handler is sure to be running, and ends the attempt itself.
  if (recorded + waiting + ready + running + blocked + deferred === 0) return 'await_change';
  if (phase === 'stopping') return running > 0 ? 'await_change' : 'end';

  const isBusy = ready + running > 0 || handler === 'busy';
  // The deferred work may have lost a race, and then the handler is on its way without it.
  const awaitOrEnd = handler === 'silent' ? 'await_idle' : 'end';
  if (phase === 'pausing') return ready > 0 ? 'begin' : isBusy ? 'await_change' : awaitOrEnd;

  // A suspension decides the waits too, so a lone wait costs one statement.
  if (!isBusy && handler === 'idle' && blocked === 0) return 'suspend';
  // Waits come before steps, so that they are open before a step asks for their answer.
  if (waiting > 0 && (poll === 'due' || (poll === 'again' && !isBusy))) return 'poll';
  if (ready > 0) return 'begin';
  if (isBusy) return 'await_change';
  return handler === 'behind' ? 'await_replay' : awaitOrEnd;
}
