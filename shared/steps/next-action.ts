/**
 * The scheduler's policy. This file defines the states of calls and attempts, and decides which action to take next.
 * `scheduler.ts` tracks the states and carries out the actions.
 */

/** The state of a call. A call is a step or wait that the handler has requested and whose promise is still pending. */
export type CallState =
  /** The call's result is checkpointed, but hasn't been delivered to the handler yet. */
  | 'recorded'
  /** The call is an open wait, a step waiting for a limit, or a step backing off after failing in an earlier attempt. */
  | 'waiting'
  /** The call's work is ready to start. */
  | 'ready'
  | 'running'
  /**
   * The step failed, snoozed or escalated. Its promise stays pending, so that the handler never sees an error that a retry might
   * fix.
   */
  | 'blocked'
  /**
   * The work is left for the next attempt, because this attempt is pausing or was aborted. This doesn't count as a step failure.
   */
  | 'deferred'
  /**
   * The call was cancelled, usually because it lost a race. It does no more work, but if its result is already checkpointed, that
   * result is still delivered.
   */
  | 'withdrawn';

/** The phases of an attempt, in order. An attempt may skip `pausing` and `aborted`. */
export type Phase =
  | 'active'
  /** Some work was deferred to the next attempt. The handler gets no more results, but work in progress may finish. */
  | 'pausing'
  /** The handler's abort signal has fired, for example because of a cancellation, a shutdown or a timeout. */
  | 'aborted'
  /** The attempt's outcome has been decided. Running steps are allowed to finish, so that their results are checkpointed. */
  | 'draining';

export interface Situation {
  readonly phase: Phase;
  /** How many calls are in each state. */
  readonly calls: Readonly<Record<CallState, number>>;
  /** True if the handler caught a step's error and continued, and we haven't recorded that in the database yet (see `trail.ts`). */
  readonly hasHandledErrors: boolean;
  /** True if `branch-guard.ts` is blocking new work that the handler requested before it finished replaying its checkpoints. */
  readonly mayHaveDiverged: boolean;
  /**
   * Whether a step result can be delivered to the handler, given that results are delivered in commit order. `none` means that no
   * call has a result to deliver, and `next` means that one can be delivered now. The other values say why an earlier result is
   * holding it up.
   */
  readonly result:
    | 'none'
    | 'next'
    /**
     * The result that must be delivered first was checkpointed by a previous attempt, and the handler hasn't called its step yet.
     */
    | 'replay_gap'
    /** We don't have the result that must be delivered first, but it may arrive in the response to an in-flight write. */
    | 'awaits_write'
    /** We don't have the result that must be delivered first, and no in-flight write could return it, so we have to fetch it. */
    | 'needs_fetch';
  /** What the handler appears to be doing outside of steps. */
  readonly handler:
    /** The handler is awaiting a function such as `ctx.fetch`, or a loop iteration is running code outside of steps. */
    | 'busy'
    /** The handler is replaying, and hasn't reached all of its checkpointed steps yet. */
    | 'behind'
    /** The handler shows no activity, but the idle timeout hasn't expired yet. */
    | 'maybe_idle'
    | 'idle';
  /** When to poll the open waits. `repoll` means that the last poll ended one wait, and others may be ready to end as well. */
  readonly poll: 'due' | 'repoll' | 'scheduled';
}

export type Action =
  /**
   * Records which step errors the handler has caught, so that a manual retry throws them again instead of rerunning those steps.
   */
  | 'keep_errors'
  /** Settles one call with its result. */
  | 'deliver'
  /** Fetches missing results from the database. */
  | 'catch_up'
  /** Stores new waits and checks whether any have ended, without giving up the lease. */
  | 'poll'
  /** Starts the work for all ready calls. */
  | 'begin'
  | 'await_change'
  /**
   * Waits for the replaying handler to reach the next step that an earlier attempt checkpointed. If it doesn't get there in time,
   * we assume that a deploy removed the step.
   */
  | 'await_replay'
  /**
   * Like `await_replay`, but a timeout fails the job with `branch_changed`. Used when the replay must take the same path as the
   * earlier attempt (see `branch-guard.ts`).
   */
  | 'await_strict_replay'
  /** Waits until the handler does something or the idle timeout expires. */
  | 'await_idle'
  /** Like `poll`, but gives up the lease if all waits are still open. */
  | 'suspend'
  /**
   * Ends the attempt. If its outcome is still undecided, it ends with the first blocked call's error, or pauses if no call is
   * blocked.
   */
  | 'end';

const FOR_RESULT = {
  next: 'deliver',
  replay_gap: 'await_replay',
  awaits_write: 'await_change',
  needs_fetch: 'catch_up',
} as const;

/**
 * Picks the scheduler's next action. Delivering results takes priority over starting new work, so that a replay never starts a
 * step that already lost a race. Ending the attempt has the lowest priority.
 */
export function nextAction(situation: Situation): Action {
  const { phase, calls, hasHandledErrors, mayHaveDiverged, result, handler, poll } = situation;
  const { recorded, waiting, ready, running, blocked, deferred } = calls;
  // Record caught errors before the `catch` block starts any compensating work. Otherwise a manual retry after a crash could
  // discard the error and rerun a step that has already been compensated.
  if (hasHandledErrors) return 'keep_errors';
  if (phase === 'draining') return running > 0 ? 'await_change' : 'end';
  if (mayHaveDiverged && phase !== 'active') return running > 0 ? 'await_change' : 'end';
  if (mayHaveDiverged && result !== 'next') return 'await_strict_replay';
  if (phase === 'active' && result !== 'none') return FOR_RESULT[result];
  // If no calls are pending, the handler isn't blocked on the scheduler, so just wait for it to make a call or finish.
  if (recorded + waiting + ready + running + blocked + deferred === 0) return 'await_change';
  if (phase === 'aborted') return running > 0 ? 'await_change' : 'end';

  const isBusy = ready + running > 0 || handler === 'busy';
  // The handler may not need a step that failed or was left for the next attempt, because the step may have lost a
  // `Promise.race`. So before ending the attempt, give the handler until the idle timeout to continue.
  const awaitOrEnd = handler === 'maybe_idle' ? 'await_idle' : 'end';
  if (phase === 'pausing') return ready > 0 ? 'begin' : isBusy ? 'await_change' : awaitOrEnd;

  // Try `suspend` before `poll`. Suspending also polls, so a job with a single wait only needs one statement.
  if (!isBusy && handler === 'idle' && blocked === 0) return 'suspend';
  // Store waits before starting any steps, because a step may trigger the signal that a concurrent wait is expecting.
  if (waiting > 0 && (poll === 'due' || (poll === 'repoll' && !isBusy))) return 'poll';
  if (ready > 0) return 'begin';
  if (isBusy) return 'await_change';
  return handler === 'behind' ? 'await_replay' : awaitOrEnd;
}
