/**
 * The schedules and the limits of queues that stand in an app's code. `createDeclared` collects them from the options of
 * `leasehold()`, and each tick calls its `apply`. The database merges what all running versions of the code declare
 * (`resolve_declarations`), and writes only what has changed (`apply_declarations`).
 */
import { isDatabaseDown } from '../database/errors.ts';
import type { Backoff, CronOptions, Job, RateLimit } from '../jobs/define-job.ts';
import { encodePayload, newestVersion, readPayload } from '../jobs/payload.ts';
import { defined } from '../lib/collections.ts';
import { LeaseholdError } from '../lib/errors.ts';
import type { JsonValue } from '../lib/json.ts';
import { QUEUE_RANGES } from '../lib/limits.ts';
import { toFieldProblems } from '../lib/parse.ts';
import type { Sql, SqlOptions } from '../lib/ports.ts';
import { milliseconds } from '../lib/time.ts';
import type { Duration } from '../lib/time.ts';
import type { QueueSettings } from '../queues/schemas.ts';
import { cronProblem, zoneProblem } from '../schedules/slots.ts';
import type { Declared, Declarer } from './platform.ts';

/** A version of the code counts as gone when its next tick is this late. */
export const GONE_AFTER_SECONDS = 120;

/** @throws {LeaseholdError} `config_invalid` naming the schedule or limit that is wrong */
export function createDeclared({
  name,
  jobs,
  queues = {},
}: {
  readonly name?: string;
  readonly jobs: readonly Job[];
  readonly queues?: Declarations['queues'];
}): Declared {
  const declarations: Declarations = {
    ...(name === undefined ? {} : { app: name }),
    schedules: jobs.flatMap((job) => getSchedules(job)),
    queues: withTimeouts(withFairShare(withDefinedLimits(queues, jobs), jobs), jobs),
    onDead: jobs.flatMap(({ queue, type, '~options': { onDead, run, runBatch } }) =>
      onDead !== undefined && (run ?? runBatch) ? { queue, type, isSet: onDead !== null } : [],
    ),
  };
  const names = declarations.schedules.map((schedule) => schedule.name);
  const twice = names.find((one, index) => names.indexOf(one) < index);
  if (twice !== undefined) throw invalid(`cron of "${twice}"`, 'is defined twice: change its name');
  let applied: string | undefined;
  return {
    hash: hashDeclarations(declarations),
    mustApplyBefore: (queue) =>
      applied === undefined && declarations.onDead?.some((one) => one.queue === queue) === true,
    apply: async ({ sql, log, environment }, declarer = { seconds: 60 + GONE_AFTER_SECONDS }) => {
      // Once they are written, a database that is down behind a front must not fail each tick.
      const failIfDown = applied !== undefined;
      try {
        const done = await applyDeclared(
          sql,
          declarations,
          { ...declarer, environment, applied },
          { failIfDown },
        );
        applied = done.fingerprint;
        for (const schedule of done.notApplied) log.warn('schedule_not_applied', { schedule });
        return done.recheckMs;
      } catch (error) {
        if (!failIfDown || !isDatabaseDown(error)) throw error;
        return undefined;
      }
    },
  };
}

/** Other jobs must not be in a queue with fair share: they would skip the rotation of the keys, or lose the order of their keys. */
function withFairShare(queues: Declarations['queues'], jobs: readonly Job[]) {
  const limits = { ...queues };
  for (const { queue, '~options': options } of jobs) {
    if (options.fairShare === undefined || !(options.run ?? options.runBatch)) continue;
    if (jobs.some((job) => job.queue === queue && !job['~options'].fairShare))
      throw new LeaseholdError('config_invalid', `All jobs of queue "${queue}" need "fairShare".`);
    limits[queue] = { keyConcurrency: 10, keyAfterDeath: 'continue', ...limits[queue] };
  }
  return limits;
}

/** A new queue stops each attempt after 15 minutes. If a job may run longer, its queue gets the longest `timeout`. */
function withTimeouts(
  queues: Declarations['queues'],
  jobs: readonly Job[],
): Declarations['queues'] {
  const limits = { ...queues };
  for (const { queue, '~options': options } of jobs) {
    const { timeout, run, runBatch } = options;
    if (timeout === undefined || (run ?? runBatch) === undefined) continue;
    const most = limits[queue]?.timeout ?? '15 min';
    if (milliseconds(timeout) > milliseconds(most)) limits[queue] = { ...limits[queue], timeout };
  }
  return limits;
}

