/**
 * The schedules and the settings of queues that stand in an app's code. `createDeclared` collects them from the options of
 * `leasehold()`, and a process's first claim and each tick call its `apply`. The database merges what all running versions of the code declare
 * (`resolve_declarations`), and writes only what has changed (`apply_declarations`).
 */
import { isDatabaseDown } from '../database/errors.ts';
import type { CronOptions, Job } from '../handlers/define-job.ts';
import { encodePayload, newestVersion, readPayload } from '../jobs/payload.ts';
import { defined } from '../lib/collections.ts';
import { errorFields, LeaseholdError } from '../lib/errors.ts';
import type { JsonValue } from '../lib/json.ts';
import { toFieldProblems } from '../lib/parse.ts';
import type { Sql, SqlOptions } from '../lib/ports.ts';
import { milliseconds } from '../lib/time.ts';
import { toQueueSettings } from '../queues/settings.ts';
import type { QueueOptions, QueueSettings } from '../queues/settings.ts';
import { cronProblem, zoneProblem } from '../schedules/slots.ts';
import type { Move } from './move-jobs.ts';
import type { Declared, Declarer } from './platform.ts';

/** A version of the code counts as gone when its next tick is this late. */
export const GONE_AFTER_SECONDS = 120;
/** A function has a tick every minute. */
const FUNCTION: Declarer = { seconds: 60 + GONE_AFTER_SECONDS };
const MAX_HASHED_OBJECTS = 20_000;
const COPIED_SETTING = /^(?:max_\w*attempts|retry_budget)/;
/** The pause between two pages of jobs that move to another queue. */
const NEXT_MOVE_MS = 1000;

/** It only adds keys, and records no version of the code. So a script that adds a job changes no schedule and no limit. */
const APPLY_ON_CANCEL = `select from leasehold.apply_declarations(null, '{}',
  case when $2::text is null or leasehold.check_environment($2::text) is null then $1::jsonb else '{}' end)`;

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
  checkQueues(queues, jobs);
  const declarations: Declarations = {
    ...(name === undefined ? {} : { app: name }),
    schedules: jobs.flatMap((job) => getSchedules(job)),
    queues: withTimeouts(withFairShare(withDefinedLimits(queues, jobs), jobs), jobs),
    onEnd: jobs.flatMap((job) => getOnEnd(job)),
    types: Object.fromEntries(
      jobs.flatMap(({ type, queue, '~options': { run, runBatch } }) =>
        (run ?? runBatch) ? [[type, queue]] : [],
      ),
    ),
  };
  const names = declarations.schedules.map((schedule) => schedule.name);
  const twice = names.find((one, index) => names.indexOf(one) < index);
  if (twice !== undefined) throw invalid(`cron of "${twice}"`, 'is defined twice: change its name');
  let applied: string | undefined;
  let hasChanged = false;
  let onCancel =
    declarations.onEnd?.filter(({ key, isSet }) => isSet && key.startsWith('on_cancel:')) ?? [];
  const stored = toStoredForm(declarations);
  const hasSettings = (queue: string): boolean => Object.hasOwn(stored.queues, queue);
  const declared: Declared = {
    hash: hashCode(stored),
    hasSettings,
    forJobs: new Map(
      Object.entries(stored.queues).flatMap(([queue, settings]) => {
        const copied = Object.entries(settings).filter(([key]) => COPIED_SETTING.test(key));
        return copied.length > 0 ? [[queue, Object.fromEntries(copied)]] : [];
      }),
    ),
    applyBeforeClaim: async (deps, queue, declarer = FUNCTION) => {
      if (applied !== undefined) return false;
      const recheckMs = await declared
        .apply(deps, { ...declarer, ifNew: true })
        .catch((error: unknown) => {
          // Behind a front, the databases that are up have got their share.
          if (hasSettings(queue) && !isDatabaseDown(error)) throw error;
          deps.log.error('maintenance_failed', { part: 'declarations', ...errorFields(error) });
        });
      return hasChanged || Boolean(recheckMs);
    },
    applyOnCancel: async ({ sql, log, environment = null }) => {
      if (applied !== undefined || onCancel.length === 0) return;
      const { queues: keys } = toStoredForm({ schedules: [], queues: {}, onEnd: onCancel });
      await sql
        .query(APPLY_ON_CANCEL, [JSON.stringify(keys), environment])
        .catch((error: unknown) => {
          // In an outage, the caller's own statement would only wait as long again.
          if (
            error instanceof LeaseholdError &&
            error.code === 'database_unavailable' &&
            !isDatabaseDown(error)
          )
            throw error;
          log.error('maintenance_failed', { part: 'declarations', ...errorFields(error) });
        });
      onCancel = [];
    },
    apply: async ({ sql, log, environment, build }, declarer = FUNCTION) => {
      // Once they are written, a database that is down behind a front must not fail each tick.
      const failIfDown = applied !== undefined;
      try {
        const done = await applyDeclared(
          sql,
          declarations,
          { ...declarer, environment, applied, build },
          { failIfDown },
        );
        if (done.leftOver && done.fingerprint !== applied)
          log.warn('declaration_left_over', { what: done.leftOver.join(', ') });
        applied = done.fingerprint ?? '';
        hasChanged = done.changed;
        for (const schedule of done.notApplied) log.warn('schedule_not_applied', { schedule });
        const hasMoved =
          done.moves && (await (await import('./move-jobs.ts')).moveJobs(sql, log, done.moves));
        return hasMoved ? NEXT_MOVE_MS : done.recheckMs;
      } catch (error) {
        if (!failIfDown || !isDatabaseDown(error)) throw error;
        return undefined;
      }
    },
  };
  return declared;
}

