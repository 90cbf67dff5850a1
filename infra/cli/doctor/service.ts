/** Checks that the service responds, that jobs and schedules are running, and that the clocks agree. */
import { join } from 'node:path';

import type { Routines } from '../../../shared/database/routines.ts';
import { SERVICE_API } from '../../../shared/api/dispatch.ts';
import { sendToEitherSlash } from '../../../shared/lib/either-slash.ts';
import { decodeJwt } from '../../../shared/lib/jwt.ts';
import { SIGNATURE_TOLERANCE_SECONDS } from '../../../shared/lib/limits.ts';
import { CRON_HEADERS } from '../../../shared/lib/names.ts';
import { overview } from '../../../shared/queues/schemas.ts';
import { describeProblem, PROBLEM_ADVICE } from '../../../shared/health/problems.ts';
import type { Problems } from '../../../shared/health/problems.ts';
import { readText } from '../../dev/text-files.ts';
import type { Connection } from '../connection.ts';
import { durationText } from '../terminal.ts';
import type { Query } from './database.ts';
import { fail, ok, skipped, warn } from './finding.ts';
import type { Finding } from './finding.ts';

const HEALTH = 'service.reachable';
const TOKEN = 'service.token';
const READY = 'service.ready';
const CLOCK = 'service.clock';
const CRON = 'service.cron';

const TIMEOUT_MS = 15_000;
/** Warn if the token expires sooner than this. */
const SOON_MS = 3 * 24 * 60 * 60 * 1000;
/** HTTP dates are only accurate to the second. */
const DATE_ERROR_MS = 1000;

/** Checks that the service responds, accepts the token, and is compatible with its database. */
export async function checkService(
  { url, token, isDev }: Connection,
  now: () => number,
): Promise<Finding[]> {
  const began = now();
  const health = await tryFetch(`${url}/v1/health`, {});
  if (health === undefined || health.status !== 200) {
    const seen = health === undefined ? 'did not respond' : `responded with ${health.status}`;
    return [
      fail(HEALTH, `${url} ${seen}`, 'Check LEASEHOLD_URL, and that your app is deployed there.'),
      ...(health ? await cronFindings(url) : []),
    ];
  }
  const tookMs = now() - began;
  const bearer = await token?.();
  return [
    ok(HEALTH, `${url} responded in ${tookMs} ms`),
    bearer === undefined || isDev === true
      ? skipped(TOKEN, 'LEASEHOLD_TOKEN is not needed in the folder where "leasehold dev" runs')
      : tokenFinding(bearer, now()),
    dateFinding(health, began + tookMs / 2, tookMs),
    ...(await readyFindings(url, bearer, now)),
    ...(await cronFindings(url)),
  ];
}

/**
 * Checks that a deployment on Vercel can reach its cron route, because it hands its work over to its successor there. The requests
 * carry no secret, so they start nothing. Returns no finding for an app on another host.
 */
async function cronFindings(url: string): Promise<Finding[]> {
  const harm =
    'On Vercel, a replaced deployment then cannot hand over, and keeps running its old code until you delete it';
  const open = 'Let requests to this route pass your middleware, redirects and protection.';
  const first = await tryFetch(`${url}/cron`, {}, 'POST');
  const deployment = first?.headers.get(CRON_HEADERS.deployment);
  if (first === undefined || deployment === '') return [];
  if (!deployment) {
    const isOurs = first.headers.get('content-type')?.includes('problem+json');
    if (isOurs || first.status === 404) return [];
    return [warn(CRON, `something in front of ${url}/cron sends ${first.status}. ${harm}`, open)];
  }
  const target = first.headers.get(CRON_HEADERS.url);
  if (target === null) {
    const todo = 'Set CRON_SECRET, and the option "url" if your app passes it. Then deploy again.';
    return [warn(CRON, `the app has no secret or no URL to call itself. ${harm}`, todo)];
  }
  const second = await tryFetch(target, {}, 'POST');
  const calls = `the app calls itself at ${target}`;
  const todo = `Set the option "url" to the address that serves this app without a redirect. ${open}`;
  if (second === undefined) return [warn(CRON, `${calls}, which this machine cannot reach`, todo)];
  const reached = second.headers.get(CRON_HEADERS.deployment);
  if (reached === deployment) return [ok(CRON, calls)];
  const seen = reached === null ? `responds with ${second.status}` : 'is another deployment';
  return [warn(CRON, `${calls}, which ${seen}. ${harm}`, todo)];
}

