/**
 * The jobs that the user has taken from pull queues in this tab, at most one per queue. The tab is a worker like any other: it
 * claims a job, renews the lease with heartbeats, and ends it with a report.
 *
 * The leases and the user's text are kept in `sessionStorage`, so they survive a reload and end with the tab. We can't find them
 * again by their owner, as we do for escalated jobs, because a script may be working under the same name. A page can't tell a
 * reload from a closing tab, so it never releases a job by itself. The lease of a closed tab simply expires.
 *
 * Signing out releases the jobs of all tabs. A hidden tab may be frozen, so `localStorage` lists each lease's id and fencing token.
 */
import { signal } from '@preact/signals';

import type { LeasedJob } from '../../../../../shared/api/claims.ts';
import type { ApiInput } from '../../../../../shared/client/connection.ts';
import { waitAtMost } from '../../../../../shared/lib/async.ts';
import { MAX_PAGE_SIZE } from '../../../../../shared/lib/limits.ts';
import { webTimer } from '../../../../../shared/lib/web-ports.ts';
import { browserStorage, everySecond, newUuid, nowMs, tabStorage } from '../../browser-ports.ts';
import {
  call,
  clock,
  loadOverview,
  may,
  mount,
  notify,
  onChange,
  session,
} from '../../dashboard-state.ts';
import { describe, isRejected } from '../../problem.ts';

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
/** A closed tab never removes its lease from the list, so we keep only the latest ones. */
const MAX_LISTED_LEASES = 50;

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

export const takenJobs = signal<readonly TakenJob[]>([]);

/** The jobs whose report is on its way, so that we don't repeat it yet. */
const reporting = new Set<LeasedJob>();

/** Restores this tab's jobs, and renews their leases on every page of the dashboard. Call it once the session has loaded. */
export function keepTakenJobs(): void {
  const name = JSON.stringify(['taken', mount.api, session.actor]);
  const kept = JSON.parse(tabStorage.read(name) ?? '[]') as TakenJob[];
  // An earlier release of the dashboard stored its jobs without a history.
  for (const { job } of kept)
    (job as Partial<LeasedJob>).history ??= { status: 'missing', entries: [] };
  takenJobs.value = kept;
  takenJobs.subscribe((all) => tabStorage.write(name, JSON.stringify(all)));
  let renewedAt = 0;
  const renewAll = (): void => {
    renewedAt = nowMs();
    for (const taken of takenJobs.peek()) void renew(taken);
  };
  renewAll();
  everySecond(() => {
    const isOverdue = takenJobs
      .peek()
      .some(
        ({ job, state }) => state !== 'lost' && Date.parse(job.run_deadline_at) <= clock.peek(),
      );
    if (nowMs() - renewedAt >= (isOverdue ? OVERDUE_MS : RENEW_MS)) renewAll();
  });
  // If someone else touched a job, ask now whether we still hold it, so that the user doesn't work on in vain.
  onChange(({ events }) => {
    const news = events.filter(({ type }) => !['created', 'claimed', 'heartbeat'].includes(type));
    for (const taken of takenJobs.peek())
      if (news.some(({ job_id }) => job_id === taken.job.id)) void renew(taken);
  });
}

async function renew({ job, state, report }: TakenJob): Promise<void> {
  if (state === 'lost' || reporting.has(job)) return;
  if (report)
    return await reportJob(job, report).catch((error: unknown) => notify(describe(error).what));
  // A heartbeat only renews the lease if its `step` is higher than the last one. The time still is after a reload.
  const beat = { id: job.id, fencing_token: job.fencing_token, step: Math.floor(clock.peek()) };
  const next = await call('heartbeatLease', beat).then(
    ({ cancel_requested }) => (cancel_requested ? 'cancelling' : 'held'),
    (error: unknown) => (isLost(error) ? 'lost' : 'unreachable'),
  );
  // If a report was sent meanwhile, this heartbeat may have come after it, and wrongly found the lease lost.
  if (!takenJobs.peek().some((taken) => taken.job === job && taken.report))
    change(job, { state: next });
}

