/**
 * The policy of the scheduler: the states of a call and of an attempt, and what follows from them. `scheduler.ts` keeps these
 * states, and carries out the actions.
 */

/** A call is a step or a wait that the handler has requested, and whose promise is still pending. */
export type CallState =
  /** Its result is checkpointed, but not delivered yet. */
  | 'recorded'
  /** A wait that is not over, a step in the wait list of a limit, or the backoff of one that has failed in an earlier attempt. */
  | 'waiting'
  /** Its work may begin. */
  | 'ready'
  | 'running'
  /** It has failed, snoozed or escalated. It stays pending, so that the handler never sees an error that a retry may fix. */
  | 'blocked'
  /** Its work is left to the next attempt, because this one is pausing or was aborted. That is not a failure of the step. */
  | 'deferred'
  /** It is cancelled, usually as the loser of a race. It does no work, but still gets a result that was checkpointed earlier. */
  | 'withdrawn';

/** An attempt goes through these in this order, and may skip the two in the middle. */
export type Phase =
  | 'active'
  /** Work was deferred. The handler gets no more results, and what it is doing now may finish. */
  | 'pausing'
  /** The handler's abort signal has fired, as for a cancel, a shutdown or the time limit. */
  | 'aborted'
  /** The attempt's outcome is decided. Running steps may finish, so that their work is checkpointed. */
  | 'draining';

export interface Situation {
  readonly phase: Phase;
  /** How many calls are in each state. */
  readonly calls: Readonly<Record<CallState, number>>;
  /** Whether the handler has caught a step's error and continued, which the database has yet to record (`trail.ts`). */
  readonly hasHandledErrors: boolean;
  /** Whether the handler has asked for new work before replaying its checkpoints, and `branch-guard.ts` holds that back. */
  readonly mayHaveDiverged: boolean;
  /** The earliest result that has an open call: there is `none`, it is `next` in order, or another one must come first. */
  readonly result:
    | 'none'
    | 'next'
    /** An earlier attempt has checkpointed a result before it, whose step the handler has not called yet. */
    | 'replay_gap'
    /** An earlier position is missing, and may arrive with the response to a write in flight. */
    | 'awaits_write'
    /** An earlier position is missing, and no write is in flight. */
    | 'needs_fetch';
  /** What we know of the handler's code outside of steps. */
  readonly handler:
    /** It awaits a function such as `ctx.fetch`, or a loop iteration is running its own code. */
    | 'busy'
    /** It is replaying, and has not reached all checkpointed steps. */
    | 'behind'
    /** It shows no activity, but the idle timeout has not expired. */
    | 'maybe_idle'
    | 'idle';
  /** When to poll the waits. `repoll`: the last poll has ended a wait, and may have left others that are over too. */
  readonly poll: 'due' | 'repoll' | 'scheduled';
}

export type Action =
  /** Records which errors the handler has caught, so that a manual retry replays them. */
  | 'keep_errors'
  /** Settles one call with its result. */
  | 'deliver'
  /** Reads the results that are missing. */
  | 'catch_up'
  /** Stores new waits and asks which are over, keeping the lease. */
  | 'poll'
  /** Begins the work of all calls that are ready. */
  | 'begin'
  | 'await_change'
  /** Waits for the handler to close a replay gap. On timeout, we assume that a deploy has removed the step. */
  | 'await_replay'
  /** The same under a branch guard, where a timeout fails the job with `branch_changed`. */
  | 'await_strict_replay'
  /** Waits for activity until the idle timeout. */
  | 'await_idle'
  /** Like `poll`, but ends the lease if no wait is over. */
  | 'suspend'
  /** Ends the attempt. Unless already decided, it ends with the error of the first blocked call, or else pauses. */
  | 'end';

const FOR_RESULT = {
  next: 'deliver',
  replay_gap: 'await_replay',
  awaits_write: 'await_change',
  needs_fetch: 'catch_up',
} as const;

/** Results come before new work, so that a replay begins no step that has lost a race. The end of the attempt comes last. */
export function nextAction(situation: Situation): Action {
  const { phase, calls, hasHandledErrors, mayHaveDiverged, result, handler, poll } = situation;
  const { recorded, waiting, ready, running, blocked, deferred } = calls;
  // This must precede the compensation that a `catch` starts. Otherwise, after a crash, a manual retry could forget the error
  // and run the failed step again, although it has been compensated.
  if (hasHandledErrors) return 'keep_errors';
  if (phase === 'draining') return running > 0 ? 'await_change' : 'end';
  if (mayHaveDiverged && phase !== 'active') return running > 0 ? 'await_change' : 'end';
  if (mayHaveDiverged && result !== 'next') return 'await_strict_replay';
  if (phase === 'active' && result !== 'none') return FOR_RESULT[result];
  // Without an open call, the handler cannot be waiting for us, so it will make a call or end by itself.
  if (recorded + waiting + ready + running + blocked + deferred === 0) return 'await_change';
  if (phase === 'aborted') return running > 0 ? 'await_change' : 'end';

  const isBusy = ready + running > 0 || handler === 'busy';
  // A deferred or blocked call may have lost a `Promise.race`, so give the handler its idle timeout to continue without it.
  const awaitOrEnd = handler === 'maybe_idle' ? 'await_idle' : 'end';
  if (phase === 'pausing') return ready > 0 ? 'begin' : isBusy ? 'await_change' : awaitOrEnd;

  // Checked before `poll`, because `suspend` includes a poll. So a lone wait costs one statement.
  if (!isBusy && handler === 'idle' && blocked === 0) return 'suspend';
  // A step may trigger the signal for a concurrent wait, so store the wait before the step begins.
  if (waiting > 0 && (poll === 'due' || (poll === 'repoll' && !isBusy))) return 'poll';
  if (ready > 0) return 'begin';
  if (isBusy) return 'await_change';
  return handler === 'behind' ? 'await_replay' : awaitOrEnd;
}