/** A limit in a definition holds for the whole queue, so its jobs must agree. `queues` wins over them. */
function withDefinedLimits(queues: Declarations['queues'], jobs: readonly Job[]) {
  const limits = { ...queues };
  const first = new Map<string, { readonly type: string; readonly settings: string }>();
  for (const { type, queue, '~options': options } of jobs) {
    for (const name of ['concurrency', 'rateLimit', 'backoff'] as const) {
      if (options[name] === undefined) continue;
      const limit = { [name]: options[name] };
      const settings = JSON.stringify(toQueueSettings(queue, limit));
      const other = first.get(`${name} ${queue}`) ?? { type, settings };
      if (other.settings !== settings) {
        const rule = `differs between the jobs "${other.type}" and "${type}": make it the same, or give each its own queue`;
        throw invalid(`${name} of queue "${queue}"`, rule);
      }
      first.set(`${name} ${queue}`, other);
      limits[queue] = { ...limit, ...limits[queue] };
    }
  }
  return limits;
}

function getSchedules({ type, queue, '~options': options }: Job): Declarations['schedules'] {
  const { cron = [], schema, attempts, run, runBatch } = options;
  if ((run ?? runBatch) === undefined) return [];
  return [cron].flat().map((entry, index) => {
    const one: CronOptions<unknown> = typeof entry === 'string' ? { pattern: entry } : entry;
    const { name = index === 0 ? type : `${type}:${index + 1}` } = one;
    const unknown = Object.keys(one).find(
      (key) => !/^(?:pattern|payload|timeZone|name)$/.test(key),
    );
    if (unknown) throw invalid(`cron of "${name}"`, `has the unknown option "${unknown}"`);
    const [text, payloadTypes] = encodePayload(type, one.payload);
    const checked = schema?.['~standard'].validate(
      readPayload({ payload: JSON.parse(text) as JsonValue, payload_types: payloadTypes }),
    );
    // The start can't wait for an asynchronous schema. Its first job shows the problem instead.
    if (checked instanceof Promise) checked.catch(() => undefined);
    else if (checked?.issues !== undefined) {
      const list = toFieldProblems(checked.issues, ['payload']).map(
        ({ path, message }) => `${path}: ${message}`,
      );
      throw invalid(
        `cron of "${name}"`,
        `has a payload that does not fit the schema: ${list.join('; ')}`,
      );
    }
    return {
      name,
      cron: one.pattern,
      timeZone: one.timeZone ?? options.timeZone ?? 'UTC',
      queue,
      type,
      payload: JSON.parse(text) as JsonValue,
      ...defined({ payloadTypes, attempts, schemaVersion: newestVersion(options) }),
    };
  });
}

/**
 * Limits of a queue. What you leave out keeps its value; `null` removes a limit. If you delete a line, the limit returns to
 * its default, but only in an app with a `name`. A limit that a person has changed on a running system stays so until its line
 * in the code changes.
 */
export interface QueueLimits {
  /** How many jobs may run at the same time, 1 to 10,000. Default: no limit. (`concurrency_limit` in the API) */
  readonly concurrency?: number | null;
  /** How many jobs may start within a time. Default: no limit. (`rate_limit`, `rate_interval_ms`) */
  readonly rateLimit?: RateLimit | null;
  /** How many jobs of one ordering key may run at the same time, 1 to 100. Default: 1, in strict order; 10 with `fairShare`. (`key_concurrency`) */
  readonly keyConcurrency?: number;
  /** Whether a dead job holds up the next jobs of its ordering key. Default: `'block'`; `'continue'` with `fairShare`. (`key_after_death`) */
  readonly keyAfterDeath?: 'block' | 'continue';
  /** How many jobs of one ordering key may start within a time. Default: no limit. (`key_rate_limit`, `key_rate_interval_ms`) */
  readonly keyRateLimit?: RateLimit | null;
  /** The longest time of one attempt. A longer `timeout` of a job raises it. Default: 15 minutes. (`max_run_seconds`) */
  readonly timeout?: Duration;
  /** A smaller number of attempts for errors that are often bugs: those without a class. Default: none. (`max_unknown_attempts`) */
  readonly unknownAttempts?: number | null;
  /**
   * The pause before a retry is random. Its upper limit begins with `initial` and doubles up to `max`. Default: 30 s and 1 hour.
   * (`backoff_base_ms`, `backoff_cap_ms`)
   */
  readonly backoff?: Backoff;
}