/** Claims the queue's next job. Returns false if no job can start now. */
export async function takeNextJob(queue: string): Promise<boolean> {
  // Keep the claim's id until it is answered, also across a reload. Repeating it returns the same job, instead of a second one.
  const name = JSON.stringify(['claim', mount.api, session.actor, queue]);
  const claim_id = tabStorage.read(name) || newUuid();
  tabStorage.write(name, claim_id);
  const claim = { queue, claim_id, lease_seconds: TAB_LEASE_SECONDS };
  const [job] = (await call('claimFromQueue', claim)).jobs;
  tabStorage.write(name, '');
  if (job === undefined) return false;
  const others = takenJobs.peek().filter((taken) => taken.job.queue !== queue);
  takenJobs.value = [...others, { job, state: 'held', text: '' }];
  listLeases([...readLeases(), { id: job.id, fencing_token: job.fencing_token }]);
  loadOverview();
  return true;
}

const OUTCOMES: Readonly<Record<string, string>> = {
  succeeded: 'The job is complete.',
  retrying: 'The failure was recorded. The job will be retried.',
  dead: 'The failure was recorded. The job is dead.',
  escalated: 'The job now needs a person’s decision.',
  cancelled: 'The job was cancelled.',
};

/**
 * Ends the lease with a report, and tells the user the outcome. If the lease was already lost, it marks the job as lost. Without an
 * answer, the report is repeated in place of each heartbeat.
 *
 * @throws {LeaseholdApiError} if the report is invalid. The user then still has the job, and can change their text
 */
export async function reportJob(job: LeasedJob, report: Report): Promise<void> {
  reporting.add(job);
  change(job, { report });
  try {
    const end = await call(report.name, {
      ...report.body,
      id: job.id,
      fencing_token: job.fencing_token,
    });
    dismissJob(job);
    loadOverview();
    notify(OUTCOMES[end.outcome] ?? 'Released. Others can take it.');
  } catch (error) {
    if (isRejected(error, 400, 413, 422)) {
      change(job, { state: 'held', report: undefined });
      throw error;
    }
    change(job, { state: isLost(error) ? 'lost' : 'unconfirmed' });
  } finally {
    reporting.delete(job);
  }
}

export function saveText(job: LeasedJob, text: string): void {
  change(job, { text });
}

export function dismissJob(job: LeasedJob): void {
  takenJobs.value = takenJobs.peek().filter((taken) => taken.job !== job);
  listLeases(readLeases().filter((lease) => !isSameLease(lease, job)));
}

/**
 * Gives back the jobs that the user holds in any tab, and the escalated jobs that they have taken. It never rejects and waits only
 * briefly, because a lease that we can't release just expires.
 */
export async function releaseAll(): Promise<void> {
  const own = takenJobs.peek();
  const others = readLeases().filter((lease) => !own.some(({ job }) => isSameLease(lease, job)));
  listLeases([]);
  // The user never chose to publish their draft, so it isn't the reason.
  const signedOut: Report = { name: 'releaseLease', body: { reason: 'Signed out.' } };
  const end = ({ id, fencing_token }: Lease, { name, body }: Report = signedOut) =>
    call(name, { ...body, id, fencing_token });
  await waitAtMost(webTimer, RELEASE_WAIT_MS, () =>
    Promise.allSettled([
      ...own.map(({ job, report }) => end(job, report)),
      ...others.map((lease) => end(lease)),
      releaseEscalated(),
    ]),
  );
}

async function releaseEscalated(): Promise<void> {
  if (!may('human')) return;
  const { jobs } = await call('listEscalations', { limit: MAX_PAGE_SIZE });
  await Promise.allSettled(
    jobs.map(async ({ id, lease }) => {
      if (lease?.owner === session.actor)
        await call('releaseLease', { id, fencing_token: lease.fencing_token });
    }),
  );
}

type Lease = Pick<LeasedJob, 'id' | 'fencing_token'>;

const getLeasesName = (): string => JSON.stringify(['leases', mount.api, session.actor]);

function readLeases(): Lease[] {
  return JSON.parse(browserStorage.read(getLeasesName()) || '[]') as Lease[];
}

function listLeases(leases: readonly Lease[]): void {
  const latest = leases.slice(-MAX_LISTED_LEASES);
  browserStorage.write(getLeasesName(), latest.length > 0 ? JSON.stringify(latest) : '');
}

function isSameLease(left: Lease, right: Lease): boolean {
  return left.id === right.id && left.fencing_token === right.fencing_token;
}

/** A lost job never changes, so a slow answer to an earlier heartbeat can't bring it back. */
function change(job: LeasedJob, fields: Partial<TakenJob>): void {
  takenJobs.value = takenJobs
    .peek()
    .map((taken) =>
      taken.job === job && taken.state !== 'lost' ? { ...taken, ...fields } : taken,
    );
}

function isLost(error: unknown): boolean {
  return isRejected(error, 'lease_lost', 'not_found');
}
