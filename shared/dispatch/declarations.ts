/**
 * *Declarations* are the schedules and queue settings in an app's code. `createDeclared` collects them from the options of
 * `leasehold()`. They are applied before a process's first claim, and at each tick. During a deploy several versions run at
 * once, so the database merges theirs (`resolve_declarations`), and writes only what has changed (`apply_declarations`).
 */
import type { CronOptions, Job } from '../handlers/define-job.ts';
import { hasKeys } from '../jobs/defined-options.ts';
import { encodePayload, newestVersion, readPayload } from '../jobs/payload.ts';
import { defined } from '../lib/collections.ts';
import { errorFields, getErrorCode, LeaseholdError } from '../lib/errors.ts';
import type { JsonValue } from '../lib/json.ts';
import { toFieldProblems } from '../lib/parse.ts';
import type { Sql } from '../lib/ports.ts';
import { milliseconds } from '../lib/time.ts';
import { collectLimits } from '../limits/declare.ts';
import type { Limit } from '../jobs/define-limit.ts';
import { toQueueSettings } from '../queues/settings.ts';
import type { QueueOptions, QueueSettings } from '../queues/settings.ts';
import { cronProblem, zoneProblem } from '../schedules/cron.ts';
import type { Move } from './move-jobs.ts';
import type { DeclareDeps, Declared, Declarer } from './platform.ts';

/** A version of the code counts as gone when its next tick is this late. */
export const GONE_AFTER_SECONDS = 120;
/** A serverless function cannot report its end, so it counts as running until its tick, expected every minute, is overdue. */
const FUNCTION: Declarer = { seconds: 60 + GONE_AFTER_SECONDS };
/** How long a process trusts that the earlier owner of its types is still gone. */
const OWNER_CHECK_MS = 60_000;
const MAX_HASHED_OBJECTS = 20_000;
/** The pause between two pages of jobs that move to another queue. */
const NEXT_MOVE_MS = 1000;

/** Stores only the `onCancel` flags, and records no code version, so that a script that adds a job changes no schedule or limit. */
const APPLY_ON_CANCEL = `select from leasehold.apply_declarations(null, '{}',
  case when $2::text is null or leasehold.check_environment($2::text) is null then $1::jsonb else '{}' end)`;

type Queues = Readonly<Record<string, QueueOptions>>;

interface App {
  readonly name?: string;
  readonly jobs: readonly Job[];
  readonly queues?: Queues;
  readonly limits?: readonly Limit[];
}

/** What the code of an app says, as `leasehold.resolve_declarations` takes it. */
type Declarations = ReturnType<typeof collectDeclarations>;

