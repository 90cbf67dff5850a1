/**
 * The scheduler stands between a handler and its steps. It makes every attempt take the same way through the handler, whatever
 * that does with its promises. In each turn of the event loop, it does the first of these that it can:
 *
 * 1. It hands one outcome to the handler, in the order in which the database has numbered them. So a race always has the same
 *    winner. If the handler has not asked for an earlier outcome yet, it gets a second to do so: the code may have changed.
 * 2. It opens new waits, and begins new steps. While a step runs, it polls the waits.
 * 3. When nothing is left to do, it ends the attempt: the job retries, pauses, or is suspended for its waits.
 *
 * A handler may only see what is on record. If it could catch an error that will be retried, it would take a branch that a later
 * attempt would not take. So such an error blocks its call, whose promise stays pending for ever. Other branches go on.
 *
 * Nobody can see whether a handler is still busy outside of steps, as with a query after a race. So before point 3, the scheduler
 * is patient if a call that is left may be a loser. If the handler goes on after a suspension all the same, the job resumes.
 */
import { JobStopped } from '../jobs/errors.ts';
import { pause } from '../lib/async.ts';
import { isKind } from '../lib/errors.ts';
import { CANCELLED, Interruption, thrownEnding } from '../worker/ending.ts';
import type { Ending } from '../worker/ending.ts';
import type { Wait } from '../worker/store.ts';
import { isRecorded } from './errors.ts';
import type { JournalInput, Outcome, StepJournal } from './journal.ts';
import type { Replay } from './replay.ts';

/** How long a handler may be busy outside of steps, until the scheduler goes on without it. */
const PATIENCE_MS = 1000;
/** The pause between two polls doubles from the first value to the second, or to the third where calls are limited. */
const POLL_MS = { first: 500, most: 2000, mostIfLimited: 10_000 };

export interface SchedulerInput extends JournalInput {
  /** The signal of the handler. */
  readonly signal: AbortSignal;
  /** Gets the error that ends the attempt without reaching the handler. */
  readonly onError: (thrown: unknown) => void;
  readonly onEnd: (ending: Ending) => void;
}

/** How a call gets its outcome. With neither a wait nor work, the outcome is on record already. */
export interface Task {
  wait?: Wait | undefined;
  /** Begins when `wait` is over. It stores the outcome, or returns another wait, after which it begins again. */
  readonly work?: (running: Running) => Promise<Wait | void>;
  /** The work only stores what has happened, so it begins even if the job must pause. */
  readonly isUrgent?: true;
  /** Converts the outcome to the value for the handler, or throws. */
  readonly read: (outcome: Outcome) => unknown;
  /** Only for a provisional step: replaces its stored result by this error. */
  readonly rejectResult?: ((error: object) => Promise<void>) | undefined;
}

/** Work that has begun. */
export interface Running {
  /** Nobody waits for it any more, so it must store nothing. */
  isDropped: boolean;
  /** The work sets this, to learn that it should stop. */
  onAbort?: (reason?: unknown) => void;
}

/** A promise that the handler has, and that is not settled. */
interface Call extends Running {
  readonly name: string;
  readonly task: Task;
  readonly resolve: (value: unknown) => void;
  readonly reject: (error: unknown) => void;
  /** How many outcomes the handler had got before this call. */
  readonly after: number;
  readonly promise: Promise<unknown>;
  begin?: () => void;
}

/** The scheduler of one attempt. */
export class Scheduler {
  /** Whether code of the handler may outlive the attempt, so that its signal must fire. */
  isInterrupted = false;
  readonly #input: SchedulerInput;
  readonly #journal: StepJournal;
  readonly #replay: Replay;
  /** All calls by name. Until it has an outcome, each is also in one of the next four. */
  readonly #calls = new Map<string, Call>();
  readonly #waiting = new Set<Call>();
  readonly #ready = new Set<Call>();
  readonly #running = new Set<Call>();
  readonly #blocked = new Map<Call, unknown>();
  /** The prefixes under which the handler may call steps, and whether the function of a round runs there. */
  readonly #scopes = new Map([['', false]]);
  #holds = 0;
  #delivered = 0;
  #lastWasError = false;
  /** The number of the last outcome after which the handler called nothing at once. Calls from before it may be losers. */
  #quietAfter = 0;
  #hasCalled = false;
  /** The provisional steps whose results the handler has got since its last call. So no call depends on them. */
  #provisional: Call[] = [];
  readonly #rejections: (() => Promise<void>)[] = [];
  /** Whether to wait for a handler that has not reached a record. After one vain wait, we know that the code has changed. */
  #mindsGaps = true;
  #cancelGap: (() => void) | undefined;
  #isPollDue = false;
  /** Whether the last poll has found a wait that is over. It may have left others for the next one. */
  #mayHaveMore = false;
  #pollMs = POLL_MS.first;
  #cancelPoll: (() => void) | undefined;
  #ending: Ending | undefined;
  /** Counts what has happened, and wakes the loop. */
  #changes = 0;
  #wake: (() => void) | undefined;

