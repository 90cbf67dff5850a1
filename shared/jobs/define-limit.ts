/**
 * Defines the limits that jobs and steps share. This file is in `shared/jobs/` because adding a job needs these definitions.
 * `shared/limits/` has the startup validation and the worker code, and `migrations/routines/limits/` enforces the limits.
 */
import { PermanentError } from './errors.ts';
import type { Duration } from '../lib/time.ts';

/** A limit's settings, which apply to each key separately. Specify `rate`, `concurrency` or both. */
export interface LimitValues {
  /**
   * A token bucket that refills at a rate of `units` every `per`. In any period, work can use at most `burst` units plus the
   * units that were refilled during that period.
   */
  readonly rate?: {
    /**
     * How many units are allowed per period. Must be greater than 0. A unit is whatever the service you call counts, such as
     * requests or tokens.
     */
    readonly units: number;
    /** The length of the period, from 10 ms to 31 days. */
    readonly per: Duration;
    /**
     * The size of the token bucket: how many units can be spent at once after an idle period.
     * - If you set it, no single run may cost more than `burst`.
     * - By default, the bucket holds 200 ms worth of units, which spreads the work evenly. A single run may still cost up to
     *   `units`.
     */
    readonly burst?: number;
  };
  /** How many jobs or steps may run at the same time, 1 to 10,000. Each counts as one, regardless of its cost. */
  readonly concurrency?: number;
}

export interface LimitOptions extends LimitValues {
  /**
   * The limit's name, 1 to 100 letters, digits, dots, dashes or underscores. All apps in a database that use this name share the
   * limit.
   */
  readonly name: string;
}

/** How much of a rate limit one run uses. */
export interface LimitCost<Result> {
  /** How many units the run uses, or an estimate. 0 or more, rounded down to millionths. Default: 1. */
  readonly cost?: number | undefined;
  /**
   * Computes the actual cost from the result. The difference from `cost` is then refunded or charged. Return undefined to keep
   * the estimate. An extra charge can put the key over its limit, which delays later work. That delay is at most an hour or the
   * queue's maximum backoff, whichever is longer.
   */
  readonly actual?: ((result: Result) => number | undefined) | undefined;
}

/** A limit applied to a specific key, with the cost of one run. Returned by `limit.for`. */
// oxlint-disable-next-line typescript/no-explicit-any -- without `actual`, it fits any result
export interface LimitUse<Result = any> extends LimitCost<Result> {
  readonly name: string;
  readonly key: string;
}

/**
 * One limit, or a list of up to 10 that are acquired together. If the job or step throws `RetryAfter`, only the first limit is
 * paused. For example, `[api.for('acme'), db]` pauses `api` for the key 'acme'.
 */
// oxlint-disable-next-line typescript/no-explicit-any -- with `unknown`, a job could not take a use whose `actual` has a typed result
export type LimitUses<Result = any> = LimitUse<Result> | readonly LimitUse<Result>[];

/** A limit from `defineLimit`. If you use it without `for`, all runs share the empty key, and each costs 1. */
export interface Limit extends LimitUse {
  /**
   * Applies this limit to one key, such as a tenant or a model. Each key has its own bucket and permits.
   *
   * @param args the key (up to 200 characters), and optionally the cost
   * @example llm.for(model, { cost: 2000, actual: (answer) => answer.usage.totalTokens })
   */
  // oxlint-disable-next-line typescript/no-explicit-any -- where TypeScript cannot infer the result
  for<Result = any>(...args: [] | [key: string, cost?: LimitCost<Result>]): LimitUse<Result>;
  /** @hidden */
  readonly '~options': LimitOptions;
}

/**
 * Defines a rate limit or concurrency limit that jobs and steps share across types, queues and processes. Pass it to
 * `leasehold({ limits })`, which throws `config_invalid` if its options are invalid. When the limit is used up, work waits
 * without occupying a worker or spending an attempt. Work that could never start, for example because it costs more than `burst`,
 * fails with `invalid_limit`.
 *
 * For concurrency per customer, use `limit.for(customer)` if the cap spans queues or differs by plan. If all customers get the same
 * cap in one queue, `fairShare` is simpler. To run each customer's jobs one at a time and in order, use `orderingKey`.
 *
 * @example
 * export const shopApi = defineLimit({ name: 'shop-api', rate: { units: 2, per: '1 s' } });
 * await ctx.step('read orders', () => readOrders(shop), { limit: shopApi.for(shop) });
 */
export function defineLimit(options: LimitOptions): Limit {
  const { name } = options;
  return {
    name,
    key: '',
    // Check the argument count, so that `for()` uses the shared empty key but `for(undefined)` fails validation. An undefined key
    // is probably a bug, such as a missing tenant id.
    for: (...args) => ({
      // A caller may write `for(key, 5)` instead of `for(key, { cost: 5 })`. Spreading the number would silently drop it, so save
      // it as `bare`, which `toStoredUses` rejects.
      ...(typeof args[1] === 'number' ? { bare: args[1] } : args[1]),
      name,
      key: args.length > 0 ? (args[0] as string) : '',
      '~options': options,
    }),
    '~options': options,
  };
}

/** A `LimitUse` in the form that the database expects. */
export interface StoredUse {
  readonly key_id: string;
  readonly cost: number;
}

/** @throws {PermanentError} `invalid_limit` if a limit, key or cost is invalid */
export function toStoredUses(uses: LimitUses | undefined): StoredUse[] {
  const ids = new Set<string>();
  return [uses ?? []].flat().map((use) => {
    if (typeof use !== 'object' || !use?.name)
      throw new PermanentError(
        'Pass a limit from defineLimit, not a name, a function or a promise.',
        { code: 'invalid_limit' },
      );
    const { name, key, cost = 1 } = use;
    if (Object.keys(use).some((field) => !/^(name|key|cost|actual|for|~options)$/.test(field)))
      throw invalidLimit(name, 'takes only { cost, actual } after its key');
    const key_id = `${name}:${key}`;
    if (typeof key !== 'string')
      throw invalidLimit(name, `needs .for(key) with a string, not ${typeof key}`);
    if (!/^[^\p{Cc}\p{Cs}]{0,200}$/u.test(key))
      throw invalidLimit(name, 'needs .for(key), with a string of up to 200 characters');
    if (!isCost(cost)) throw invalidLimit(name, 'needs a cost of type number, from 0 to 1e12');
    if (ids.has(key_id) || ids.add(key_id).size > 10)
      throw invalidLimit(
        name,
        'is a duplicate or exceeds the maximum: list at most 10 limits, and each key only once',
      );
    return { key_id, cost: roundCost(cost) };
  });
}

export function isCost(value: unknown): value is number {
  return typeof value === 'number' && value >= 0 && value <= 1e12;
}

/**
 * Caps and rounds a cost, to avoid overflow and underflow errors in Postgres. We round down, because rounding up could make a
 * cost larger than the limit's `burst`.
 */
export function roundCost(cost: number): number {
  return Math.floor(Math.min(cost, 1e12) * 1e6) / 1e6;
}

export function invalidLimit(name: string, rule: string): PermanentError {
  return new PermanentError(`The limit "${name}" ${rule}.`, { code: 'invalid_limit' });
}
