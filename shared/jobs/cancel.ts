/**
 * Cancels, for the app's code and for HTTP. `migrations/routines/jobs/cancel.sql` explains how they work.
 *
 * One statement ends at most 1,000 jobs. So a call repeats it up to the limits below, and the dispatcher finishes the rest.
 */
import { callRow, callValue } from '../database/call-sql.ts';
import type { Args } from '../database/call-sql.ts';
import { pause } from '../lib/async.ts';
import { checkKnownOptions } from '../lib/errors.ts';
import type { Sql, WaitPorts } from '../lib/ports.ts';
import { webIds } from '../lib/web-ports.ts';
import { safeText } from '../lib/json.ts';
import { MAX_REASON_CHARS } from '../lib/limits.ts';
import type { Changed } from './changed.ts';
import { APP } from './enqueue.ts';
import type { CancelOptions, CancelOutcome } from './job-status.ts';
import { findIds } from './keys.ts';
import type { JobKey } from './keys.ts';

/** One call sends at most this many pages, and begins none after this time. Both fit into a request on every host. */
const MAX_PAGES = 20;
const MAX_PAGES_MS = 10_000;
/** The pause after a page in which all jobs were locked. */
const LOCKED_PAUSE_MS = 50;

type Ports = Pick<WaitPorts, 'clock' | 'timer'> & { readonly sql: Sql };
type Page = { count: number; more: boolean };

/** Cancels a job and its descendants. */
export async function cancelJob(ports: Ports, args: Args<'cancel'>): Promise<CancelOutcome> {
  const outcome = await callValue<'cancel', CancelOutcome>(ports.sql, 'cancel', {
    ...args,
    request_id: webIds.uuidv7(),
  });
  if (hasCancelled(outcome))
    await sendPages(ports, () => callRow(ports.sql, 'continue_cancel', { job_id: args.job_id }));
  return outcome;
}

/** Cancels the jobs of an id or a key. If a key has two jobs, the outcome of one that has not ended yet wins. */
export async function cancelTarget(
  ports: Ports,
  start: (changed: Changed) => Promise<void>,
  target: string | JobKey,
  options: CancelOptions = {},
): Promise<CancelOutcome> {
  checkKnownOptions('cancel', options, ['reason', 'unlessStarted']);
  const { reason, unlessStarted } = options;
  const args = {
    ...APP,
    reason: safeText(reason, MAX_REASON_CHARS),
    unless_started: unlessStarted,
  };
  let result: CancelOutcome = 'not_found';
  // The newer job of a key waits for the older one. Cancel it first, or the end of the older one would start it.
  for (const job_id of await findIds(ports.sql, target)) {
    const outcome = await cancelJob(ports, { ...args, job_id });
    // An `onCancel`, its parent, or the next job of its ordering key may start now.
    await start({ dispatch: hasCancelled(outcome) });
    if (result === 'not_found' || outcome === 'cancel_requested' || outcome === 'already_started')
      result = outcome;
  }
  return result;
}

function hasCancelled(outcome: CancelOutcome): boolean {
  return !['not_found', 'already_ended', 'already_started'].includes(outcome);
}

/** Cancels the jobs that match a filter. While `more` is true, the caller must repeat it. */
export function cancelMatching(ports: Ports, args: Args<'cancel_matching'>): Promise<Page> {
  return sendPages(ports, () =>
    callRow(ports.sql, 'cancel_matching', { ...args, request_id: webIds.uuidv7() }),
  );
}

async function sendPages({ clock, timer }: Ports, send: () => Promise<Page>): Promise<Page> {
  const until = clock.now() + MAX_PAGES_MS;
  let count = 0;
  for (let pages = 1; ; pages += 1) {
    const page = await send();
    count += page.count;
    if (!page.more || pages === MAX_PAGES || clock.now() >= until)
      return { count, more: page.more };
    if (page.count === 0) await pause(timer, LOCKED_PAUSE_MS);
  }
}