  constructor(input: SchedulerInput, journal: StepJournal, replay: Replay) {
    this.#input = input;
    this.#journal = journal;
    this.#replay = replay;
    input.signal.addEventListener('abort', () => this.#abortRunning(input.signal.reason));
    void this.#run();
  }

  /** Whether a step, a wait or another round is open beside the code of this scope. */
  hasWorkBeside(scope: string): boolean {
    if (this.#calls.size > 0) return true;
    return [...this.#scopes].some(([prefix, runs]) => runs && !scope.startsWith(prefix));
  }

  /**
   * Returns the promise of a step or a wait. It resolves with the result, rejects with a recorded error, or never ends.
   *
   * @param scope the prefix of its round, or '' for the handler
   * @param plan what it throws counts as an error of the work
   */
  call<Value>(scope: string, name: string, plan: () => Task): Promise<Value> {
    let settle!: Pick<Call, 'resolve' | 'reject'>;
    const promise = new Promise((resolve, reject) => (settle = { resolve, reject }));
    if (this.#scopes.has(scope)) {
      const task = toTask(plan);
      const call = { name, task, ...settle, promise, after: this.#delivered, isDropped: false };
      this.#calls.set(name, call);
      this.#hasCalled = true;
      this.#provisional = [];
      if ('thrown' in task) this.#block(call, task.thrown);
      else this.#queue(call);
      if (task.work !== undefined) void this.#work(call);
      this.#notify();
    }
    // A name always means the same work, so the stored result has the type that the caller expects.
    return promise as Promise<Value>;
  }

  /** Keeps the attempt from ending for its waits while the handler awaits this. */
  hold<Value>(work: Promise<Value>): Promise<Value> {
    this.#holds += 1;
    return work.finally(() => {
      this.#holds -= 1;
      this.#notify();
    });
  }

  /** Runs the function of a round. When it returns, its losers are dropped. */
  async runRound(scope: string, prefix: string, round: () => unknown): Promise<unknown> {
    if (!this.#scopes.has(scope) || this.#ending) return await new Promise(() => undefined);
    this.#scopes.set(prefix, true);
    try {
      const next = await round();
      await this.#close(prefix);
      this.#journal.closeRound(prefix);
      this.#replay.forget(prefix);
      return next;
    } catch (thrown) {
      this.#rejectResults(prefix, this.#toEnding(thrown));
      throw thrown;
    } finally {
      if (this.#scopes.has(prefix)) this.#scopes.set(prefix, false);
      this.#notify();
    }
  }

  /** Call this when the handler has returned or thrown. */
  async endHandler(ending: Ending): Promise<void> {
    this.#rejectResults('', ending);
    if (ending.kind === 'returned') await this.#close('');
    // The job ends. But if a step's error has ended a `Promise.all`, the steps beside it are no losers: a retry needs their results.
    else if (isPermanent(ending) && !this.#lastWasError)
      for (const call of this.#running) this.#drop(call);
    // After a suspension, an error is usually the handler's response to its signal.
    if (this.#ending !== undefined && ending.kind !== 'returned') return;
    this.#ending ??= ending;
    this.#notify();
  }

  /** Whether anything else is open beside this call, or was. */
  isParallel(name: string): boolean {
    return this.#calls.size > 1 || this.#calls.get(name)?.after !== this.#delivered;
  }

  /** Stops waiting for a step that will never end. */
  abandon(name: string): void {
    const call = this.#calls.get(name);
    if (call !== undefined) this.#drop(call);
  }

  /** Call this when time is up. Returns how the attempt would end if no step were running, if that is known. */
  decide(): Ending | undefined {
    const errors = [...this.#blocked.values()];
    // A pause must not hide an error.
    if (errors.length > 0) this.#stop(errors.find((error) => !isPause(error)) ?? errors[0]);
    return this.#ending;
  }

  async #run(): Promise<void> {
    const { timer, onEnd } = this.#input;
    while (this.#ending === undefined || this.#running.size > 0) {
      await (timer.turn?.() ?? timer.sleep(0));
      if (!this.#hasCalled) this.#quietAfter = this.#delivered;
      try {
        if (this.#ending === undefined) await this.#takeTurn();
        else if (this.#running.size > 0) await this.#untilChange();
      } catch (thrown) {
        this.#stop(thrown);
      }
    }
    this.#cancelGap?.();
    this.#cancelPoll?.();
    // Only now, because the position of a rejected result may be given again. If this is lost, the next attempt rejects it again.
    for (const store of this.#rejections) await store().catch(() => undefined);
    onEnd(this.#ending);
  }

  /** The three points of the overview. */
  #takeTurn(): Promise<unknown> {
    const journal = this.#journal;
    // No branch may pass a loop that pauses before a round. The next attempt would take the round's output for a repeat.
    const isHalted = [...this.#blocked].some(([{ task }, why]) => !task.work && isPause(why));
    const outcome = journal.outcomes.find(({ name }) => this.#calls.has(name));
    if (outcome !== undefined && !isHalted) {
      if (outcome.position > journal.knownUpTo)
        return journal.writing > 0 ? this.#untilChange() : journal.catchUp();
      const [first = outcome] = journal.outcomes;
      const isGap = first !== outcome && first.position <= journal.loadedUpTo;
      return isGap && this.#mindsGaps ? this.#mindGap() : this.#deliver(outcome);
    }
    if (this.#calls.size === 0) return this.#untilChange();
    this.#input.signal.throwIfAborted();

    const isBusy = this.#isBusy();
    const isBehind = this.#mindsGaps && this.#replay.isBehind;
    const patienceMs = isBusy ? 0 : this.#getPatienceMs();
    const suspendsNow = !isBusy && !isBehind && patienceMs <= 0 && this.#blocked.size === 0;
    const isPollDue = !isHalted && (this.#isPollDue || (this.#mayHaveMore && !isBusy));
    // Waits come first, so that they are open before a step asks for their answer.
    if (isPollDue && this.#waiting.size > 0 && !suspendsNow) return this.#decideWaits(false);
    if (this.#ready.size > 0) {
      for (const call of this.#ready) this.#begin(call);
      if (this.#running.size === 0) return Promise.resolve();
    }
    if (isBusy) return this.#untilChange();
    return isBehind ? this.#mindGap() : this.#endWhenQuiet(patienceMs);
  }

  async #deliver(outcome: Outcome): Promise<void> {
    const journal = this.#journal;
    const call = this.#calls.get(outcome.name) as Call;
    this.#cancelGap?.();
    this.#cancelGap = undefined;
    // Of the outcomes before it, only those of earlier attempts may still be asked for. The others belong to dropped losers.
    journal.outcomes = journal.outcomes.filter(
      ({ position }) =>
        position > outcome.position ||
        (position < outcome.position && position <= journal.loadedUpTo),
    );
    this.#unqueue(call);
    try {
      const value = await call.task.read(outcome);
      if (this.#settles(call, outcome, false)) call.resolve(value);
    } catch (thrown) {
      if (!isRecorded(thrown)) this.#block(call, thrown);
      else if (this.#settles(call, outcome, true)) call.reject(thrown);
    }
  }

  #settles(call: Call, { name, position }: Outcome, isError: boolean): boolean {
    if (call.isDropped || this.#ending !== undefined) return false;
    this.#calls.delete(name);
    this.#delivered += 1;
    this.#hasCalled = false;
    this.#lastWasError = isError;
    const isNew = position > this.#journal.loadedUpTo;
    if (isNew) this.#replay.end();
    if (call.task.rejectResult && !isError && (isNew || this.#journal.hasOpenedAll))
      this.#provisional.push(call);
    return true;
  }

  /** The handler or a round has ended. If a retry follows, it must not get the same provisional results. */
  #rejectResults(scope: string, ending: Ending): void {
    if (ending.kind !== 'failed' || isPermanent(ending)) return;
    if (this.#ending !== undefined || this.#input.signal.aborted) return;
    for (const { name, task } of this.#provisional)
      if (name.startsWith(scope))
        this.#rejections.push(async () => await task.rejectResult?.(ending.error));
  }

  #mindGap(): Promise<void> {
    this.#cancelGap ??= this.#input.timer.after(PATIENCE_MS, () => {
      this.#mindsGaps = false;
      this.#notify();
    });
    return this.#untilChange();
  }

  /** Whether the handler has work that is no wait. A round without a call is doing its own. */
  #isBusy(): boolean {
    if (this.#ready.size + this.#running.size + this.#holds > 0) return true;
    const names = [...this.#calls.keys()];
    return [...this.#scopes].some(
      ([prefix, runs]) => runs && !names.some((name) => name.startsWith(prefix)),
    );
  }

  #getPatienceMs(): number {
    // After a pause, the job continues at once anyway.
    if ([...this.#blocked.values()].some(isPause)) return 0;
    let patienceMs = 0;
    for (const { name, after } of this.#calls.values()) {
      const before = this.#journal.loaded.get(name);
      const learned = before?.state === 'open' && before.position === null ? before.count : 0;
      // If the job runs during a backoff, it does so for another branch.
      const mayGoOn = after < this.#quietAfter || before?.backs_off === true;
      patienceMs = Math.max(patienceMs, learned, mayGoOn ? PATIENCE_MS : 0);
    }
    return Math.min(patienceMs, Math.max(this.#journal.msToPause, PATIENCE_MS));
  }

  async #decideWaits(suspend: boolean): Promise<void> {
    const { timer, stepBudget } = this.#input;
    this.#isPollDue = false;
    this.#cancelPoll?.();
    const waits = [...this.#waiting].map(({ task }) => task.wait as Wait);
    const { over, dueMs } = await this.#journal.wait(waits, suspend);
    this.#mayHaveMore = over.length > 0;
    if (over.length > 0) {
      stepBudget.left -= 1;
      this.#pollMs = POLL_MS.first;
    }
    for (const name of over) {
      const call = this.#calls.get(name);
      if (call === undefined) continue;
      this.#waiting.delete(call);
      call.task.wait = undefined;
      this.#queue(call);
    }
    this.#cancelPoll = timer.after(Math.min(dueMs, this.#pollMs), () => {
      this.#isPollDue = true;
      if (this.#holds === 0 && (this.#isBusy() || dueMs <= PATIENCE_MS)) this.#notify();
    });
    this.#pollMs = Math.min(
      2 * this.#pollMs,
      stepBudget.left === Infinity ? POLL_MS.most : POLL_MS.mostIfLimited,
    );
  }

  #begin(call: Call): void {
    const { task } = call;
    this.#ready.delete(call);
    if (this.#ending !== undefined) return;
    if (this.#journal.mustPause && !task.isUrgent)
      return this.#block(call, new Interruption({ kind: 'paused' }));
    this.#input.stepBudget.left -= 1;
    this.#running.add(call);
    this.#replay.writeHeld();
    call.begin?.();
  }

  /** Runs in the asynchronous context of the call, so the work sees the app's trace and its `AsyncLocalStorage`. */
  async #work(call: Call): Promise<void> {
    const { task } = call;
    do {
      await new Promise<void>((resolve) => (call.begin = resolve));
      try {
        task.wait = (await task.work?.(call)) ?? undefined;
        if (task.wait !== undefined && !call.isDropped) this.#queue(call);
      } catch (thrown) {
        this.#block(call, thrown);
      }
      if (this.#running.delete(call)) this.#notify();
      // An outcome may have waited for the write of a dropped call.
      else if (this.#journal.outcomes.length > 0 && this.#ending === undefined) this.#notify();
    } while (task.wait !== undefined);
  }

  /** Ends the attempt, unless the handler goes on within this time, or a wait is over. */
  async #endWhenQuiet(patienceMs: number): Promise<void> {
    const { clock, timer, store, lease } = this.#input;
    const [changes, quietSince] = [this.#changes, clock.now()];
    if (patienceMs > 0) {
      const woken = new AbortController();
      this.#wake = () => woken.abort();
      await pause(timer, patienceMs, woken.signal);
    }
    if (changes !== this.#changes || this.decide() !== undefined) return;
    try {
      await this.#decideWaits(true);
    } catch (thrown) {
      if (!isKind(thrown, Interruption) || thrown.ending.kind !== 'suspended') throw thrown;
      const hasGoneOn = changes !== this.#changes;
      this.#stop(thrown);
      const resume = () =>
        store.resume?.(lease, Math.round(PATIENCE_MS + 2 * (clock.now() - quietSince)));
      if (hasGoneOn) resume();
      else this.#wake = resume;
    }
  }

  #queue(call: Call): void {
    if (call.task.wait !== undefined) {
      this.#waiting.add(call);
      this.#isPollDue = true;
    } else if (call.task.work !== undefined) this.#ready.add(call);
  }

  #unqueue(call: Call): void {
    this.#waiting.delete(call);
    this.#ready.delete(call);
    this.#blocked.delete(call);
  }

  /** The call gets no outcome in this attempt. If no retry can mend that, or the lease is gone, no other branch goes on either. */
  #block(call: Call, thrown: unknown): void {
    // It was dropped, or its outcome has overtaken its own response.
    if (this.#calls.get(call.name) !== call) return;
    const ending = this.#toEnding(thrown);
    if (isPermanent(ending) || ending.kind === 'lease_lost') this.#stop(thrown);
    else this.#blocked.set(call, thrown);
  }

  /** Drops the calls of a round or of the handler. Only a step that nothing has overtaken still runs: it just lacks its `await`. */
  async #close(prefix: string): Promise<void> {
    for (const scope of this.#scopes.keys())
      if (scope.startsWith(prefix)) this.#scopes.delete(scope);
    const kept: Promise<unknown>[] = [];
    for (const call of this.#calls.values()) {
      if (!call.name.startsWith(prefix)) continue;
      const isForgotten = call.after === this.#delivered && this.#ending === undefined;
      if (isForgotten)
        this.#input.log.warn('step_not_awaited', {
          step: call.name,
          advice: 'Await it. What follows it does not run.',
        });
      if (isForgotten && this.#ready.has(call)) kept.push(call.promise);
      else this.#drop(call);
    }
    if (kept.length > 0) await Promise.allSettled(kept);
  }

  #drop(call: Call): void {
    call.isDropped = true;
    this.#calls.delete(call.name);
    this.#unqueue(call);
    if (!this.#running.delete(call)) return;
    this.isInterrupted = true;
    call.onAbort?.();
  }

  /** Decides the ending. The attempt ends when no step is running any more. */
  #stop(thrown: unknown): void {
    const { signal, onError } = this.#input;
    const ending = this.#toEnding(thrown);
    const isPlanned = isKind(thrown, Interruption);
    this.isInterrupted = true;
    // The first reason counts. But a suspension is already stored.
    if (this.#ending === undefined || ending.kind === 'suspended') {
      this.#ending = ending;
      if (!isPlanned && !signal.aborted) onError(thrown);
    }
    if (ending === CANCELLED) this.#abortRunning(new JobStopped('cancelled'));
    this.#notify();
  }

  #abortRunning(reason: unknown): void {
    for (const call of this.#running) call.onAbort?.(reason);
    if (this.#ending === undefined) this.#notify();
  }

  #toEnding(thrown: unknown): Ending {
    return isKind(thrown, Interruption)
      ? thrown.ending
      : thrownEnding(thrown, this.#input.clock.now());
  }

  #untilChange(): Promise<void> {
    return new Promise((resolve) => (this.#wake = resolve));
  }

  #notify(): void {
    const wake = this.#wake;
    this.#wake = undefined;
    this.#changes += 1;
    wake?.();
  }
}

function toTask(plan: () => Task): Task | (Task & { readonly thrown: unknown }) {
  try {
    return plan();
  } catch (thrown) {
    return { thrown, read: () => undefined };
  }
}

function isPermanent(ending: Ending): boolean {
  return ending.kind === 'failed' && ending.failureClass === 'permanent';
}

function isPause(thrown: unknown): boolean {
  return isKind(thrown, Interruption) && thrown.ending.kind === 'paused';
}