/** @throws {LeaseholdError} `config_invalid` naming the schedule or limit that is wrong */
export function createDeclared(app: App): Declared {
  const declarations = collectDeclarations(app);
  /** The settings that match and are set, by queue. */
  const pick = (pattern: RegExp) =>
    Object.entries(declarations.queues).flatMap(([queue, settings]) => {
      const found = Object.entries(settings).filter(
        ([key, value]) => value !== false && pattern.test(key),
      );
      return found.length > 0 ? [[queue, Object.fromEntries(found)] as const] : [];
    });
  const hasSettings = (queue: string): boolean => Object.hasOwn(declarations.queues, queue);
  let onCancel = pick(/^on_cancel:/);
  /** The fingerprint of this process's last call. */
  let applied: string | undefined;
  let withheld: Applied['withheld'];
  let checkedAt = 0;
  const isWithheld = (kind: string, name: string) => withheld?.includes(`${kind} ${name}`) === true;
  /** Each tick returns the warnings again, but a process logs them once. */
  const logged = new Set<string>();

  const apply = async (deps: DeclareDeps, declarer: Caller) => {
    const { sql, log, environment, build } = deps;
    const caller = { ...declarer, environment, applied, build, sweepMs: deps.config.safetySweepMs };
    const row = await applyDeclared(sql, declarations, caller);
    // The last process gets no row when it stops. It keeps what it knows, in case it starts again.
    if (declarer.seconds !== null) withheld = row.withheld;
    checkedAt = deps.clock.now();
    for (const warning of row.warnings ?? []) {
      const text = JSON.stringify(warning);
      if (!logged.has(text)) log.warn(...warning);
      logged.add(text);
    }
    const leftOut = (row.done && declarer.seconds !== null && row.left_out) || [];
    for (const schedule of [...(row.done?.not_applied ?? []), ...leftOut])
      log.warn('schedule_not_applied', { schedule });
    applied = row.fingerprint ?? applied ?? '';
    const hasMoved =
      row.moves && (await (await import('./move-jobs.ts')).moveJobs(sql, log, row.moves));
    return { hasChanged: row.done?.changed, recheckMs: hasMoved ? NEXT_MOVE_MS : row.recheck_ms };
  };
  return {
    hash: hashCode(declarations),
    hasSettings,
    isWithheld,
    getApp: ({ type = '', queue, unique_key }) => {
      if (!unique_key) return undefined;
      if (declarations.types[type] === queue) return app.name ?? '';
      // With neither a handler nor a name, this code may feed the workers of another service, whose keys are their own.
      return declarations.details.only_added[type] === queue ? app.name : undefined;
    },
    forJobs: new Map(pick(/^(?:max_\w*attempts|retry_for_seconds)$/)),
    apply: async (deps, declarer = FUNCTION) => (await apply(deps, declarer)).recheckMs,
    applyBeforeClaim: async (deps, queue, declarer = FUNCTION) => {
      const isStale =
        withheld && (isWithheld('queue', queue) || deps.clock.now() > checkedAt + OWNER_CHECK_MS);
      if (applied !== undefined && !isStale) return false;
      const done = await apply(deps, { ...declarer, ifNew: true }).catch((error: unknown) => {
        // The claim would fail in the same way, so leave the error to its caller, which logs it only once a minute.
        if (getErrorCode(error) === 'environment_mismatch') throw error;
        // A queue must not run without its limits.
        if (hasSettings(queue)) throw error;
        deps.log.error('maintenance_failed', { part: 'declarations', ...errorFields(error) });
      });
      return Boolean(done?.hasChanged || done?.recheckMs);
    },
    applyOnCancel: async ({ sql, log, environment = null }) => {
      if (applied !== undefined || onCancel.length === 0) return;
      const keys = JSON.stringify(Object.fromEntries(onCancel));
      await sql.query(APPLY_ON_CANCEL, [keys, environment]).catch((error: unknown) => {
        // In an outage, fail now. Otherwise the caller's own statement would go through the same retries again.
        if (getErrorCode(error) === 'database_unavailable') throw error;
        log.error('maintenance_failed', { part: 'declarations', ...errorFields(error) });
      });
      onCancel = [];
    },
  };
}