/**
 * Checks the path of our cron in the Vercel configuration of this folder. A cron follows no
 * redirect, and Next.js redirects to add or remove a trailing slash before our code can log it.
 */
export async function checkCronPath({ url }: Connection, folder: string): Promise<Finding[]> {
  const check = 'service.cron_path';
  const ours = [`${new URL(url).pathname.replace(/\/$/, '')}/cron`, '/leasehold/cron'];
  const config = ['vercel.json', 'vercel.ts'].map((name) => readText(join(folder, name))).join();
  const path = [...config.matchAll(/\bpath['"]?:\s*['"]([^'"]+)/g)]
    .map(([, one = '']) => one)
    .find((one) => ours.includes(one.replace(/\/$/, '')));
  if (path === undefined) return [];
  // The request carries no secret, so it starts nothing.
  const init = { redirect: 'manual', signal: AbortSignal.timeout(TIMEOUT_MS) } as const;
  const response = await fetch(new URL(path, url), init).catch(() => undefined);
  if (response === undefined) return [skipped(check, `${path} did not respond`)];
  const target = response.headers.get('location');
  if (target === null) return [ok(check, `the cron's path ${path} is not redirected`)];
  const found = `the cron never arrives, because ${path} redirects to ${target}`;
  return [
    fail(
      check,
      found,
      "In your Vercel configuration, write the cron's path as your site serves it.",
    ),
  ];
}

function tokenFinding(token: string, nowMs: number): Finding {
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
      'The service rejects tokens that never expire. Create a new one: leasehold token --help',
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
  // Don't warn about recently issued tokens, because some callers create a short-lived token for each call.
  return leftMs < SOON_MS && typeof iat === 'number' && nowMs - iat * 1000 > SOON_MS
    ? warn(TOKEN, text, 'Create a new one soon: leasehold token --help')
    : ok(TOKEN, text);
}

function dateFinding(response: Response, sentMs: number, tookMs: number): Finding {
  const date = Date.parse(response.headers.get('date') ?? '');
  if (Number.isNaN(date)) return skipped(CLOCK, 'the response has no Date header');
  // Add half a second, which is the average error from rounding HTTP dates down to whole seconds.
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
): Promise<Finding[]> {
  const headers = bearer === undefined ? {} : { authorization: `Bearer ${bearer}` };
  const response = await tryFetch(`${url}/v1/ready`, headers);
  const body: unknown = await response?.json().catch(() => undefined);
  const ready = SERVICE_API.ready.responses[200].body.safeParse(body);
  if (ready.success) {
    const { schema_version: schema, last_tick_at: tick } = ready.data;
    const queues = await tryFetch(`${url}/v1/overview`, headers);
    const seen = overview.safeParse(await queues?.json().catch(() => undefined)).data;
    return [
      ok(READY, `the code is compatible with its database, schema ${schema}`),
      checkTick('service.tick', tick, now()),
      ...(seen
        ? toFindings('service.health', seen)
        : [
            fail(
              'service.health',
              'the service did not return an overview',
              "Check your app's logs.",
            ),
          ]),
    ];
  }
  const { detail, code } = parseProblem(body);
  if (response?.status === 401 || response?.status === 403) {
    return [
      fail(
        READY,
        `the service rejected the token: ${detail}`,
        'The token must be signed for this deployment and have the read scope.',
      ),
    ];
  }
  const seen = response === undefined ? 'no response' : `${response.status} ${code}: ${detail}`;
  return [fail(READY, seen, `Look for ${code} in docs/reference/errors.md.`)];
}

function parseProblem(body: unknown): { readonly detail: string; readonly code: string } {
  const { detail, code } = (body ?? {}) as { readonly detail?: unknown; readonly code?: unknown };
  return {
    detail: typeof detail === 'string' ? detail : 'the response did not come from Leasehold',
    code: typeof code === 'string' ? code : 'unexpected_response',
  };
}

function tryFetch(url: string, headers: Record<string, string>, method = 'GET') {
  const signal = AbortSignal.timeout(TIMEOUT_MS);
  const send = (to: string) => fetch(to, { method, headers, redirect: 'manual', signal });
  return sendToEitherSlash(url, send).catch(() => undefined);
}

const MAX_JOBS = 20;

