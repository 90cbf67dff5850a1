/**
 * Queue settings. A setting's name uses the same words everywhere, and only its format differs. SQL and HTTP use
 * `retry_for_seconds` and `backoff_max_ms`, while app code uses `retryFor` and `backoff: { max }`, with durations such as
 * `'1 hour'`.
 *
 * `QUEUE_SETTINGS` lists every setting with its unit and range. It drives both the API's schema (schemas.ts) and
 * `toQueueSettings`, which is the only place that converts between the two formats. This file avoids importing zod, because it is
 * loaded on every cold start.
 */
import type { RateLimit } from '../handlers/define-job.ts';
import { MAX_BACKOFF_MS, parseBackoff } from '../jobs/backoff.ts';
import type { Backoff } from '../jobs/backoff.ts';
import {
  MAX_ATTEMPTS,
  MAX_DELAY_SECONDS,
  MAX_LEASE_SECONDS,
  MAX_RUN_SECONDS,
  MAX_SNOOZES,
  MAX_WEIGHT,
  MIN_LEASE_SECONDS,
} from '../lib/limits.ts';
import { milliseconds } from '../lib/time.ts';
import type { Duration } from '../lib/time.ts';

/**
 * Settings for one queue in `leasehold({ queues })`, or for all queues in `defaults`. Omitted settings keep their current value, and
 * `null` removes a limit. Durations are rounded up to the unit they are stored in. An invalid value makes `leasehold()` throw
 * `config_invalid`.
 *
 * @example queues: { 'image.resize': { concurrency: 5, retention: '30 days' } }
 */
export interface QueueOptions {
  /** How many jobs may run concurrently across all workers, from 1 to 10,000. Default: no limit. */
  readonly concurrency?: number | null;
  /** How many jobs may start per period, such as `{ units: 100, per: '1 min' }`. Default: no limit. */
  readonly rateLimit?: RateLimit | null;
  /** The queue's relative share of the workers when several queues have jobs due, from 1 to 100. Default: 1. */
  readonly weight?: number;
  /**
   * With `'ordered'`, jobs with the same ordering key run in order. With `'fair'`, each key is a tenant, and tenants take turns.
   * Default: `'ordered'`, or `'fair'` with `fairShare`.
   */
  readonly keyMode?: 'ordered' | 'fair';
  /**
   * How many jobs may run concurrently per ordering key, from 1 to 100. Default: 1, which runs them in strict order, or 10 with
   * `fairShare`.
   */
  readonly keyConcurrency?: number;
  /**
   * Whether a dead job holds up later jobs with the same ordering key (`'block'`), or lets them run (`'continue'`). Default:
   * `'block'`, or `'continue'` with `fairShare`.
   */
  readonly keyAfterDeath?: 'block' | 'continue';
  /** How long one attempt may run, up to 1 day. Default: 15 minutes. */
  readonly timeout?: Duration;
  /** How long a job stays reserved if its worker crashes, up to 1 hour. Default: 30 s. */
  readonly lease?: Duration;
  /** How many attempts a job gets before it is marked dead, from 1 to 100. A change only affects new jobs. Default: 15. */
  readonly maxAttempts?: number;
  /**
   * Marks a job dead after this many errors (1 to 100), even if it has attempts left. Crashes, timeouts, `TransientError` and
   * `RetryAfter` don't count. With `onExhausted: 'escalate'`, `escalateAfter` applies instead. Default: no limit.
   */
  readonly maxErrors?: number | null;
  /**
   * Marks a job dead after this many crashes (1 to 100), even if it has attempts left. Each expired lease counts as a crash. Set
   * it to 1 to never rerun a job after a crash. A saga is escalated to a person instead of being marked dead. Default: no limit.
   */
  readonly maxCrashes?: number | null;
  /**
   * The delay before a retry, in the same format as `backoff` in `defineJob`. Default: starts at 30 s and doubles up to 1 hour,
   * with full jitter.
   */
  readonly backoff?: Backoff;
  /** The `sla` for jobs whose definition doesn't set one. Default: none. */
  readonly sla?: Duration | null;
  /** How long a job may be retried, counted from when it first became due, or from its last finished step. Default: 7 days. */
  readonly retryFor?: Duration;
  /**
   * What to do with a job that keeps failing: mark it `'dead'`, or `'escalate'` it to a person
   * (docs/guides/human-in-the-loop.md). Default: `'dead'`.
   */
  readonly onExhausted?: 'dead' | 'escalate';
  /** With `onExhausted: 'escalate'`, a job is handed to a person after this many failed attempts (1 to 100). Default: 3. */
  readonly escalateAfter?: number;
  /** How many times a job may be snoozed, from 1 to 100,000. Default: 1,000. */
  readonly maxSnoozes?: number;
  /**
   * With `'handler'`, your app's handlers run the jobs. With `'pull'`, separate workers claim them over HTTP
   * (docs/guides/other-languages.md). Default: `'handler'`.
   */
  readonly delivery?: Delivery;
  /** How long finished jobs are kept. For more than 365 days, raise the deployment's limit (docs/reference/limits.md). Default: 7 days, or 365 in a pull queue. */
  readonly retention?: Duration;
  /** How long dead jobs are kept. Default: forever. */
  readonly deadRetention?: Duration | null;
}

