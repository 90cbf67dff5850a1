/**
 * The gate stands between a handler and its steps. It makes sure that every attempt takes the same way through the handler.
 *
 * A handler may only see what is on record: the result of a step, or its final error. Everything else ends the attempt: an error
 * that will be retried, a wait, a pause, a lost lease. If the handler could catch those, it would take a branch that a later
 * attempt would not take. So the gate does not throw them. Instead:
 *
 * 1. It notes the `ending`, and lets no new step begin.
 * 2. It lets running steps finish, so that their results are stored.
 * 3. It ends the attempt. The promise that the handler awaits stays pending for ever, and the garbage collector frees it.
 *
 * The gate also rejects code whose order could differ between attempts: steps that are raced or not awaited. It notices a
 * nested step only before the outer step's first `await`.
 */
import { isKind } from '../lib/errors.ts';
import type { Clock } from '../lib/ports.ts';
import { Interruption, thrownEnding } from '../worker/ending.ts';
import type { Ending } from '../worker/ending.ts';
import { isRecorded, misuse } from './errors.ts';

interface GateInput {
  readonly clock: Clock;
  readonly signal: AbortSignal;
  /** Gets the errors that end the attempt without reaching the handler. */
  readonly onError: (thrown: unknown) => void;
}

/** The gate of one attempt. */
export class StepGate {
  /** How the attempt ends, once that is decided. */
  ending: Ending | undefined;
  /** Whether the attempt ends before its handler does. */
  isInterrupted = false;
  /** The names of the loops that are running. */
  readonly loops = new Set<string>();
  readonly #input: GateInput;
  /** The steps and waits that have begun, and not ended. */
  readonly #running = new Set<{ readonly name: string; readonly isWait: boolean }>();
  /** In the order of the calls: what passes a step's error on, once no step is running. */
  readonly #whenIdle = new Map<object, () => void>();
  readonly #raceResolvers = new WeakSet<object>();
  /** Whether the function of a step is on the call stack. */
  #isInStep = false;
  #endAttempt: ((ending: Ending) => void) | undefined;

  constructor(input: GateInput) {
    this.#input = input;
  }

  /** Runs a handler until it ends, or until one of its steps ends the attempt. `handler` must not reject. */
  run(handler: () => Promise<Ending>): Promise<Ending> {
    return new Promise((resolve) => {
      this.#endAttempt = resolve;
      void handler().then((ending) => {
        const open = [...this.#running][0]?.name ?? [...this.loops][0];
        if (open !== undefined && ending.kind === 'returned')
          this.#interrupt(misuse('not_awaited', open));
        this.ending ??= ending;
        this.#continueIfIdle();
      });
    });
  }

  /** Runs one step or wait. Returns its result, throws its recorded error, or never ends. */
  async pass<Value>(name: string, work: () => Promise<Value>, isWait = false): Promise<Value> {
    // A wait runs alone, so it is enough to check the first entry.
    const [other] = this.#running;
    const isBesideWait = other !== undefined && (isWait || other.isWait);
    if (this.#isInStep || isBesideWait) {
      const ending = this.#interrupt(misuse('not_awaited', name));
      // The running step may be waiting for this call, and would never finish.
      if (other?.isWait !== true) this.#endAttempt?.(ending);
      return await never();
    }
    const entry = { name, isWait };
    // `then` delays all errors by one tick. Without it, the step that ends last would not be waiting yet, and would throw last.
    const idle = new Promise<void>((resolve) => void this.#whenIdle.set(entry, resolve)).then();
    this.#running.add(entry);
    let recorded: Error | undefined;
    try {
      this.throwIfEnded();
      const value = await work();
      this.#whenIdle.delete(entry);
      if (this.ending === undefined) return value;
    } catch (thrown) {
      if (isRecorded(thrown)) recorded = thrown;
      else this.#interrupt(thrown);
    } finally {
      this.#running.delete(entry);
      this.#continueIfIdle();
    }
    // Errors of parallel steps arrive in the order of the calls, as they will when a later attempt reads them.
    await idle;
    if (recorded !== undefined && this.ending === undefined) throw recorded;
    return await never();
  }

  /**
   * Ends the attempt if this promise, or one derived from it, races another step: a later attempt could have another winner.
   * `Promise.race` and `Promise.any` pass one built-in `resolve` to the `then` of all their promises. `Promise.all` does not.
   */
  rejectRaces<Value>(name: string, promise: Promise<Value>): Promise<Value> {
    const then = promise.then.bind(promise);
    // oxlint-disable-next-line unicorn/no-thenable -- it is a promise already
    promise.then = (onValue, onError) => {
      // A built-in `resolve` is a native function without a name.
      if (onValue?.name === '' && String(onValue).includes('[native code]')) {
        if (this.#raceResolvers.has(onValue)) void this.stop(misuse('not_awaited', name));
        this.#raceResolvers.add(onValue);
      }
      return this.rejectRaces(name, then(onValue, onError));
    };
    return promise;
  }

  /** Calls the function of a step. Until its first `await`, we can tell a nested step from a parallel one. */
  inStep<Value>(run: () => Value): Value {
    this.#isInStep = true;
    try {
      return run();
    } finally {
      this.#isInStep = false;
    }
  }

  throwIfEnded(): void {
    if (this.ending !== undefined) throw new Interruption(this.ending);
    this.#input.signal.throwIfAborted();
  }

  /** Ends the attempt with this error. */
  stop(thrown: unknown): Promise<never> {
    this.#interrupt(thrown);
    this.#continueIfIdle();
    return never();
  }

  /** Decides the ending. The attempt ends when no step is running any more. */
  #interrupt(thrown: unknown): Ending {
    const { clock, signal, onError } = this.#input;
    const isPlanned = isKind(thrown, Interruption);
    const ending = isPlanned ? thrown.ending : thrownEnding(thrown, clock.now());
    this.isInterrupted = true;
    // The first reason counts. But a pause must not hide an error, and a suspension is already stored.
    if (this.ending === undefined || this.ending.kind === 'paused' || ending.kind === 'suspended') {
      this.ending = ending;
      if (!isPlanned && !signal.aborted) onError(thrown);
    }
    return this.ending;
  }

  /** Once no step is running, this passes on the errors that have waited, and ends the attempt if that is decided. */
  #continueIfIdle(): void {
    if (this.#running.size > 0) return;
    for (const resume of this.#whenIdle.values()) resume();
    this.#whenIdle.clear();
    if (this.ending !== undefined) this.#endAttempt?.(this.ending);
  }
}

/** A new promise each time. A shared one would keep every stopped handler in memory. */
function never(): Promise<never> {
  return new Promise(() => undefined);
}
