/**
 * Limits that jobs and steps share. A new job needs their definitions, so these are here. `shared/limits/` checks them at start-up,
 * and has the worker's side. The rules are in `migrations/routines/limits/`.
 */
import { PermanentError } from './errors.ts';
import type { Duration } from '../lib/time.ts';

/** What a limit allows for each of its keys. It needs a rate, a concurrency or both. */
export interface LimitValues {
  /** A token bucket that refills by `units` every `per`. In any period, work can spend at most the refill plus `burst`. */
  readonly rate?: {
    /** How many units are allowed per period, above 0. A unit is whatever the other service counts, such as calls or tokens. */
    readonly units: number;
    /** 10 ms to 31 days. */
    readonly per: Duration;
    /**
     * How many units may be spent at once after an idle period. No single run can cost more. Default: work is spread evenly. The default
     * burst is a fifth of a second's worth of units, or a single run that costs up to `units`.
     */
    readonly burst?: number;
  };
  /** How many jobs or steps may run at the same time, 1 to 10,000. Each takes one permit, whatever its cost. */
  readonly concurrency?: number;
}

export interface LimitOptions extends LimitValues {
  /** Names the limit in the database, for all apps that use it: 1 to 100 letters, digits, dots, dashes or underscores. */
  readonly name: string;
}

/** How much of a rate limit one run uses. */
export interface LimitCost<Result> {
  /** How many units the run uses, or an estimate. 0 or more, rounded down to millionths. Default: 1. */
  readonly cost?: number | undefined;
  /**
   * Computes the real cost from the result. Return undefined to keep the estimate. The difference is refunded or charged. An extra
   * charge can put the key in debt, but only by as much as the rate refills in an hour, or in the queue's longest backoff.
   */
  readonly actual?: ((result: Result) => number | undefined) | undefined;
}

/** One key of a limit, with a cost. */
// oxlint-disable-next-line typescript/no-explicit-any -- without `actual`, it fits any result
export interface LimitUse<Result = any> extends LimitCost<Result> {
  readonly name: string;
  readonly key: string;
}

/** One limit, or up to 10 that are acquired together. Throwing `RetryAfter` pauses the first limit for its key. */
// oxlint-disable-next-line typescript/no-explicit-any -- with `unknown`, a job could not take a use whose `actual` has a typed result
export type LimitUses<Result = any> = LimitUse<Result> | readonly LimitUse<Result>[];

/** A limit from `defineLimit`. If you use it without `for`, all runs share the empty key, and each costs 1. */
export interface Limit extends LimitUse {
  /**
   * Applies this limit to one key, such as a tenant or a model. Each key has its own bucket and permits.
   *
   * @param args the key, of up to 200 characters, and the cost
   * @example llm.for(model, { cost: 2000, actual: (answer) => answer.usage.totalTokens })
   */
  // oxlint-disable-next-line typescript/no-explicit-any -- where TypeScript cannot infer the result
  for<Result = any>(...args: [] | [key: string, cost?: LimitCost<Result>]): LimitUse<Result>;
  /** @hidden */
  readonly '~options': LimitOptions;
}

/**
 * Defines a rate limit or concurrency limit that jobs and steps share across types, queues and processes. List it in
 * `leasehold({ limits })`, which throws `config_invalid` for an invalid value. When the limit is used up, work waits without occupying
 * a worker or spending an attempt. Work that can never fit the limit fails with `invalid_limit`.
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
    // A missing tenant must not pass for the empty key.
    for: (...args) => ({
      // Spreading would lose a bare number, which `toStoredUses` must reject.
      ...(typeof args[1] === 'number' ? { bare: args[1] } : args[1]),
      name,
      key: args.length > 0 ? (args[0] as string) : '',
      '~options': options,
    }),
    '~options': options,
  };
}

/** A use as the database takes it. */
export interface StoredUse {
  readonly key_id: string;
  readonly cost: number;
}

/** @throws {PermanentError} `invalid_limit` */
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

/** Postgres raises an error when a number underflows or overflows. Rounding down keeps a cost within its burst. */
export function roundCost(cost: number): number {
  return Math.floor(Math.min(cost, 1e12) * 1e6) / 1e6;
}

export function invalidLimit(name: string, rule: string): PermanentError {
  return new PermanentError(`The limit "${name}" ${rule}.`, { code: 'invalid_limit' });
}