/** A cron line of a job. */
export interface DeclaredSchedule {
  readonly name: string;
  readonly cron: string;
  /** IANA time zone. */
  readonly timeZone: string;
  readonly queue: string;
  readonly type: string;
  /** Default: none. */
  readonly payload?: JsonValue;
  /** The marks of its dates and other types. */
  readonly payloadTypes?: JsonValue;
  /** Default: the setting of the queue. */
  readonly attempts?: number;
  /** Default: 1. */
  readonly schemaVersion?: number;
}

/** The schedules and the limits that stand in the code of an app. */
export interface Declarations {
  /** Names the app. With a name, schedules and limits that leave the code are removed. Without one, they stay. */
  readonly app?: string;
  readonly schedules: readonly DeclaredSchedule[];
  /** By the name of the queue. */
  readonly queues: Readonly<Record<string, QueueLimits>>;
  /** The types that have an `onDead`, or say that they have none. They are stored, merged and removed like limits. */
  readonly onDead?: readonly { queue: string; type: string; isSet: boolean }[];
}

/** The arguments of `leasehold.resolve_declarations` that describe the caller. */
interface ApplyOptions extends Declarer {
  readonly environment?: string | undefined;
  /** The `fingerprint` of its last call. While that stays the same, what people have deleted stays deleted. */
  readonly applied?: string | undefined;
}

interface DeclarationsOutcome {
  /** Whether anything was written. If so, the next tick should come soon: new schedules wait for it. */
  readonly changed: boolean;
  /** Names of schedules that were left alone, because a person has made a schedule with the same name. */
  readonly notApplied: readonly string[];
  readonly fingerprint?: string;
  /** Set while another version of the code has a say: call again after this many milliseconds, when it may be gone. */
  readonly recheckMs?: number | null;
}

/**
 * Writes the schedules and limits of the code to the database, in one round trip. Call it when a process starts, and in each
 * tick. It is safe to repeat, also from several processes, and writes only what has changed in the code.
 *
 * While an old and a new version run together, the schedules of both hold. Where they disagree, the new one wins.
 *
 * @throws {LeaseholdError} `config_invalid` naming what is wrong; then nothing was written
 * @example const { notApplied } = await applyDeclared(sql, { app: 'shop', schedules: [], queues: { emails: { concurrency: 5 } } });
 */
export async function applyDeclared(
  sql: Sql,
  declarations: Declarations,
  { process = '', seconds = 0, environment, applied }: ApplyOptions = {},
  options?: SqlOptions,
): Promise<DeclarationsOutcome> {
  const { app, schedules, queues } = toStoredForm(declarations);
  const [row] = await sql.query<{
    fingerprint: string;
    recheck_ms: number | null;
    done: { changed: boolean; not_applied: readonly string[] } | null;
  }>(
    `select fingerprint, recheck_ms, case when fingerprint is distinct from $7::text
       then (select to_jsonb(a) from leasehold.apply_declarations($1::text, schedules, queues) a) end as done
     from leasehold.resolve_declarations($1::text, $2::jsonb, $3::jsonb, $4::text, $5::int, $6::text)`,
    [
      app,
      JSON.stringify(schedules),
      JSON.stringify(queues),
      process,
      seconds,
      environment ?? null,
      applied ?? null,
    ],
    options,
  );
  return {
    changed: row?.done?.changed ?? false,
    notApplied: row?.done?.not_applied ?? [],
    ...(row && { fingerprint: row.fingerprint, recheckMs: row.recheck_ms }),
  };
}

