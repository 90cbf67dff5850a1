/**
 * The settings that every deployment reads. Extensions and platforms read their settings separately. `DATABASE_URL` isn't
 * included, because an app can pass in a database directly and use that variable for something else.
 */
import {
  MAX_CONCURRENCY,
  MAX_JOBS_PER_INVOCATION,
  MAX_SAFETY_SWEEP_MINUTES,
  MIN_AUTH_SECRET_BYTES,
} from './limits.ts';
import {
  checkCount,
  settingError,
  integerSetting,
  parseArguments,
  parseSettings,
  secretSetting,
  textSetting,
} from './settings.ts';
import type { Variables } from './settings.ts';
import { milliseconds } from './time.ts';
import type { Duration } from './time.ts';

/**
 * How often an idle database is checked for work. Each check keeps a serverless database awake for five minutes
 * (docs/run/costs.md).
 */
const DEFAULT_SAFETY_SWEEP_MINUTES = 60;
/** Stays below the 30 s for which Cloudflare keeps an invocation alive after it responds. */
const MAX_SUSPEND_GRACE_MS = 25_000;
const MAX_RETENTION_DAYS = 36_500;

export const CORE_SETTINGS = {
  /** This deployment's name, such as `staging`. If unset, it is derived from the host's environment variables. */
  environment: ['LEASEHOLD_ENVIRONMENT', textSetting(() => true, 'must be text').optional()],
  /** The secret for signing bearer tokens. If unset, all tokens are rejected. */
  authSecret: [
    'LEASEHOLD_AUTH_SECRET',
    secretSetting(
      (text) => new TextEncoder().encode(text).length >= MIN_AUTH_SECRET_BYTES,
      `must be at least ${MIN_AUTH_SECRET_BYTES} bytes`,
    ).optional(),
  ],
  /**
   * The public URL where this app serves Leasehold. It is used for links in alerts, and is required and validated by
   * `ctx.signalUrl`.
   */
  url: ['LEASEHOLD_URL', textSetting(() => true, 'must be text').optional()],
  /** The minimum interval between writes of a job's output. If unset, each kind of output uses its default interval. */
  outputIntervalMs: ['LEASEHOLD_OUTPUT_INTERVAL_MS', integerSetting(100, 60_000).optional()],
  /** How often the timer checks an idle database. If undefined, the timer only fires when a job is due. */
  safetySweepMs: [
    'LEASEHOLD_SAFETY_SWEEP_MINUTES',
    textSetting(
      isSweep,
      `must be "off" or a whole number of minutes from 1 to ${MAX_SAFETY_SWEEP_MINUTES}`,
    )
      .default(String(DEFAULT_SAFETY_SWEEP_MINUTES))
      .transform((text) => (text === 'off' ? undefined : Number(text) * 60_000)),
  ],
} as const;

/** How long events are stored, in whole days up to 36,500. */
export interface EventRetention {
  /** How many days a published event's payload is kept. Default: 30. */
  readonly payloadDays?: number;
  /** How many days the event itself is kept. Must be at least 2, and no less than `payloadDays`. Default: 90. */
  readonly eventDays?: number;
  /** How many days a receiver keeps an event's id to detect duplicates. Default: 90. */
  readonly inboxDays?: number;
}

/** Only tests turn these off. */
export interface Switches {
  /** If false, enqueuing a job doesn't start a worker, so the job waits for the timer. */
  readonly insertPokes?: boolean;
  /** If false, the dispatcher doesn't set a timer for the next due job, and only runs when its periodic tick is triggered. */
  readonly timedWakes?: boolean;
}

/** Options that an app sets in code rather than through environment variables. */
export interface ConfigOptions extends Switches {
  readonly name?: string;
  readonly maxConcurrency?: number;
  readonly jobsPerInvocation?: number;
  readonly suspendGrace?: Duration;
  readonly eventRetention?: EventRetention;
}

/** The validated, frozen core settings. Secrets are redacted when printed. */
export type Config = ReturnType<typeof parseConfig>;

/**
 * Parses the core settings. Called once per cold start.
 *
 * @throws {LeaseholdError} `config_invalid`, listing the name of every invalid setting but never its value
 * @example parseConfig({ LEASEHOLD_SAFETY_SWEEP_MINUTES: '5' }).safetySweepMs // 300_000
 */
export function parseConfig(variables: Variables, options: ConfigOptions = {}) {
  return Object.freeze({ ...parseSettings(variables, CORE_SETTINGS), ...parseOptions(options) });
}

/** @throws {LeaseholdError} `config_invalid`, with the name of the invalid option */
export function parseOptions(options: ConfigOptions) {
  const { maxConcurrency, jobsPerInvocation, insertPokes = true, timedWakes = true } = options;
  const eventRetention = parseArguments('eventRetention', options.eventRetention ?? {}, {
    payloadDays: integerSetting(1, MAX_RETENTION_DAYS).default(30),
    eventDays: integerSetting(2, MAX_RETENTION_DAYS).default(90),
    inboxDays: integerSetting(1, MAX_RETENTION_DAYS).default(90),
  });
  if (eventRetention.eventDays < eventRetention.payloadDays) {
    const message = 'must not be less than eventRetention.payloadDays';
    throw settingError('eventRetention.eventDays', message);
  }
  return {
    appName: options.name,
    // These three options may stay undefined, because their defaults are chosen by the code that uses them.
    maxConcurrency: checkCount('maxConcurrency', maxConcurrency, MAX_CONCURRENCY),
    jobsPerInvocation: checkCount('jobsPerInvocation', jobsPerInvocation, MAX_JOBS_PER_INVOCATION),
    suspendGraceMs: parseGrace(options.suspendGrace),
    eventRetention,
    insertPokes,
    timedWakes,
  };
}

function parseGrace(grace: Duration | undefined): number | undefined {
  try {
    const graceMs = grace === undefined ? undefined : milliseconds(grace);
    if ((graceMs ?? 0) <= MAX_SUSPEND_GRACE_MS) return graceMs;
  } catch {
    // Ignore the parse error, because the error thrown below says which option is invalid.
  }
  throw settingError('suspendGrace', "must be a duration from '0 s' to '25 s'");
}

function isSweep(text: string): boolean {
  if (text === 'off') return true;
  return /^[1-9]\d{0,4}$/.test(text) && Number(text) <= MAX_SAFETY_SWEEP_MINUTES;
}
