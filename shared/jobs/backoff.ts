/**
 * Computes the delay before a retry. Jobs, queues and steps all take the same `backoff` option. `leasehold.backoff` implements
 * the same formula in SQL.
 */
import { milliseconds } from '../lib/time.ts';
import type { Duration } from '../lib/time.ts';

/**
 * The delay before a retry. Pass a duration for a fixed delay, or an object for exponential backoff with jitter. With an object,
 * the delay after the nth error is `min(initial * factor ** (n - 1), max) * (1 - jitter * random())`. Source: "Exponential
 * Backoff And Jitter", AWS Architecture Blog, 2015.
 *
 * @example backoff: '10 s'
 * @example backoff: { initial: '8 s', jitter: 0 } // 8 s, 16 s, 32 s, …
 */
export type Backoff =
  | Duration
  | {
      /** The delay before the first retry. */
      readonly initial: Duration;
      /** The maximum delay. Default: 1 hour, or `initial` if that is longer. */
      readonly max?: Duration;
      /** The multiplier applied to the delay after each error, from 1 to 100. Default: 2. */
      readonly factor?: number;
      /** The fraction of each delay that is randomized, from 0 to 1. Default: 1, so a delay can be close to zero. */
      readonly jitter?: number;
    };

/** A `Backoff` in the form stored in a queue's settings. */
export type BackoffSettings = Record<
  `backoff_${'initial_ms' | 'max_ms' | 'factor' | 'jitter'}`,
  number
>;

const HOUR_MS = 3_600_000;
export const MAX_BACKOFF_MS = 30 * 24 * HOUR_MS;

/** @param reject builds the error to throw, given the invalid option (such as `backoff.max`) and the rule it violates */
export function parseBackoff(
  backoff: Backoff,
  reject: (option: string, rule: string) => Error,
): BackoffSettings {
  const isFixed = typeof backoff !== 'object' || backoff === null;
  const {
    initial,
    max,
    factor = 2,
    jitter = 1,
    ...others
  } = isFixed ? { initial: backoff, max: backoff, jitter: 0 } : backoff;
  const toMs = (member: string, duration: Duration): number => {
    try {
      const ms = milliseconds(duration);
      if (ms <= MAX_BACKOFF_MS) return ms;
    } catch {
      // Ignore the parse error, because the error thrown below says which option is invalid.
    }
    throw reject(
      isFixed ? 'backoff' : `backoff.${member}`,
      'must be a duration from "0 s" to "30 days"',
    );
  };
  const [unknown] = Object.keys(others);
  if (unknown !== undefined)
    throw reject(`backoff.${unknown}`, 'is not a setting: use initial, max, factor, jitter');
  const initialMs = toMs('initial', initial);
  const maxMs = max === undefined ? Math.max(initialMs, HOUR_MS) : toMs('max', max);
  if (initialMs > maxMs) throw reject('backoff.initial', 'must be at most backoff.max');
  if (typeof factor !== 'number' || !(factor >= 1 && factor <= 100))
    throw reject('backoff.factor', 'must be a number from 1 to 100');
  if (typeof jitter !== 'number' || !(jitter >= 0 && jitter <= 1))
    throw reject('backoff.jitter', 'must be a number from 0 to 1');
  return {
    backoff_initial_ms: initialMs,
    backoff_max_ms: maxMs,
    backoff_factor: factor,
    backoff_jitter: jitter,
  };
}

/**
 * Returns the delay before the next retry, in milliseconds.
 *
 * @param random a random number from 0 to 1
 * @param retryAfterMs the minimum delay requested by the error. Capped at an hour or the backoff's `max`, whichever is longer
 */
export function getPauseMs(
  backoff: BackoffSettings,
  failures: number,
  random: number,
  retryAfterMs = 0,
): number {
  const { backoff_initial_ms: initialMs, backoff_max_ms: maxMs, backoff_jitter: jitter } = backoff;
  const limitMs = Math.min(initialMs * backoff.backoff_factor ** (failures - 1) || 0, maxMs);
  return Math.round(
    Math.max(limitMs * (1 - jitter * random), Math.min(retryAfterMs, Math.max(maxMs, HOUR_MS))),
  );
}
