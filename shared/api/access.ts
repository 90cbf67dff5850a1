/** Authorization: which queues, jobs and scopes a caller may use. functions/http/auth.ts has authenticated the caller. */
import { allowedJobs, allowsQueue } from '../actions/context.ts';
import { callValue } from '../database/call-sql.ts';
import type { DispatchDeps, RateLimitedCall, RateVerdict } from '../dispatch/platform.ts';
import type { Job } from '../jobs/schemas.ts';
import { errorFields, HttpError, invalidRequest, LeaseholdError } from '../lib/errors.ts';
import { ALERT_TYPE } from '../lib/names.ts';
import type { RouteScope } from '../lib/names.ts';
import type { Sql } from '../lib/ports.ts';
import type { CallContext } from './operation.ts';

/** The part of a caller that queue checks need. */
type Caller = Pick<CallContext, 'onlyQueues'>;

type CallerWithSql = Caller & { readonly sql: Sql };

/**
 * @param what names the queue in the message. Pass it if the caller should not learn the name.
 * @throws {LeaseholdError} `forbidden`
 */
export function requireQueue(caller: Caller, queue: string, what = `"${queue}"`): void {
  if (allowsQueue(caller, queue)) return;
  throw insufficientScope(
    `The token may not use the queue ${what}. Add it with: leasehold token --queue`,
  );
}

/**
 * Rejects tokens that are limited to certain queues. Use it for resources without a queue, such as the outbox, and for
 * calls that skip or repeat effects, which may be in any queue.
 *
 * @throws {LeaseholdError} `forbidden`
 */
export function requireAllQueues({ onlyQueues }: Caller): void {
  if (onlyQueues === undefined) return;
  throw insufficientScope(
    'The token is limited to certain queues. This call needs a token for all queues: leasehold token --all-queues',
  );
}

/**
 * Checks that the caller may use the job that the request names. Jobs of other queues are "not found". Queries the database
 * only when the token is limited to certain queues.
 *
 * @throws {LeaseholdError} `not_found`
 */
export async function requireJob(caller: CallerWithSql, jobId: string): Promise<void> {
  if ((await allowedJobs(caller, [jobId])).length === 0) throw noSuchJob();
}

/**
 * Decides which queue a list shows: the requested one, or the only one that the token may use. Undefined: all queues.
 *
 * @param path of the field that names the queue
 * @throws {LeaseholdError} `forbidden`; `invalid_request` when the token allows several queues and the request names none
 */
export function listedQueue(
  caller: Caller,
  asked: string | undefined,
  path: string,
): string | undefined {
  if (asked !== undefined) {
    requireQueue(caller, asked);
    return asked;
  }
  if (caller.onlyQueues === undefined) return undefined;
  const [only, ...others] = caller.onlyQueues;
  if (only !== undefined && others.length === 0) return only;
  throw invalidRequest([{ path, message: 'is required: the token is limited to certain queues' }]);
}

/**
 * The handlers of internal jobs trust their input, and any job in their queue could take their keys. So no caller of the API may
 * add, copy, edit or claim one there. This checks what the code of this deployment defines, at no cost. The database checks the
 * rest: see `migrations/routines/queues/internal.sql`.
 *
 * @throws {LeaseholdError} `forbidden`
 */
export function requirePublic({ handlers }: CallContext, { queue, type }: Target): void {
  const isInternal =
    queue === ALERT_TYPE ||
    handlers.jobs.some(
      (job) => job['~options'].internal && (job.queue === queue || job.type === type),
    );
  if (isInternal) throw internal();
}

type Target = {
  readonly queue: string;
  readonly type?: string;
  /** In the database, an onDead or onCancel closes the queue too. */
  readonly with_handlers?: true;
};

/**
 * The same for a claim, which cannot choose its type. Whoever holds a job decides its result, so a queue with any handler is
 * closed too.
 */
export function requireClaimable(call: CallContext, queue: string): void {
  requirePublic(call, { queue });
  if (call.handlers.serves(queue)) throw handledByApp();
}

/** The same for a call whose routine does not check the declarations. */
export async function requirePublicInDatabase(call: CallContext, target: Target): Promise<void> {
  requirePublic(call, target);
  if (await callValue(call.sql, 'is_internal_queue', target)) throw internal();
}

