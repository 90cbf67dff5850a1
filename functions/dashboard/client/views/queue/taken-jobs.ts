/**
 * The tasks that the user has taken from boards. The browser is a worker like any other: it claims a
 * job, renews the lease with heartbeats, and ends it with a report.
 *
 * The leases and the user's text are a draft, so each of her tabs shows them, renews them and can
 * report. We can't find them again by their owner, as we do for escalated jobs, because a script may
 * be working under the same name. A page can't tell a reload from a closing tab, so it never releases
 * a job by itself. If no tab is open, the lease expires.
 */
import type { LeasedJob } from '../../../../../shared/api/claims.ts';
import type { ApiInput } from '../../../../../shared/client/connection.ts';
import { waitAtMost } from '../../../../../shared/lib/async.ts';
import { MAX_PAGE_SIZE } from '../../../../../shared/lib/limits.ts';
import { webTimer } from '../../../../../shared/lib/web-ports.ts';
import { everySecond, newUuid, nowMs } from '../../browser-ports.ts';
import {
  call,
  clock,
  isStale,
  loadOverview,
  may,
  notify,
  onChange,
  session,
} from '../../dashboard-state.ts';
import { getDraft } from '../../drafts.ts';
import { describeRefusal, type Refusal, type Texts } from '../../parts/schema-values.ts';
import { isRejected, repeatIfLost } from '../../problem.ts';

/**
 * Chrome runs a hidden tab's timers only once a minute, so a queue's usual lease of 30 seconds would expire while the user works
 * in another tab. See https://developer.chrome.com/blog/timer-throttling-in-chrome-88.
 */
const TAB_LEASE_SECONDS = 5 * 60;
const RENEW_MS = 30_000;
/** How often to ask the server about a lease that should have ended by our clock. */
const OVERDUE_MS = 3000;
/** How long signing out waits for its releases. */
const RELEASE_WAIT_MS = 3000;

export interface TakenJob {
  readonly job: LeasedJob;
  /**
   * - `held`: the last heartbeat succeeded.
   * - `unreachable`: it got no answer, so the lease is running out.
   * - `unconfirmed`: the report got no answer, so it may or may not be stored.
   * - `cancelling`: someone cancelled the job, and any report will end it as cancelled.
   * - `lost`: the server said that the lease has ended. Only the user can dismiss such a job, because it still has their text.
   */
  readonly state: 'held' | 'unreachable' | 'unconfirmed' | 'cancelling' | 'lost';
  /** The result, or the reason for a failure or a release, as far as the user has typed it. */
  readonly text: string;
  /** The fields of the result, if it has a schema. `text` is then only the reason. */
  readonly form?: Texts | undefined;
  /** Why the last report was refused. It is stored, because a later heartbeat may have sent it. */
  readonly refusal?: Refusal | undefined;
  /** Whether the user has chosen to send the result as JSON. */
  readonly isJson?: boolean | undefined;
  /**
   * The report that was sent, until the server answers it. We repeat exactly this one, because the server would take a changed
   * report for a repeat too, and drop the change.
   */
  readonly report?: Report | undefined;
}

type Verb = 'completeLease' | 'failLease' | 'releaseLease';
export type Report = {
  [Name in Verb]: { name: Name; body: Omit<ApiInput<Name>, 'id' | 'fencing_token'> };
}[Verb];

const getTakenDraft = () => getDraft<readonly TakenJob[]>('taken');

/** A component that calls this renders again when the tasks change. */
export function getTakenJobs(): readonly TakenJob[] {
  return getTakenDraft().value ?? [];
}

function setTakenJobs(all: readonly TakenJob[]): void {
  getTakenDraft().set(all.length > 0 ? all : undefined);
}

function findTaken(job: LeasedJob): TakenJob | undefined {
  return getTakenJobs().find((taken) => getLeaseKey(taken.job) === getLeaseKey(job));
}

/** Identifies a lease. Its object is replaced whenever another tab changes the draft. */
export function getLeaseKey({ id, fencing_token }: LeasedJob): string {
  return `${id} ${fencing_token}`;
}

/** The leases whose report is on its way, so that we don't repeat it yet. */
const reporting = new Set<string>();

/** Renews the user's leases on every page of the dashboard. Call it once the session has loaded. */
export function keepTakenJobs(): void {
  let renewedAt = 0;
  const renewAll = (): void => {
    renewedAt = nowMs();
    for (const taken of getTakenJobs()) void renew(taken);
  };
  renewAll();
  let wasStale = false;
  everySecond(() => {
    // After an outage, a lease may be about to expire, and a report may be waiting.
    const hasRecovered = wasStale && !isStale.peek();
    wasStale = isStale.peek();
    const isOverdue = getTakenJobs().some(
      ({ job, state }) => state !== 'lost' && Date.parse(job.run_deadline_at) <= clock.peek(),
    );
    if (hasRecovered || nowMs() - renewedAt >= (isOverdue ? OVERDUE_MS : RENEW_MS)) renewAll();
  });
  // If someone else touched a job, ask now whether we still hold it, so that the user doesn't work on in vain.
  onChange(({ events }) => {
    const news = events.filter(({ type }) => !['created', 'claimed', 'heartbeat'].includes(type));
    for (const taken of getTakenJobs())
      if (news.some(({ job_id }) => job_id === taken.job.id)) void renew(taken);
  });
}

