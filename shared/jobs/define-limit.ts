/**
 * Limits that jobs and steps share. A new job needs their definitions, so these are here. `shared/limits/` checks them at start-up,
 * and has the worker's side. The rules are in `migrations/routines/limits/`.
 */
import { PermanentError } from './errors.ts';
import type { Duration } from '../lib/time.ts';

/** What a limit allows for each of its keys. It needs a rate, a concurrency or both. */
export interface LimitValues {
  /** A token bucket: within any time, work costs at most `units` for each `per`, plus the `burst`. */
  readonly rate?: {
    /** What the other service counts, such as calls or tokens. More than 0. */
    readonly units: number;
    /** 10 ms to 31 days. */
    readonly per: Duration;
    /**
     * How many units may be spent at once after a quiet time, and so the highest cost. Default: work is spread evenly. The burst is
     * then a fifth of a second's worth, or one cost of up to `units`.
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

/** What one run takes from a rate. */
export interface LimitCost<Result> {
  /** Units of the rate, or an estimate of them. 0 or more, rounded down to millionths. Default: 1. */
  readonly cost?: number | undefined;
  /**
   * Returns the real cost from the result. With undefined, the estimate stays. The difference is refunded, or charged up to a debt
   * that the rate repays in an hour, or in the queue's longest backoff.
   */
  readonly actual?: ((result: Result) => number | undefined) | undefined;
}

/** One key of a limit, with a cost. */
// oxlint-disable-next-line typescript/no-explicit-any -- without `actual`, it fits any result
export interface LimitUse<Result = any> extends LimitCost<Result> {
  readonly name: string;
  readonly key: string;
}

/** One limit, or up to 10 that are taken together. A `RetryAfter` pauses the key of the first. */
// oxlint-disable-next-line typescript/no-explicit-any -- with `unknown`, a job could not take a use whose `actual` has a typed result
export type LimitUses<Result = any> = LimitUse<Result> | readonly LimitUse<Result>[];

/** A limit. Used without `for`, it stands for its empty key, with a cost of 1. */
export interface Limit extends LimitUse {
  /**
   * Returns one key of this limit, such as a tenant or a model. Each key has its own bucket and permits.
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
 * Defines a rate or a concurrency that jobs and steps share, across types, queues and processes. List it in
 * `leasehold({ limits })`, which throws `config_invalid` for a wrong value. Work that finds no room waits without a worker, and
 * spends no attempt. Work that could never get room fails with `invalid_limit`.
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
        'Give a limit from defineLimit, not a name, a function or a promise.',
        { code: 'invalid_limit' },
      );
    const { name, key, cost = 1 } = use;
    if (Object.keys(use).some((field) => !/^(name|key|cost|actual|for|~options)$/.test(field)))
      throw invalidLimit(name, 'takes only { cost, actual } after its key');
    const key_id = `${name}:${key}`;
    if (typeof key !== 'string')
      throw invalidLimit(name, `needs .for(key) with a text, not ${typeof key}`);
    if (!/^[^\p{Cc}\p{Cs}]{0,200}$/u.test(key))
      throw invalidLimit(name, 'needs .for(key), with a text of up to 200 characters');
    if (!isCost(cost)) throw invalidLimit(name, 'needs a cost of type number, from 0 to 1e12');
    if (ids.has(key_id) || ids.add(key_id).size > 10)
      throw invalidLimit(name, 'is one too many: list up to 10, each key once');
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