/** The ways to run a queue's jobs: with a handler in this deployment, or with pull workers. */
export const DELIVERIES = ['handler', 'pull'] as const;
export type Delivery = (typeof DELIVERIES)[number];

const UNIT_MS = { ms: 1, seconds: 1000, days: 86_400_000 } as const;

/** The values that a setting accepts: either a fixed set of strings or a numeric range. */
export type SettingRule = {
  /** Set if the setting is a duration. The unit is also the suffix of the setting's name. */
  readonly unit?: keyof typeof UNIT_MS;
  /** A name prefix shared by related settings. In app code, they are grouped into one object. */
  readonly group?: string;
  /** True if the setting accepts null, which removes the limit. */
  readonly nullable?: true;
  /** True if the setting accepts fractional numbers. */
  readonly fraction?: true;
} & ({ readonly words: readonly string[] } | { readonly range: readonly [number, number] });

const JOBS = [1, 10_000] as const;
const INTERVAL_MS = [100, UNIT_MS.days] as const;
const BACKOFF_MS = [0, MAX_BACKOFF_MS] as const;

/** All settings, keyed by the names used in SQL and HTTP. `leasehold.configure_queue` enforces the same ranges. */
const QUEUE_SETTINGS = {
  lease_seconds: { range: [MIN_LEASE_SECONDS, MAX_LEASE_SECONDS], unit: 'seconds' },
  timeout_seconds: { range: [1, MAX_RUN_SECONDS], unit: 'seconds' },
  max_attempts: { range: [1, MAX_ATTEMPTS] },
  max_errors: { range: [1, MAX_ATTEMPTS], nullable: true },
  max_crashes: { range: [1, MAX_ATTEMPTS], nullable: true },
  backoff_initial_ms: { group: 'backoff', range: BACKOFF_MS, unit: 'ms' },
  backoff_max_ms: { group: 'backoff', range: BACKOFF_MS, unit: 'ms' },
  backoff_factor: { group: 'backoff', range: [1, 100], fraction: true },
  backoff_jitter: { group: 'backoff', range: [0, 1], fraction: true },
  retry_for_seconds: { range: [1, MAX_DELAY_SECONDS], unit: 'seconds' },
  sla_seconds: { range: [1, MAX_DELAY_SECONDS], unit: 'seconds', nullable: true },
  weight: { range: [1, MAX_WEIGHT] },
  concurrency: { range: JOBS, nullable: true },
  rate_limit_units: { group: 'rate_limit', range: JOBS, nullable: true },
  rate_limit_per_ms: { group: 'rate_limit', range: INTERVAL_MS, unit: 'ms' },
  key_mode: { words: ['ordered', 'fair'] },
  key_concurrency: { range: [1, 100] },
  key_after_death: { words: ['block', 'continue'] },
  on_exhausted: { words: ['dead', 'escalate'] },
  escalate_after: { range: [1, MAX_ATTEMPTS] },
  max_snoozes: { range: [1, MAX_SNOOZES] },
  delivery: { words: DELIVERIES },
  retention_days: { range: [1, 3650], unit: 'days' },
  dead_retention_days: { range: [1, 3650], unit: 'days', nullable: true },
} as const satisfies Record<string, SettingRule>;