async function renew({ job, state, report }: TakenJob): Promise<void> {
  if (state === 'lost' || reporting.has(getLeaseKey(job))) return;
  if (report) return await reportJob(job, report);
  // A heartbeat only renews the lease if its `step` is higher than the last one. The time still is after a reload.
  const beat = { id: job.id, fencing_token: job.fencing_token, step: Math.floor(clock.peek()) };
  const next = await call('heartbeatLease', beat).then(
    ({ cancel_requested }) => (cancel_requested ? 'cancelling' : 'held'),
    (error: unknown) => (isLost(error) ? 'lost' : 'unreachable'),
  );
  // If a report was sent meanwhile, this heartbeat may have come after it, and wrongly found the lease lost.
  const taken = findTaken(job);
  if (taken && !taken.report && taken.state !== next) change(job, { state: next });
}

/** Claims the queue's next job. Returns false if no job can start now. */
export async function takeNextJob(queue: string): Promise<boolean> {
  // Keep the claim's id until it is answered, also across a reload. Repeating it returns the same job, instead of a second one.
  const unanswered = getDraft<string>('claim', queue);
  const claim_id = unanswered.peek() ?? newUuid();
  unanswered.set(claim_id);
  const claim = { queue, claim_id, lease_seconds: TAB_LEASE_SECONDS };
  const [job] = (await repeatIfLost(() => call('claimFromQueue', claim))).jobs;
  unanswered.set(undefined);
  if (job === undefined) return false;
  // A user who takes a lost task again keeps the text that they had typed.
  const lost = getTakenJobs().find((taken) => taken.job.id === job.id);
  const { text = '', isJson, form } = lost ?? {};
  const taken: TakenJob = { job, state: 'held', text, isJson, form };
  if (!findTaken(job)) setTakenJobs([taken, ...getTakenJobs().filter((other) => other !== lost)]);
  loadOverview();
  return true;
}

const OUTCOMES: Readonly<Record<string, string>> = {
  succeeded: 'The task is complete.',
  retrying: 'The failure was recorded. The task will be tried again.',
  dead: 'The failure was recorded. The task has failed for good.',
  escalated: 'The task now needs a person’s decision.',
  cancelled: 'The task was cancelled.',
};

/**
 * Ends the lease with a report, and tells the user the outcome. If the lease was already lost, it marks the job as lost. Without an
 * answer, the report is repeated in place of each heartbeat. After a refusal, the user still has the job, and can change the text.
 */
export async function reportJob(job: LeasedJob, wanted: Report): Promise<void> {
  // Another tab may have reported in the meantime.
  const taken = findTaken(job);
  if (taken === undefined) return;
  const report = taken.report ?? wanted;
  reporting.add(getLeaseKey(job));
  change(job, { report, refusal: undefined });
  try {
    const input = { ...report.body, id: job.id, fencing_token: job.fencing_token };
    const end = await repeatIfLost(() => call(report.name, input));
    dismissJob(job);
    loadOverview();
    notify(OUTCOMES[end.outcome] ?? 'Released. Others can take it.');
  } catch (error) {
    if (isRejected(error, 400, 413, 422)) refuse(taken, error);
    else change(job, { state: isLost(error) ? 'lost' : 'unconfirmed' });
  } finally {
    reporting.delete(getLeaseKey(job));
  }
}

/** Keeps the reason why a report can't be stored, until the user sends the next one. */
export function refuse({ job, form = {} }: TakenJob, error: unknown): void {
  const refusal = describeRefusal(job.result_schema, form, error);
  const state = findTaken(job)?.state === 'cancelling' ? 'cancelling' : 'held';
  change(job, { state, report: undefined, refusal });
}

export function saveDraft(job: LeasedJob, draft: Partial<Pick<TakenJob, 'text' | 'isJson'>>): void {
  change(job, draft);
}

export function saveField(job: LeasedJob, key: string, text: string): void {
  change(job, { form: { ...findTaken(job)?.form, [key]: text } });
}

export function dismissJob(job: LeasedJob): void {
  const gone = findTaken(job);
  setTakenJobs(getTakenJobs().filter((taken) => taken !== gone));
}

/**
 * Gives back the user's tasks, and the escalated jobs that she has taken. It never rejects and waits
 * only briefly, because a lease that we can't release just expires. Returns false in that case.
 */
export async function releaseAll(): Promise<boolean> {
  // The user never chose to publish their draft, so it isn't the reason.
  const signedOut: Report = { name: 'releaseLease', body: { reason: 'Signed out.' } };
  const ends = getTakenJobs()
    .filter(({ state }) => state !== 'lost')
    .map(({ job: { id, fencing_token }, report: { name, body } = signedOut }) =>
      call(name, { ...body, id, fencing_token }),
    );
  const waited = await waitAtMost(webTimer, RELEASE_WAIT_MS, () =>
    Promise.all([haveEnded(ends), releaseEscalated().catch(() => false)]),
  );
  return waited.kind === 'value' && waited.value.every(Boolean);
}

async function haveEnded(releases: readonly Promise<unknown>[]): Promise<boolean> {
  const results = await Promise.allSettled(releases);
  return results.every((result) => result.status === 'fulfilled' || isLost(result.reason));
}

async function releaseEscalated(): Promise<boolean> {
  if (!may('human')) return true;
  const { jobs } = await call('listEscalations', { limit: MAX_PAGE_SIZE });
  return await haveEnded(
    jobs.map(async ({ id, lease }) => {
      if (lease?.owner === session.actor)
        await call('releaseLease', { id, fencing_token: lease.fencing_token });
    }),
  );
}

/** A lost job never changes, so a slow answer to an earlier heartbeat can't bring it back. */
function change(job: LeasedJob, fields: Partial<TakenJob>): void {
  const old = findTaken(job);
  if (old === undefined || old.state === 'lost') return;
  setTakenJobs(getTakenJobs().map((taken) => (taken === old ? { ...old, ...fields } : taken)));
}

function isLost(error: unknown): boolean {
  return isRejected(error, 'lease_lost', 'not_found');
}
