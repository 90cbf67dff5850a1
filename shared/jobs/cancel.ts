/**
 * Cancels, for the app's code and for HTTP. `migrations/routines/jobs/cancel.sql` explains how they work.
 *
 * One statement ends at most 1,000 jobs. So a call repeats it for a while. What is left then, the dispatcher finishes.
 */
import { AUTOCOMMIT, callRow, callValue } from '../database/call-sql.ts';
import type { Args } from '../database/call-sql.ts';
import { pause } from '../lib/async.ts';
import type { Sql, SqlOptions, SqlRow, SqlValue, WaitPorts } from '../lib/ports.ts';
import { webIds } from '../lib/web-ports.ts';
import type { CancelOutcome } from './job-status.ts';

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
  if (outcome !== 'not_found' && outcome !== 'already_ended')
    await sendPages(ports, () => callRow(ports.sql, 'continue_cancel', { job_id: args.job_id }));
  return outcome;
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

/**
 * Returns the database as a running job uses it to add jobs: a statement runs only if that job was not cancelled. Each statement
 * must return a row.
 *
 * @param onCancelled throws
 */
export function unlessCancelled(sql: Sql, jobId: string, onCancelled: () => never): Sql {
  return {
    query: async <Row extends SqlRow>(
      text: string,
      values: readonly SqlValue[],
      options?: SqlOptions,
    ) => {
      // Postgres evaluates a condition without columns once, before it reads the first row.
      const check = `(select leasehold.check_cancelled($${values.length + 1}::uuid))`;
      const guarded = `select * from (${text}) added where not ${check} ${AUTOCOMMIT}`;
      const rows = await sql.query<Row>(guarded, [...values, jobId], options);
      return rows.length > 0 ? rows : onCancelled();
    },
  };
}
