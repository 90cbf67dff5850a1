/** The option `tx`, and the callbacks of our own transactions. It is apart from `shared/transaction/`, which loads on first use. */
import type { Transaction, TxOption } from '../database/adapters.ts';
import { LeaseholdError } from '../lib/errors.ts';
import { createAsyncScope } from '../lib/web-ports.ts';
import type { Changed } from './changed.ts';

/** A transaction that `runTransaction` has opened. We see its commit, so nobody has to poll for it. */
export interface OwnTransaction extends Transaction {
  /** Its last statement fails if the running job was cancelled. */
  readonly isFenced: boolean | undefined;
  /** The commit waits for this call, and its error rolls everything back, because the callback may not await it. */
  track<Value>(call: Promise<Value>): Promise<Value>;
  /** Starts the work after the commit, in one call for all changes of an app. `app` is any object that stands for it. */
  afterCommit(start: (changed: Changed) => Promise<void>, changed: Changed, app: object): void;
}

/** By the `tx` of their callbacks. One that has ended stays, so that it rejects late calls. */
export const OWN_TRANSACTIONS = /* @__PURE__ */ new WeakMap<object, OwnTransaction>();

/** A transaction of each library that is no function has one of these. */
const METHODS = ['query', 'execute', 'executeQuery', '$queryRaw', 'commit'];

/**
 * Returns the options of a write without `tx`.
 *
 * @param payload the argument before the options, where `{ tx }` lands if the caller has left out the payload
 * @param canJoin false for a write that always commits by itself, and so takes only `tx: null`
 * @throws {LeaseholdError} `invalid_request` for each mistake after which the write would survive a rollback
 */
export function withoutTx(options: TxOption = {}, payload?: unknown, canJoin = true): object {
  const { tx, ...rest } = options;
  const misplaced = (payload as { tx?: Record<string, unknown> } | undefined)?.tx;
  const fail = (message: string) => new LeaseholdError('invalid_request', message);
  if (
    [misplaced, ...METHODS.map((name) => misplaced?.[name])].some((is) => typeof is === 'function')
  )
    throw fail('"tx" is in the payload. Without a payload, pass undefined before { tx }.');
  if (!canJoin && tx !== null && ('tx' in options || isInCallback()))
    throw fail(
      'This call cannot join a transaction. Make it after the commit, or pass { tx: null }.',
    );
  if (tx || tx === null) return rest;
  if ('tx' in options) throw fail(`"tx" is ${tx}. Pass the transaction, or null for none.`);
  if (isInCallback())
    throw fail('Inside a transaction, pass { tx }, or { tx: null } to write outside of it.');
  return rest;
}

const callbacks = /* @__PURE__ */ createAsyncScope<object>();

/** Whether the caller runs inside the callback of one of our transactions. Always false without `AsyncLocalStorage`. */
export function isInCallback(): boolean {
  return callbacks.get() !== undefined;
}

/** Runs the callback of a transaction, so that `isInCallback` is true inside it. */
export function runCallback<Value>(run: () => Promise<Value>): Promise<Value> {
  return callbacks.run({}, run);
}

/** For an attempt. If a callback has woken its worker, it has that async context, but is no part of the transaction. */
export function outsideCallback<Value>(run: () => Promise<Value>): Promise<Value> {
  return callbacks.exit(run);
}