/** @throws {LeaseholdError} as `createDeclared` */
export function collectDeclarations({ name, jobs, queues = {}, limits: shared = [] }: App) {
  const own = jobs.filter(({ '~options': { run, runBatch } }) => run ?? runBatch);
  checkQueues(queues, jobs);
  const limits = withTimeouts(withFairShare(withDefinedLimits(queues, jobs), jobs), own);
  const settings = new Map<string, object>(
    Object.entries(limits).map(([queue, options]) => [queue, toSettings(queue, options)]),
  );
  // These belong to a type, but are stored, merged and removed like the limits of its queue.
  for (const { type, queue, '~options': options } of own) {
    const { onDead, onCancel, internal } = options;
    const toPeriod = (option: 'sla' | 'expectSuccessEvery', sla = options[option]) =>
      sla === undefined
        ? sla
        : toQueueSettings({ sla }, (_, rule) => invalid(`${option} of "${type}"`, rule))
            .sla_seconds;
    const flags = {
      on_dead: onDead,
      on_cancel: onCancel,
      internal,
      keyed: hasKeys(options),
      sla: toPeriod('sla'),
      success: toPeriod('expectSuccessEvery'),
    };
    for (const [flag, value] of Object.entries(defined(flags)))
      settings.set(queue, {
        ...settings.get(queue),
        [`${flag}:${type}`]: flag === 'sla' || flag === 'success' ? value : Boolean(value),
      });
  }
  const schedules = new Map<string, object>();
  for (const [key, schedule] of own.flatMap(getSchedules)) {
    if (schedules.has(key)) throw invalid(`cron of "${key}"`, 'is defined twice: change its name');
    schedules.set(key, schedule);
  }
  return {
    app: name ?? null,
    schedules: Object.fromEntries(schedules),
    queues: Object.fromEntries(settings),
    types: getQueuesByType(own),
    details: {
      limits: collectLimits(shared, own),
      only_added: getQueuesByType(jobs.filter((job) => !own.includes(job))),
      schema_versions: Object.fromEntries(
        own.map((job) => [job.type, job['~options'].schemaVersions]),
      ),
    },
  };
}

function getQueuesByType(jobs: readonly Job[]) {
  return Object.fromEntries(jobs.map(({ type, queue }) => [type, queue]));
}

/** Checks what the rules of single settings cannot see. The API has the same rule for `delivery`. */
function checkQueues(queues: Queues, jobs: readonly Job[]): void {
  for (const [queue, options] of Object.entries<unknown>(queues)) {
    if (typeof options !== 'object' || options === null)
      throw invalid(
        `settings of queue "${queue}"`,
        'must be an object, such as { concurrency: 5 }',
      );
  }
  for (const { type, queue, '~options': options } of jobs) {
    if (queues[queue]?.delivery !== 'pull') continue;
    if (options.limit)
      throw invalid(
        `limit of "${type}"`,
        'cannot hold in a pull queue: use its rateLimit or concurrency',
      );
    if (!(options.run ?? options.runBatch)) continue;
    const rule = `must be "handler", because the job "${type}" has a handler in this app`;
    throw invalid(`delivery of queue "${queue}"`, rule);
  }
}

