/** The open calls of one attempt, by name and by state. `next-action.ts` explains the states. */
import type { LoadedStep, Wait } from '../leases/store.ts';
import type { StepResult } from './journal.ts';
import type { CallState } from './next-action.ts';

export type StepKey = Pick<LoadedStep, 'name' | 'kind'>;

/** How a call gets its result. With neither a wait nor work, the result is checkpointed already. */
export interface Task {
  readonly wait?: Wait | undefined;
  /**
   * Runs after `wait`, and checkpoints the result or returns a pending retry. The handler cannot catch what it throws. After
   * `throttled`, it is called again when the step has its turn in the wait list of a limit.
   */
  readonly work?: (running: Running) => Promise<PendingRetry | 'throttled' | void>;
  /** A step with a `limit`. */
  readonly isLimited?: boolean;
  /**
   * The work only checkpoints the end of an iteration or a race. So it runs even while the job is pausing, and doesn't count as
   * reacting to an error.
   */
  readonly isInternal?: true;
  /** The join of a `ctx.call`. The handler asked for it with the spawn, so it is not a reaction to any error since then. */
  readonly isContinuation?: boolean;
  /** A step with an undo or a pivot. */
  readonly isOfSaga?: boolean;
  /** Converts the result to the value for the handler, or throws. */
  readonly read: (result: StepResult) => unknown;
  /** How many milliseconds `checkLoser` must wait for a late request, if the step may have sent one. */
  readonly getSettleMs?: () => Promise<number> | undefined;
  /** Throws if the step may have happened, although its branch has lost a race. */
  readonly checkLoser?: () => Promise<void>;
  /** Only for a provisional step: replaces its stored result by this error. */
  readonly rejectResult?: ((error: object) => Promise<void>) | undefined;
}

/** A step has stored its error or its snooze, and runs again in a later attempt. */
export interface PendingRetry {
  readonly thrown: unknown;
  /** Local milliseconds. */
  readonly dueAt: number;
}

/** Work that has begun. */
export interface Running {
  /** Once it is no longer `running`, it must store nothing. */
  readonly state: CallState;
  /** The position of the last result that the handler received before this call. */
  readonly calledAtPosition: number;
  /** The work sets this, to learn that it should stop. */
  onAbort?: (reason?: unknown) => void;
}

/** One of the functions of a `ctx.race`. The calls that it makes belong to it. */
export interface Branch {
  readonly outer: Branch | undefined;
  hasLost: boolean;
  /** It has called a step with an undo, or a loop that holds one. */
  hasUndos?: true;
  /** The scope of its race. */
  readonly prefix: string;
  /** The names of its calls, also the finished ones. A loop stands for its steps. */
  readonly names: Set<string>;
}

export interface StepCall extends Running, StepKey {
  state: CallState;
  readonly task: Task;
  readonly branch: Branch | undefined;
  readonly promise: Promise<unknown>;
  readonly resolve: (value: unknown) => void;
  readonly reject: (error: unknown) => void;
  begin?: () => void;
  /** Why it is blocked. With `dueAt`, the step has stored its own retry. Without, the error counts against the job. */
  reason?: { readonly thrown: unknown; readonly dueAt?: number };
}

export class Calls {
  readonly byName = new Map<string, StepCall>();
  /** The calls of each state, in the order in which they entered it. */
  readonly byState: Readonly<Record<CallState, Set<StepCall>>> = {
    recorded: new Set(),
    waiting: new Set(),
    ready: new Set(),
    running: new Set(),
    blocked: new Set(),
    deferred: new Set(),
    withdrawn: new Set(),
  };

  add(call: StepCall): void {
    this.byName.set(call.name, call);
    this.byState[call.state].add(call);
  }

  /** Ignores a call that is withdrawn or gone: its result can be delivered before the work that stored it has returned. */
  move(call: StepCall, state: CallState): void {
    if (call.state === 'withdrawn' || !this.byState[call.state].delete(call)) return;
    call.state = state;
    this.byState[state].add(call);
  }

  remove(call: StepCall): void {
    this.byName.delete(call.name);
    this.byState[call.state].delete(call);
  }

  within(branches: readonly Branch[]): StepCall[] {
    return [...this.byName.values()].filter(({ branch }) => isWithin(branch, branches));
  }

  count(): Record<CallState, number> {
    const { recorded, waiting, ready, running, blocked, deferred, withdrawn } = this.byState;
    return {
      recorded: recorded.size,
      waiting: waiting.size,
      ready: ready.size,
      running: running.size,
      blocked: blocked.size,
      deferred: deferred.size,
      withdrawn: withdrawn.size,
    };
  }
}

/** Whether the branch is one of `outers`, or is nested in one of them. */
function isWithin(branch: Branch | undefined, outers: readonly Branch[]): boolean {
  return branch !== undefined && (outers.includes(branch) || isWithin(branch.outer, outers));
}

/** Whether this branch, or a branch that contains it, has lost its race. */
export function hasLost(branch: Branch | undefined): boolean {
  return branch !== undefined && (branch.hasLost || hasLost(branch.outer));
}

/** Records a call in its branch, and in those around it. */
export function noteName(branch: Branch | undefined, name: string): void {
  for (let at = branch; at; at = at.outer) {
    const end = name.startsWith(at.prefix) ? name.indexOf('/', at.prefix.length) : -1;
    at.names.add(end < 0 ? name : name.slice(0, end));
  }
}
