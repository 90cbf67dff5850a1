/**
 * Keeps a missing `await` from losing work. When a handler, a step's function or a loop's iteration
 * returns, we await the steps and enqueues whose promises it has never looked at, as if its last
 * line had.
 *
 * `await`, `catch` and `Promise.race` all call `then`. So a call whose error the code handles, or
 * that lost a race, is never taken for a forgotten one. Waits aren't tracked, because a handler may
 * start a wait and then not need it. Nor are loops, which may be meant to end with their handler.
 */
import { markHandled } from '../lib/async.ts';
import { createAsyncStorage } from '../lib/web-ports.ts';
import { isInCallback } from './tx.ts';

/** We can't tell a forgotten helper from the loser of a race, so the advice covers both. */
export const CUT_OFF_ADVICE =
  'The handler ended first, so the rest of this code never runs. Await every async function, also in forEach. For a race, use ctx.race.';

/** The loop iteration or race branch that started the running code. */
const currentBlock = /* @__PURE__ */ createAsyncStorage<UnawaitedCalls>();

/** The calls that one function has started, and that nobody may be waiting for. */
export class UnawaitedCalls {
  /** For a loop iteration or a race branch, the code around it. */
  readonly #outer: UnawaitedCalls | undefined;
  /** The calls that haven't succeeded yet. Created on first use, because most jobs make none. */
  #calls: Set<WatchedCall<unknown>> | undefined;
  /** The branches that have won their races. The calls of the other branches never settle. */
  #winners: UnawaitedCalls[] | undefined;
  #isClosed = false;

  constructor(outer?: UnawaitedCalls) {
    this.#outer = outer;
  }

  /** Returns the promise to give to the app's code in place of `call`. */
  track<Value>(call: Promise<Value>): Promise<Value> {
    const owner = this.#findBlock();
    if (owner.#isClosed) return call;
    const watched = WatchedCall.of(call);
    const calls = (owner.#calls ??= new Set()).add(watched);
    void markHandled(watched.call.then(() => calls.delete(watched)));
    return watched;
  }

  /**
   * Like `track`, for `enqueue` and `publish`. A transaction of ours already waits for the calls
   * that join it, and fails with their error, which the handler may catch.
   */
  trackAdd<Value>(call: Promise<Value>, tx: unknown): Promise<Value> {
    return tx && isInCallback() ? markHandled(call) : this.track(call);
  }

  /** Calls the function, and then awaits what it has forgotten. */
  async run<Value>(run: () => Value): Promise<Awaited<Value>> {
    try {
      const value = await run();
      const forgotten = this.#awaitOwn();
      if (forgotten) await forgotten;
      return value;
    } finally {
      this.close();
    }
  }

  /** Like `run`, for an iteration of a loop, whose steps end with it. */
  runIteration<Value>(run: () => Value): Promise<Awaited<Value>> {
    const block = new UnawaitedCalls(this.#findBlock());
    return block.run(() => block.#enter(run));
  }

  /**
   * Runs `ctx.race`, and takes over what its winner has forgotten. If the branch itself waited for
   * those calls, another branch could win in the meantime.
   */
  runRace<Result extends { readonly winner: string }>(
    branches: object,
    race: (branches: object) => Promise<Result>,
  ): Promise<Result> {
    const outer = this.#findBlock();
    const blocks = new Map<string, UnawaitedCalls>();
    const entries = Object.entries<unknown>(Object(branches) as never).map(([key, run]) => {
      const block = new UnawaitedCalls(outer);
      blocks.set(key, block);
      return [key, typeof run === 'function' ? () => block.#enter(run as () => unknown) : run];
    });
    const result = race(
      Array.isArray(branches) ? branches : (Object.fromEntries(entries) as object),
    );
    void markHandled(
      result.then(({ winner }) =>
        (outer.#winners ??= []).push(blocks.get(winner) as UnawaitedCalls),
      ),
    );
    return result;
  }

  /**
   * Awaits what the calling code and the code around it have forgotten so far, and rejects with the
   * first error. Returns undefined if there is nothing to wait for.
   */
  awaitAll(): Promise<unknown> | undefined {
    const waits: Promise<unknown>[] = [];
    for (let at: UnawaitedCalls | undefined = this.#findBlock(); at; at = at.#outer) {
      const forgotten = at.#awaitOwn();
      if (forgotten) waits.push(forgotten);
    }
    return waits.length > 0 ? Promise.all(waits) : undefined;
  }

  /** Leaves later calls alone. Nobody would see their errors if we marked them as handled. */
  close(): void {
    this.#isClosed = true;
    for (const winner of this.#winners ?? []) winner.close();
  }

  #awaitOwn(): Promise<unknown> | undefined {
    if (!this.#calls?.size && !this.#winners) return undefined;
    const waits = this.#listForgotten().map((watched) =>
      watched.call.catch((error: unknown) => {
        // Code that is still running may have awaited the call in the meantime.
        if (!watched.isAwaited) throw error;
      }),
    );
    return waits.length > 0 ? Promise.all(waits) : undefined;
  }

  #listForgotten(): WatchedCall<unknown>[] {
    const own = [...(this.#calls ?? [])].filter(({ isAwaited }) => !isAwaited);
    return this.#winners ? own.concat(this.#winners.flatMap((one) => one.#listForgotten())) : own;
  }

  #enter<Value>(run: () => Value): Value {
    return currentBlock ? currentBlock.run(this, run) : run();
  }

  /** Returns the iteration or branch that is calling, if it belongs to this function. */
  #findBlock(): UnawaitedCalls {
    const block = currentBlock?.getStore();
    for (let at = block; at; at = at.#outer) if (at === this) return block as UnawaitedCalls;
    return this;
  }
}

/** A promise that knows whether anyone has looked at it. `await` calls the `then` of a subclass. */
export class WatchedCall<Value> extends Promise<Value> {
  /** The same outcome, for us to wait for without counting as the app's code. */
  call!: Promise<Value>;
  isAwaited = false;

  static of<Value>(given: Promise<Value>): WatchedCall<Value> {
    const call = Promise.resolve(given);
    const watched = new WatchedCall<Value>((resolve, reject) => void call.then(resolve, reject));
    void markHandled(watched);
    return Object.assign(watched, { call, isAwaited: false });
  }

  static override get [Symbol.species](): PromiseConstructor {
    return Promise;
  }

  // oxlint-disable-next-line unicorn/no-thenable -- this class is a promise
  override then<Next = Value, Caught = never>(
    onValue?: ((value: Value) => Next | PromiseLike<Next>) | null,
    onError?: ((error: unknown) => Caught | PromiseLike<Caught>) | null,
  ): Promise<Next | Caught> {
    this.isAwaited = true;
    return super.then(onValue, onError);
  }
}