/** Other jobs must not be in a queue with fair share: they would skip the rotation of the keys, or lose the order of their keys. */
function withFairShare(queues: Queues, jobs: readonly Job[]) {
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
function withTimeouts(queues: Queues, jobs: readonly Job[]): Queues {
  const limits = { ...queues };
  for (const { queue, '~options': options } of jobs) {
    const { timeout } = options;
    if (timeout === undefined) continue;
    const most = limits[queue]?.timeout ?? '15 min';
    if (milliseconds(timeout) > milliseconds(most)) limits[queue] = { ...limits[queue], timeout };
  }
  return limits;
}

const DEFINED_LIMITS = [
  'concurrency',
  'rateLimit',
  'keyConcurrency',
  'keyAfterDeath',
  'backoff',
] as const;

/** A limit in a definition holds for the whole queue, so its jobs must agree. `queues` wins over them. */
function withDefinedLimits(queues: Queues, jobs: readonly Job[]) {
  const limits = { ...queues };
  const first = new Map<string, { readonly type: string; readonly settings: string }>();
  for (const { type, queue, '~options': options } of jobs) {
    for (const name of DEFINED_LIMITS) {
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

function getSchedules({ type, queue, '~options': options }: Job): [name: string, object][] {
  const { cron = [], schema, maxAttempts = null } = options;
  return [cron].flat().map((entry, index) => {
    const one: CronOptions<unknown> = typeof entry === 'string' ? { pattern: entry } : entry;
    const { name = index === 0 ? type : `${type}:${index + 1}` } = one;
    const what = `cron of "${name}"`;
    const unknown = Object.keys(one).find((key) => !/^(pattern|payload|timeZone|name)$/.test(key));
    if (unknown) throw invalid(what, `has the unknown option "${unknown}"`);
    const [text, payloadTypes] = encodePayload(type, one.payload);
    const checked = schema?.['~standard'].validate(
      readPayload({ payload: JSON.parse(text) as JsonValue, payload_types: payloadTypes }),
    );
    // `leasehold()` is synchronous, and cannot await an asynchronous schema. A wrong payload then fails the schedule's first
    // job.
    if (checked instanceof Promise) checked.catch(() => undefined);
    else if (checked?.issues !== undefined) {
      const problems = toFieldProblems(checked.issues, ['payload']);
      const list = problems.map(({ path, message }) => `${path}: ${message}`).join('; ');
      throw invalid(what, `has a payload that does not fit the schema: ${list}`);
    }
    const { pattern, timeZone = options.timeZone ?? 'UTC' } = one;
    const [wrongCron, wrongZone] = [cronProblem(pattern), zoneProblem(timeZone)];
    if (wrongCron !== undefined) throw invalid(what, wrongCron);
    if (wrongZone !== undefined) throw invalid(`timeZone of "${name}"`, wrongZone);
    const payload = { payload: JSON.parse(text) as JsonValue, payload_types: payloadTypes ?? null };
    const job = { max_attempts: maxAttempts, schema_version: newestVersion(options) ?? null };
    return [name, { cron: pattern, time_zone: timeZone, queue, type, ...payload, ...job }];
  });
}

/** The arguments of `leasehold.resolve_declarations` that describe the caller. */
interface Caller extends Declarer {
  readonly environment?: string | undefined;
  readonly build?: number | undefined;
  readonly ifNew?: boolean;
  readonly sweepMs?: number | undefined;
  /**
   * The `fingerprint` of its last call. While it is unchanged, nothing is applied, so a schedule deleted by hand does not
   * return.
   */
  readonly applied?: string | undefined;
}

/** The result of `leasehold.resolve_declarations`, and in `done` that of `leasehold.apply_declarations`. */
type Applied = Partial<{
  fingerprint: string | null;
  recheck_ms: number | null;
  moves: Move[] | null;
  withheld: string[] | null;
  warnings: [event: string, fields: Record<string, string | number>][] | null;
  /** The caller's schedules that a newer version has removed, or that another app owns. */
  left_out: string[] | null;
  done: { changed: boolean; not_applied: readonly string[] } | null;
}>;

/** Writes what has changed in the code, in one round trip. It is idempotent, also across processes. */
export async function applyDeclared(
  sql: Sql,
  { app, schedules, queues, types, details }: Declarations,
  {
    process = '',
    seconds = 0,
    environment,
    applied,
    build = 0,
    ifNew = false,
    sweepMs,
  }: Caller = {},
): Promise<Applied> {
  const documents = [schedules, queues, types].map((one) => JSON.stringify(one));
  const [row = {}] = await sql.query<Applied>(
    `select fingerprint, recheck_ms, moves, withheld, warnings, case when fingerprint <> $8::text
       then (select to_jsonb(a) from leasehold.apply_declarations($1::text, schedules, queues) a) end as done,
       (select jsonb_agg(n) from jsonb_object_keys($2::jsonb) n where schedules -> n is null) as left_out
     from leasehold.resolve_declarations($1::text, $2::jsonb, $3::jsonb, $5::text, $6::int, $7::text, $4::jsonb, $9::int, $10::boolean, $11::jsonb)`,
    [
      app,
      ...documents,
      process,
      seconds,
      environment ?? null,
      applied ?? '',
      build,
      ifNew,
      JSON.stringify({ ...details, sweep_ms: sweepMs }),
    ],
  );
  return row;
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

function toSettings(queue: string, options: QueueOptions): QueueSettings {
  return toQueueSettings(options, (option, rule) => invalid(`${option} of queue "${queue}"`, rule));
}

function invalid(what: string, rule: string): LeaseholdError {
  return new LeaseholdError('config_invalid', `The ${what} ${rule}.`, {
    problems: [{ path: what, message: rule }],
  });
}