/** Compares the database's clock with this machine's clock. */
export async function checkDatabaseClock(query: Query, now: () => number): Promise<Finding> {
  const before = now();
  const [row] = await query<{ ms: string }>(
    'select extract(epoch from clock_timestamp()) * 1000 as ms',
  );
  const after = now();
  const middle = (before + after) / 2;
  const ahead = Number(row?.ms ?? middle) - middle;
  return clockFinding('database.clock', 'the database', ahead, (after - before) / 2);
}

/**
 * Checks that the dispatcher is still running periodically. Also lists the jobs that were quarantined because their rows cause
 * Postgres errors.
 */
export async function checkWork(query: Query): Promise<Finding[]> {
  const [tick] = await query<{ at: Date | null; now: Date }>(
    `select leasehold.last_maintenance('tick') as at, clock_timestamp() as now`,
  );
  const nowMs = tick?.now.getTime() ?? 0;
  const broken = await query<Routines['quarantined_jobs']['row']>(
    // Select only the jobs that were quarantined for a Postgres error, whose code is a five-character SQLSTATE. The others were
    // quarantined because no worker knows their type, and `checkHealth` already reports those.
    'select job_id, error_code, message, retry_at from leasehold.quarantined_jobs(1000) where length(error_code) = 5 limit $1',
    [MAX_JOBS],
  );
  return [
    checkTick('database.tick', tick?.at?.toISOString() ?? null, nowMs),
    ...(broken.length === 0
      ? [ok('database.quarantine', 'no job has broken rows')]
      : broken.map(({ job_id: id, error_code: code, message, retry_at: at }) =>
          warn(
            'database.quarantine',
            `job ${id} cannot be processed (${code}: ${message}); next attempt at ${at.toISOString()}`,
            `Repair its rows, or cancel the job: leasehold cancel ${id}`,
          ),
        )),
  ];
}

/** Reports the same health problems that the dashboard shows. */
export async function checkHealth(query: Query): Promise<Finding[]> {
  const rows = await query<{ problems: Problems }>('select leasehold.problems()');
  return rows.flatMap(({ problems }) => toFindings('database.health', problems));
}

function toFindings(check: string, { at, problems }: Problems): Finding[] {
  if (problems.length === 0) return [ok(check, 'no queue, schedule or relay has a problem')];
  return problems.map((problem) =>
    warn(check, describeProblem(problem, Date.parse(at)), `${PROBLEM_ADVICE[problem.kind]}.`),
  );
}

/** Warn if the dispatcher's periodic run (its tick) hasn't happened for this long, which is twice the default interval. */
const LATE_MS = 2 * 60 * 60 * 1000;

/** Checks that the dispatcher's periodic run (its tick) is still happening. No other check would notice if it stopped. */
function checkTick(check: string, lastAt: string | null, nowMs: number): Finding {
  if (lastAt === null) {
    return warn(
      check,
      'no tick has succeeded yet',
      'Check that the deployment calls jobs.start() (Node), or has its cron (Cloudflare, Vercel) or its schedule (AWS).',
    );
  }
  const agoMs = nowMs - Date.parse(lastAt);
  const found = `the last successful tick was ${durationText(agoMs)} ago`;
  if (agoMs <= LATE_MS) return ok(check, found);
  return warn(
    check,
    found,
    'Check that the deployment has its cron or schedule, and read its logs. If LEASEHOLD_SAFETY_SWEEP_MINUTES is longer than this, you can ignore this warning.',
  );
}

const WARN_MS = 5000;
const FAIL_MS = SIGNATURE_TOLERANCE_SECONDS * 1000;
const REMEDY =
  "Synchronize this machine's clock with NTP. If it is off by five minutes, signatures are rejected. " +
  'If it is off by a day, job ids are rejected.';

/**
 * Compares a remote clock with this machine's clock.
 *
 * @param whose what to call the remote machine, such as "the database"
 * @param aheadMs how far ahead the remote clock is; negative if it is behind
 * @param errorMs the margin of error in `aheadMs`
 */
function clockFinding(check: string, whose: string, aheadMs: number, errorMs: number): Finding {
  const off = Math.max(0, Math.abs(aheadMs) - errorMs);
  if (off <= WARN_MS)
    return ok(check, `${whose} and this machine differ by at most ${durationText(WARN_MS)}`);
  const found = `${whose} is ${durationText(off)} ${aheadMs > 0 ? 'ahead of' : 'behind'} this machine`;
  return off > FAIL_MS ? fail(check, found, REMEDY) : warn(check, found, REMEDY);
}