/**
 * Returns a short text that changes when the declarations change, so that a clock can skip the database. The order of schedules,
 * queues and limits does not matter.
 *
 * @throws {LeaseholdError} `config_invalid` naming what is wrong
 */
export function hashDeclarations(declarations: Declarations): string {
  const text = JSON.stringify(toStoredForm(declarations), (_key, value: unknown) =>
    typeof value === 'object' && value !== null && !Array.isArray(value)
      ? Object.entries(value).toSorted(([a], [b]) => (a < b ? -1 : 1))
      : value,
  );
  // FNV-1a with 64 bits. Web Crypto would be asynchronous, and an attacker gains nothing by forging this.
  let hash = 0xcbf29ce484222325n;
  for (const byte of new TextEncoder().encode(text)) {
    hash = BigInt.asUintN(64, (hash ^ BigInt(byte)) * 0x100000001b3n);
  }
  return hash.toString(36);
}

function toStoredForm({ app, schedules, queues, onDead = [] }: Declarations) {
  const settings = new Map<string, object>(
    Object.entries(queues).map(([queue, limits]) => [queue, toQueueSettings(queue, limits)]),
  );
  for (const { queue, type, isSet } of onDead)
    settings.set(queue, { ...settings.get(queue), [`on_dead:${type}`]: isSet });
  return {
    app: app ?? null,
    schedules: Object.fromEntries(
      schedules.map((schedule) => [schedule.name, toStoredSchedule(schedule)]),
    ),
    queues: Object.fromEntries(settings),
  };
}

function toStoredSchedule({
  name,
  cron,
  timeZone,
  queue,
  type,
  payload = null,
  payloadTypes = null,
  attempts,
  schemaVersion,
}: DeclaredSchedule) {
  const wrongCron = cronProblem(cron);
  if (wrongCron !== undefined) throw invalid(`cron of "${name}"`, wrongCron);
  const wrongZone = zoneProblem(timeZone);
  if (wrongZone !== undefined) throw invalid(`timeZone of "${name}"`, wrongZone);
  return {
    cron,
    time_zone: timeZone,
    queue,
    type,
    payload,
    payload_types: payloadTypes,
    max_attempts: attempts ?? null,
    schema_version: schemaVersion ?? null,
  };
}

function toQueueSettings(queue: string, limits: QueueLimits): QueueSettings {
  const { concurrency, rateLimit, timeout, unknownAttempts, backoff, ...perKey } = limits;
  const { keyConcurrency, keyRateLimit, keyAfterDeath, ...rest } = perKey;
  const [unknown] = Object.keys(rest);
  if (unknown !== undefined)
    throw invalid(`${unknown} of queue "${queue}"`, 'is not a known limit');
  const settings = defined({
    concurrency_limit: concurrency,
    rate_limit: rateLimit && rateLimit.jobs,
    rate_interval_ms: rateLimit ? milliseconds(rateLimit.per) : undefined,
    key_concurrency: keyConcurrency,
    key_after_death: keyAfterDeath,
    key_rate_limit: keyRateLimit && keyRateLimit.jobs,
    key_rate_interval_ms: keyRateLimit ? milliseconds(keyRateLimit.per) : undefined,
    max_run_seconds: timeout && Math.ceil(milliseconds(timeout) / 1000),
    max_unknown_attempts: unknownAttempts,
    backoff_base_ms: backoff && milliseconds(backoff.initial),
    backoff_cap_ms: backoff && milliseconds(backoff.max),
  });
  for (const [name, [least, most]] of Object.entries(QUEUE_RANGES)) {
    const value = settings[name as keyof typeof QUEUE_RANGES];
    if (value === undefined || (value === null && /limit|attempts/.test(name))) continue;
    if (value === null || !Number.isInteger(value) || value < least || value > most)
      throw invalid(`${name} of queue "${queue}"`, `must be an integer from ${least} to ${most}`);
  }
  if (![undefined, 'block', 'continue'].includes(keyAfterDeath))
    throw invalid(`key_after_death of queue "${queue}"`, 'must be "block" or "continue"');
  return settings;
}

function invalid(what: string, rule: string): LeaseholdError {
  return new LeaseholdError('config_invalid', `The ${what} ${rule}.`, {
    problems: [{ path: what, message: rule }],
  });
}