/** Checks what the rules of single settings cannot see. The API has the same rule for `delivery`. */
function checkQueues(queues: Declarations['queues'], jobs: readonly Job[]): void {
  for (const [queue, options] of Object.entries<unknown>(queues)) {
    if (typeof options !== 'object' || options === null)
      throw invalid(
        `settings of queue "${queue}"`,
        'must be an object, such as { concurrency: 5 }',
      );
  }
  for (const { type, queue, '~options': options } of jobs) {
    if (queues[queue]?.delivery !== 'pull' || !(options.run ?? options.runBatch)) continue;
    const rule = `must be "handler", because the job "${type}" has a handler in this app`;
    throw invalid(`delivery of queue "${queue}"`, rule);
  }
}

/** Other jobs must not be in a queue with fair share: they would skip the rotation of the keys, or lose the order of their keys. */
function withFairShare(queues: Declarations['queues'], jobs: readonly Job[]) {
  const limits = { ...queues };
  for (const { queue, '~options': options } of jobs) {
    if (options.fairShare === undefined || !(options.run ?? options.runBatch)) continue;
    if (jobs.some((job) => job.queue === queue && !job['~options'].fairShare))
      throw new LeaseholdError('config_invalid', `All jobs of queue "${queue}" need "fairShare".`);
    limits[queue] = {
      keyMode: 'fair',
      keyConcurrency: 10,
      keyAfterDeath: 'continue',
      ...limits[queue],
    };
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
      const settings = JSON.stringify(toSettings(queue, limit));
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

function getOnEnd({ type, queue, '~options': options }: Job): NonNullable<Declarations['onEnd']> {
  if ((options.run ?? options.runBatch) === undefined) return [];
  return Object.entries({
    on_dead: options.onDead,
    on_cancel: options.onCancel,
    internal: options.internal,
  }).flatMap(([name, handler]) =>
    handler === undefined ? [] : { queue, key: `${name}:${type}`, isSet: Boolean(handler) },
  );
}

function getSchedules({ type, queue, '~options': options }: Job): Declarations['schedules'] {
  const { cron = [], schema, maxAttempts, run, runBatch } = options;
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
      ...defined({ payloadTypes, maxAttempts, schemaVersion: newestVersion(options) }),
    };
  });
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
  readonly maxAttempts?: number;
  /** Default: 1. */
  readonly schemaVersion?: number;
}

/** The schedules and the limits that stand in the code of an app. */
export interface Declarations {
  /** Names the app. With a name, all schedules and limits that leave the code are removed. */
  readonly app?: string;
  readonly schedules: readonly DeclaredSchedule[];
  /** By the name of the queue. */
  readonly queues: Readonly<Record<string, QueueOptions>>;
  /** The queue of each type that the app runs. */
  readonly types?: Readonly<Record<string, string>>;
  /** The types that have an `onDead`, an `onCancel` or `internal`, or say that they have not. They are stored, merged and removed like limits. */
  readonly onEnd?: readonly { queue: string; key: string; isSet: boolean }[];
}