/** A settings update in the SQL and HTTP format. Omitted settings keep their current values, and null removes a limit. */
export type QueueSettings = {
  -readonly [Name in keyof typeof QUEUE_SETTINGS]?:
    ValueOf<(typeof QUEUE_SETTINGS)[Name]> | undefined;
};

type ValueOf<Rule> =
  | (Rule extends { readonly words: readonly (infer Word)[] } ? Word : number)
  | (Rule extends { readonly nullable: true } ? null : never);

/**
 * Lists each setting with its path in `QueueOptions`. For example, `backoff_max_ms` has `option: 'backoff'` and `member: 'max'`.
 */
export function listSettings() {
  return Object.entries<SettingRule>(QUEUE_SETTINGS).map(([name, rule]) => {
    const { unit, group } = rule;
    const words = unit === undefined ? name : name.slice(0, -`_${unit}`.length);
    const member = group === undefined ? undefined : toCamelCase(words.slice(group.length + 1));
    return { name, rule, option: toCamelCase(group ?? words), member };
  });
}

function toCamelCase(name: string): string {
  return name.replaceAll(/_(.)/g, (_, letter: string) => letter.toUpperCase());
}

/**
 * Converts queue options from app code to the SQL and HTTP format.
 *
 * @param reject builds an error from an option's name, such as `backoff.max`, and the rule that its value violates
 */
export function toQueueSettings(
  options: QueueOptions,
  reject: (option: string, rule: string) => Error,
): QueueSettings {
  const all = listSettings();
  const checkNames = (given: object, names: readonly (string | undefined)[], prefix = ''): void => {
    const unknown = Object.keys(given).find((name) => !names.includes(name));
    if (unknown === undefined) return;
    throw reject(`${prefix}${unknown}`, `is not a setting: use ${[...new Set(names)].join(', ')}`);
  };
  const optionNames = all.map(({ option }) => option);
  checkNames(options, optionNames);
  const settings: Record<string, unknown> =
    options.backoff === undefined ? {} : parseBackoff(options.backoff, reject);
  for (const { name, rule, option, member } of all) {
    const whole: unknown = options[option as keyof QueueOptions];
    if (whole === undefined || name in settings) continue;
    // `rateLimit: null` removes the limit but leaves the stored interval unchanged.
    const isRemoved =
      whole === null && all.some((one) => one.option === option && one.rule.nullable);
    if (isRemoved) {
      if (rule.nullable) settings[name] = null;
      continue;
    }
    if (member !== undefined && typeof whole === 'object' && whole !== null) {
      const members = all.filter((one) => one.option === option).map((one) => one.member);
      checkNames(whole, members, `${option}.`);
    }
    const value =
      member === undefined ? whole : (whole as Record<string, unknown> | null)?.[member];
    settings[name] = toValue(value, rule);
    if (settings[name] === undefined)
      throw reject(member === undefined ? option : `${option}.${member}`, describeRule(rule));
  }
  return settings;
}

/** Converts a value to its stored form. Returns undefined if the value violates the rule. */
function toValue(value: unknown, rule: SettingRule): string | number | undefined {
  if ('words' in rule) return rule.words.find((word) => word === value);
  const [least, most] = rule.range;
  const number = rule.unit === undefined ? value : toUnit(value, rule.unit);
  if (typeof number !== 'number' || !Number.isInteger(number)) return undefined;
  return number >= least && number <= most ? number : undefined;
}

function toUnit(duration: unknown, unit: keyof typeof UNIT_MS): number | undefined {
  try {
    return Math.ceil(milliseconds(duration as Duration) / UNIT_MS[unit]);
  } catch {
    return undefined; // The caller throws an error that says which setting is invalid.
  }
}

function describeRule(rule: SettingRule): string {
  if ('words' in rule) return `must be ${rule.words.map((word) => `"${word}"`).join(' or ')}`;
  const { range, unit } = rule;
  const [least, most] = range;
  return unit === undefined
    ? `must be an integer from ${least} to ${most}`
    : `must be a duration from "${least} ${unit}" to "${most} ${unit}"`;
}