/** The same for a stored job. An unknown id passes, and so does a question, which no handler runs. */
export async function requirePublicJob(
  call: CallContext,
  job_id: string,
): Promise<Job | undefined> {
  const job: Job | null = await callValue(call.sql, 'get_job', { job_id, explain: false });
  if (job === null || job.type === 'leasehold.question') return undefined;
  if (job.dead_job_id ?? job.cancelled_job_id) throw internal();
  await requirePublicInDatabase(call, job);
  return job;
}

/** The same for a report, which must not use the lease of one of the app's workers. People still report on escalated jobs. */
export async function requireReportable(call: CallContext, jobId: string): Promise<void> {
  const job = await requirePublicJob(call, jobId);
  if (job === undefined || ['escalated', 'succeeded', 'cancelled'].includes(job.state)) return;
  const { queue } = job;
  if (call.handlers.serves(queue) || (await callValue(call.sql, 'has_handler', { queue })))
    throw handledByApp();
}

function handledByApp(): LeaseholdError {
  return new LeaseholdError(
    'forbidden',
    'This queue has a handler, so only the app may claim from it. Give jobs for other workers their own queue, and define them without "run".',
  );
}

function internal(): LeaseholdError {
  return new LeaseholdError(
    'forbidden',
    "This request involves internal jobs, such as a chat, an alert, an undo or an onDead. Only the app's own code can add, copy, edit or claim them.",
  );
}

export function noSuchJob(): LeaseholdError {
  return new LeaseholdError('not_found', 'No job has this id.');
}

function insufficientScope(message: string): HttpError {
  return new HttpError('forbidden', message, {
    'www-authenticate': `${CHALLENGE}, error="insufficient_scope"`,
  });
}

export const CHALLENGE = 'Bearer realm="leasehold"';

/**
 * Checks that the caller has one of these scopes. A handler calls it when the scope depends on the request.
 *
 * @throws {LeaseholdError} `forbidden`
 */
export function requireScope(
  { scopes }: Pick<CallContext, 'scopes'>,
  ...oneOf: RouteScope[]
): void {
  if (oneOf.some((scope) => scopes.has(scope))) return;
  throw new HttpError(
    'forbidden',
    `The token lacks the scope "${oneOf.join('" or "')}". Create one with: leasehold token --scope ${oneOf[0]}`,
    {
      'www-authenticate': `${CHALLENGE}, error="insufficient_scope", scope="${oneOf[0]}"`,
    },
  );
}

/**
 * Lets an operator change any job, and a person only the job that they have claimed.
 *
 * @throws {LeaseholdError} `forbidden`, `not_found`
 */
export async function requireOperatorOrLease(
  { sql, scopes, actor }: CallContext,
  jobId: string,
): Promise<void> {
  if (scopes.has('operate')) return;
  const job = await callValue<'get_job', Job | null>(sql, 'get_job', { job_id: jobId });
  if (job === null) throw noSuchJob();
  if (job.state === 'escalated' && job.lease?.owner === actor) return;
  // A person may repeat a cancel whose response was lost.
  if (job.state === 'cancelled' && job.finished_by === actor && !job.replaced_by) return;
  throw new LeaseholdError(
    'forbidden',
    'Claim the job as a person first, or use the scope "operate".',
  );
}

/** Whether signal URLs and watch tokens would give the caller nothing new. One may belong to a job of any queue. */
export function maySeeTokens(
  scopes: ReadonlySet<string>,
  onlyQueues: Iterable<string> | undefined,
): boolean {
  return scopes.has('signal') && scopes.has('read') && onlyQueues === undefined;
}

/**
 * Checks the deployment's rate limit, if it has one. A public route with a token of its own calls it after it has checked that.
 *
 * @throws {LeaseholdError} `rate_limited` with the seconds to wait
 */
export async function checkRate(
  deps: Pick<DispatchDeps, 'platform' | 'log'>,
  call: RateLimitedCall,
): Promise<void> {
  const { rateLimit } = deps.platform;
  if (rateLimit === undefined) return;
  const verdict = await rateLimit.check(call).catch((error: unknown): RateVerdict => {
    deps.log.warn('rate_limit_failed', { route: call.route, ...errorFields(error) });
    return { outcome: 'allow' };
  });
  if (verdict.outcome === 'allow') return;
  const seconds = Math.max(1, Math.ceil(verdict.retryAfterSeconds));
  throw new LeaseholdError('rate_limited', `Too many requests. Try again in ${seconds} s.`, {
    retryAfterSeconds: seconds,
  });
}
