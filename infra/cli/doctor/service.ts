/** Checks whether the service responds, whether jobs and schedules run, and whether the clocks agree. */
import type { ApiResult } from '../../../shared/client/connection.ts';
import { SERVICE_API } from '../../../shared/dispatch/api.ts';
import { describeWait } from '../../../shared/jobs/wait-reason.ts';
import { decodeJwt } from '../../../shared/lib/jwt.ts';
import { MAX_PAGE_SIZE, SIGNATURE_TOLERANCE_SECONDS } from '../../../shared/lib/limits.ts';
import { overview } from '../../../shared/queues/schemas.ts';
import type { Overview } from '../../../shared/queues/schemas.ts';
import type { ScheduleSummary } from '../../../shared/schedules/api.ts';
import type { Connection } from '../connection.ts';
import { durationText } from '../terminal.ts';
import type { DoctorDatabase, Query } from './database.ts';
import { fail, ok, skipped, warn } from './finding.ts';
import type { Finding } from './finding.ts';

const HEALTH = 'service.reachable';
const TOKEN = 'service.token';
const READY = 'service.ready';
const CLOCK = 'service.clock';

const TIMEOUT_MS = 15_000;
/** Warn if the token expires sooner than this. */
const SOON_MS = 3 * 24 * 60 * 60 * 1000;
/** HTTP dates have whole seconds. */
const DATE_ERROR_MS = 1000;

/** Checks whether the service responds, accepts the token, and fits its database. */
export async function checkService(
  { url, token, isDev }: Connection,
  now: () => number,
): Promise<readonly Finding[]> {
  const began = now();
  const health = await tryFetch(`${url}/v1/health`, {});
  if (health === undefined || health.status !== 200) {
    const seen = health === undefined ? 'does not respond' : `responds with ${health.status}`;
    return [
      fail(
        HEALTH,
        `${url} ${seen}`,
        'Check LEASEHOLD_URL, and whether the functions are deployed there.',
      ),
    ];
  }
  const tookMs = now() - began;
  const bearer = await token?.();
  return [
    ok(HEALTH, `${url} responds in ${tookMs} ms`),
    bearer === undefined || isDev === true
      ? skipped(TOKEN, 'LEASEHOLD_TOKEN is not needed in the folder where "leasehold dev" runs')
      : await tokenFinding(bearer, now()),
    dateFinding(health, began + tookMs / 2, tookMs),
    ...(await readyFindings(url, bearer, now)),
  ];
}

async function tokenFinding(token: string, nowMs: number): Promise<Finding> {
  const claims = decodeJwt(token);
  if (claims === undefined) {
    return fail(
      TOKEN,
      'LEASEHOLD_TOKEN is not a valid token',
      'Create one: leasehold token --help',
    );
  }
  const { sub, scope, exp, iat, queues } = claims;
  const who = `${typeof sub === 'string' ? sub : 'no subject'}, scopes ${typeof scope === 'string' ? scope : 'none'}${Array.isArray(queues) ? `, ${queues.length} queues` : ''}`;
  if (typeof exp !== 'number')
    return fail(
      TOKEN,
      `${who}, without an expiry time`,
      'The service rejects such a token. Create a new one: leasehold token --help',
    );
  const leftMs = exp * 1000 - nowMs;
  if (leftMs <= 0) {
    return fail(
      TOKEN,
      `${who}, expired ${durationText(leftMs)} ago`,
      'Create a new one: leasehold token --help',
    );
  }
  const text = `${who}, valid for ${durationText(leftMs)}`;
  // Some callers create a short token for each call. So warn only about tokens that are older.
  return leftMs < SOON_MS && typeof iat === 'number' && nowMs - iat * 1000 > SOON_MS
    ? warn(TOKEN, text, 'Create a new one soon: leasehold token --help')
    : ok(TOKEN, text);
}

function dateFinding(response: Response, sentMs: number, tookMs: number): Finding {
  const date = Date.parse(response.headers.get('date') ?? '');
  if (Number.isNaN(date)) return skipped(CLOCK, 'the response has no date');
  // HTTP dates are rounded down to whole seconds, so on average they are half a second behind.
  return clockFinding(
    CLOCK,
    'the service',
    date + DATE_ERROR_MS / 2 - sentMs,
    tookMs / 2 + DATE_ERROR_MS / 2,
  );
}