/** The arguments of `leasehold.resolve_declarations` that describe the caller. */
interface ApplyOptions extends Declarer {
  readonly environment?: string | undefined;
  readonly build?: number | undefined;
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
  readonly moves?: readonly Move[] | null;
  readonly leftOver?: readonly string[] | null;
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
  { process = '', seconds = 0, environment, applied, build = 0, ifNew }: ApplyOptions = {},
  options?: SqlOptions,
): Promise<DeclarationsOutcome> {
  const { app, schedules, queues, types } = toStoredForm(declarations);
  const [row] = await sql.query<{
    fingerprint: string;
    recheck_ms: number | null;
    moves: Move[] | null;
    left_over: string[] | null;
    done: { changed: boolean; not_applied: readonly string[] } | null;
  }>(
    `select fingerprint, recheck_ms, moves, left_over, case when fingerprint is distinct from $7::text
       then (select to_jsonb(a) from leasehold.apply_declarations($1::text, schedules, queues) a) end as done
     from leasehold.resolve_declarations($1::text, $2::jsonb, $3::jsonb, $4::text, $5::int, $6::text, $8::jsonb, $9::int, $10::boolean)`,
    [
      app,
      JSON.stringify(schedules),
      JSON.stringify(queues),
      process,
      seconds,
      environment ?? null,
      applied ?? null,
      JSON.stringify(types),
      build,
      ifNew === true,
    ],
    options,
  );
  return {
    changed: row?.done?.changed ?? false,
    notApplied: row?.done?.not_applied ?? [],
    ...(row && {
      fingerprint: row.fingerprint,
      recheckMs: row.recheck_ms,
      moves: row.moves,
      leftOver: row.left_over,
    }),
  };
}

/**
 * Returns 32 bits that change with a value: with its fields in any order, the source of its functions, and the rules of its
 * schemas. It is FNV-1a, because Web Crypto would be asynchronous, and an attacker gains nothing by forging it.
 */
export function hashCode(value: unknown, from = 0x811c9dc5, seen = new Set<unknown>()): number {
  let hash = from;
  if (seen.has(value) || seen.size > MAX_HASHED_OBJECTS) return hash;
  try {
    if (typeof value !== 'object' || value === null || value instanceof RegExp) {
      const text = `${String(value)} `;
      for (let at = 0; at < text.length; at += 1)
        hash = Math.imul(hash ^ text.charCodeAt(at), 0x1000193);
      return hash;
    }
    seen.add(value);
    // A schema of zod 3 or 4 has its rules in one field, beside many methods and caches. Reading a default would compute it.
    const { _zod, _def, shape } = value as {
      _zod?: { def: object };
      _def?: object;
      shape?: unknown;
    };
    const fields = (_zod?.def ?? _def ?? value) as Record<string, unknown>;
    for (const key of Object.keys(fields).toSorted())
      if (fields === value || key !== 'defaultValue')
        hash = hashCode((key === 'shape' && shape) || fields[key], hashCode(key, hash, seen), seen);
  } catch {
    // A getter of a schema may throw. The hash then only misses that part.
  }
  return hash;
}

function toStoredForm({ app, schedules, queues, onEnd = [], types = {} }: Declarations) {
  const settings = new Map<string, object>(
    Object.entries(queues).map(([queue, limits]) => [queue, toSettings(queue, limits)]),
  );
  for (const { queue, key, isSet } of onEnd)
    settings.set(queue, { ...settings.get(queue), [key]: isSet });
  return {
    app: app ?? null,
    schedules: Object.fromEntries(
      schedules.map((schedule) => [schedule.name, toStoredSchedule(schedule)]),
    ),
    queues: Object.fromEntries(settings),
    types,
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
  maxAttempts,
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
    max_attempts: maxAttempts ?? null,
    schema_version: schemaVersion ?? null,
  };
}

function toSettings(queue: string, options: QueueOptions): QueueSettings {
  return toQueueSettings(options, (option, rule) => invalid(`${option} of queue "${queue}"`, rule));
}

function invalid(what: string, rule: string): LeaseholdError {
  return new LeaseholdError('config_invalid', `The ${what} ${rule}.`, {
    problems: [{ path: what, message: rule }],
  });
}
