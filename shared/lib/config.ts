/**
 * The settings that every deployment reads. Extensions and platforms read their own. The database is not a setting: apps can pass
 * their own, and then `DATABASE_URL` may belong to something else.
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

/** Time between regular checks of an idle database. Each check wakes a serverless database for five minutes (docs/run/costs.md). */
const DEFAULT_SAFETY_SWEEP_MINUTES = 60;
/** Cloudflare keeps an invocation for 30 s after its response. */
const MAX_SUSPEND_GRACE_MS = 25_000;
const MAX_RETENTION_DAYS = 36_500;

export const CORE_SETTINGS = {
  /** Names this deployment, such as `staging`. Undefined: the host's variables do. */
  environment: ['LEASEHOLD_ENVIRONMENT', textSetting(() => true, 'must be text').optional()],
  /** Signs bearer tokens. Without it, no token is accepted. */
  authSecret: [
    'LEASEHOLD_AUTH_SECRET',
    secretSetting(
      (text) => new TextEncoder().encode(text).length >= MIN_AUTH_SECRET_BYTES,
      `must be at least ${MIN_AUTH_SECRET_BYTES} bytes`,
    ).optional(),
  ],
  /** The public address of Leasehold in this app. Alerts link to it. `ctx.signalUrl` needs it, and checks it. */
  url: ['LEASEHOLD_URL', textSetting(() => true, 'must be text').optional()],
  /** The shortest pause between two writes of a job's output. Undefined: that of each kind of output. */
  outputIntervalMs: ['LEASEHOLD_OUTPUT_INTERVAL_MS', integerSetting(100, 60_000).optional()],
  /** The timer queries an idle database this often. Undefined: only when a job is due. */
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
  /** How many days the event itself is kept. At least 2, and at least `payloadDays`. Default: 90. */
  readonly eventDays?: number;
  /** How long a receiver remembers the id of an event. Default: 90. */
  readonly inboxDays?: number;
}

/** Only tests turn these off. */
export interface Switches {
  /** Off: a new job starts no worker itself, and waits for the timer. */
  readonly insertPokes?: boolean;
  /** Off: there is no timer, and only a tick runs the dispatcher. */
  readonly timedWakes?: boolean;
}

/** What an app sets in its code. */
export interface ConfigOptions extends Switches {
  readonly name?: string;
  readonly maxConcurrency?: number;
  readonly jobsPerInvocation?: number;
  readonly suspendGrace?: Duration;
  readonly eventRetention?: EventRetention;
}

/** The core's settings, checked and frozen. Secrets are never printed. */
export type Config = ReturnType<typeof parseConfig>;

/**
 * Reads the core's settings, once per cold start.
 *
 * @throws {LeaseholdError} `config_invalid` with all problems at once, by name; it never contains their values
 * @example parseConfig({ LEASEHOLD_SAFETY_SWEEP_MINUTES: '5' }).safetySweepMs // 300_000
 */
export function parseConfig(variables: Variables, options: ConfigOptions = {}) {
  return Object.freeze({ ...parseSettings(variables, CORE_SETTINGS), ...parseOptions(options) });
}

/** @throws {LeaseholdError} `config_invalid`, by option */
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
    // Where one of these three is undefined, the code that uses it chooses the default.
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
    // The message below also names the option.
  }
  throw settingError('suspendGrace', "must be a duration from '0 s' to '25 s'");
}

function isSweep(text: string): boolean {
  if (text === 'off') return true;
  return /^[1-9]\d{0,4}$/.test(text) && Number(text) <= MAX_SAFETY_SWEEP_MINUTES;
}