async function readyFindings(
  url: string,
  bearer: string | undefined,
  now: () => number,
): Promise<readonly Finding[]> {
  const headers = bearer === undefined ? {} : { authorization: `Bearer ${bearer}` };
  const response = await tryFetch(`${url}/v1/ready`, headers);
  const body: unknown = await response?.json().catch(() => undefined);
  const ready = SERVICE_API.ready.responses[200].body.safeParse(body);
  if (ready.success) {
    const { schema_version: schema, last_tick_at: tick } = ready.data;
    const queues = await tryFetch(`${url}/v1/overview`, headers);
    const seen = overview.safeParse(await queues?.json().catch(() => undefined)).data;
    return [
      ok(READY, `the code fits its database, schema ${schema}`),
      checkTick('service.tick', tick, now()),
      ...(seen ? checkDueWork('service.due_work', seen, tick !== null) : []),
    ];
  }
  const { detail, code } = parseProblem(body);
  if (response?.status === 401 || response?.status === 403) {
    return [
      fail(
        READY,
        `the service rejects the token: ${detail}`,
        'The token must be signed for this deployment and have the scope read.',
      ),
    ];
  }
  const seen = response === undefined ? 'no response' : `${response.status} ${code}: ${detail}`;
  return [fail(READY, seen, `Look for ${code} in docs/reference/errors.md.`)];
}

function parseProblem(body: unknown): { readonly detail: string; readonly code: string } {
  const { detail, code } = (body ?? {}) as { readonly detail?: unknown; readonly code?: unknown };
  return {
    detail: typeof detail === 'string' ? detail : 'this is not a response of Leasehold',
    code: typeof code === 'string' ? code : 'unexpected_response',
  };
}

async function tryFetch(
  url: string,
  headers: Readonly<Record<string, string>>,
): Promise<Response | undefined> {
  try {
    return await fetch(url, {
      headers,
      redirect: 'manual',
      signal: AbortSignal.timeout(TIMEOUT_MS),
    });
  } catch {
    return undefined;
  }
}

const LONG_WAIT_MS = 10 * 60 * 1000;
const MAX_QUEUES = 20;
const MAX_JOBS = 20;

type SchedulePage = ApiResult<'listSchedules'>;

/** Compares the clock of the database with the clock of this machine. */
export async function checkDatabaseClock(
  { query }: DoctorDatabase,
  now: () => number,
): Promise<readonly Finding[]> {
  const before = now();
  const [row] = await query<{ ms: string }>(
    'select extract(epoch from clock_timestamp()) * 1000 as ms',
  );
  const after = now();
  const middle = (before + after) / 2;
  const ahead = Number(row?.ms ?? middle) - middle;
  return [clockFinding('database.clock', 'the database', ahead, (after - before) / 2)];
}

/** Error codes of jobs that no worker knows. For other jobs, the code is the SQLSTATE. */
const NO_WORKER_KNOWS = ['unknown_type', 'unsupported_schema_version'];

/** Checks for due jobs that no worker takes, broken jobs, failing schedules, and scheduled passes that stopped. */
export async function checkWork({ query }: DoctorDatabase): Promise<readonly Finding[]> {
  const [tick] = await query<{ at: Date | null; now: Date }>(
    `select leasehold.last_upkeep('tick') as at, clock_timestamp() as now`,
  );
  const nowMs = tick?.now.getTime() ?? 0;
  const [now] = await query<{ overview: Overview }>('select leasehold.overview() as overview');
  const broken = await query<{
    job_id: string;
    error_code: string;
    message: string;
    retry_at: Date;
  }>('select job_id, error_code, message, retry_at from leasehold.quarantined_jobs($1)', [
    MAX_JOBS,
  ]);
  return [
    checkTick('database.tick', tick?.at?.toISOString() ?? null, nowMs),
    ...(now ? checkDueWork('database.due_work', now.overview, Boolean(tick?.at)) : []),
    ...(broken.length === 0
      ? [ok('database.quarantine', 'every job can be processed')]
      : broken.map(({ job_id: id, error_code: code, message, retry_at: at }) =>
          warn(
            'database.quarantine',
            `job ${id} cannot be processed (${code}: ${message}); next attempt at ${at.toISOString()}`,
            `${NO_WORKER_KNOWS.includes(code) ? 'Deploy a worker that knows it' : 'Repair its rows'}, or cancel the job: leasehold cancel ${id}`,
          ),
        )),
    ...(await checkSchedules(query)),
  ];
}

/** Due jobs are fine only if a worker takes jobs of their queue, and they have not waited long. */
function checkDueWork(check: string, { at, queues }: Overview, hasTicked: boolean): Finding[] {
  const nowMs = Date.parse(at);
  const findings = queues.flatMap((queue) => {
    const { name, due, expired, delivery, wait_reason: reason } = queue;
    if (reason === null || reason.cause === 'pause') return [];
    const why = describeWait(reason, nowMs);
    if (reason.cause === 'no_handler') {
      const todo = `Deploy a worker that knows it, or cancel it: leasehold list --queue '${name}'`;
      return [warn(check, `queue ${name}: ${why}`, todo)];
    }
    const waitedMs = nowMs - Date.parse(queue.oldest_due_at ?? queue.oldest_expired_at ?? at);
    const count = `${due.count + expired.count}${due.capped ? ' or more' : ''}`;
    const found = `queue ${name}: ${count} due, the oldest for ${durationText(waitedMs)}`;
    if (reason.cause === 'worker' && hasTicked) {
      const todo = 'To see whether a worker takes them, run the doctor again in two minutes.';
      return [skipped(check, found, todo)];
    }
    if (reason.cause === 'worker' || reason.cause === 'no_worker')
      return [warn(check, `${found}, and no worker takes them`, remedyFor(delivery))];
    const todo = `Add workers, or raise its limits: leasehold api get-queue '${name}'`;
    return waitedMs > LONG_WAIT_MS ? [warn(check, `${found}. ${why}`, todo)] : [];
  });
  if (findings.length > 0) return findings.slice(0, MAX_QUEUES);
  const isDue = queues.some(({ wait_reason }) => wait_reason !== null);
  return [ok(check, isDue ? 'no due job lacks a worker' : 'no job is due')];
}

/** Checks for schedules that fail to add their jobs. */
async function checkSchedules(query: Query): Promise<readonly Finding[]> {
  const check = 'database.schedules';
  const failing: ScheduleSummary[] = [];
  let after: string | null = null;
  do {
    const [row]: readonly { page: SchedulePage }[] = await query<{ page: SchedulePage }>(
      'select leasehold.list_schedules($1, $2) as page',
      [after, MAX_PAGE_SIZE],
    );
    failing.push(...(row?.page.schedules ?? []).filter(({ failure }) => failure !== null));
    after = row?.page.next_cursor ?? null;
  } while (after !== null);
  if (failing.length === 0) return [ok(check, 'no schedule fails')];
  return failing.map(({ name, failure }) =>
    warn(
      check,
      `schedule ${name} fails: ${failure?.message ?? ''}`,
      `Show it with "leasehold api get-schedule '${name}'", and correct it with "leasehold api edit-schedule".`,
    ),
  );
}

function remedyFor(delivery: string): string {
  if (delivery === 'pull') return 'Check that its workers run.';
  return 'Check that your app runs jobs (in Node: jobs.start()), and that its list of jobs has this one.';
}

/** Twice the default pause between two scheduled passes. */
const LATE_MS = 2 * 60 * 60 * 1000;

/** Checks whether scheduled passes still run. If they stop, no other check notices it. */
function checkTick(check: string, lastAt: string | null, nowMs: number): Finding {
  if (lastAt === null) {
    return warn(
      check,
      'no scheduled pass has succeeded yet',
      'Check that the deployment calls jobs.start() (Node), or has its cron (Cloudflare, Vercel) or its schedule (AWS).',
    );
  }
  const agoMs = nowMs - Date.parse(lastAt);
  const found = `the last successful scheduled pass was ${durationText(agoMs)} ago`;
  if (agoMs <= LATE_MS) return ok(check, found);
  return warn(
    check,
    found,
    'Check that the deployment has its cron or schedule, and read its logs. If LEASEHOLD_SAFETY_SWEEP_MINUTES is longer than this, all is well.',
  );
}

const WARN_MS = 5000;
const FAIL_MS = SIGNATURE_TOLERANCE_SECONDS * 1000;
const REMEDY =
  'Synchronise the clock of this machine with NTP. If it is wrong by five minutes, signatures are rejected. ' +
  'If it is wrong by a day, job ids are rejected.';

/**
 * Compares another clock with the clock of this machine.
 *
 * @param whose name of the other machine, such as "the database"
 * @param aheadMs how far the other clock is ahead; negative if it is behind
 * @param errorMs measuring error of `aheadMs`
 */
function clockFinding(check: string, whose: string, aheadMs: number, errorMs: number): Finding {
  const off = Math.max(0, Math.abs(aheadMs) - errorMs);
  if (off <= WARN_MS) return ok(check, `${whose} and this machine have the same time`);
  const found = `${whose} is ${durationText(off)} ${aheadMs > 0 ? 'ahead of' : 'behind'} this machine`;
  return off > FAIL_MS ? fail(check, found, REMEDY) : warn(check, found, REMEDY);
}
