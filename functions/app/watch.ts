/**
 * Implements `jobs.watch`, which follows a job from the app's server. It reads the database directly, whereas browsers call
 * `GET /v1/watch`.
 */
import {
  append,
  describeStatus,
  NO_OUTPUT,
  toWatchedJob,
} from '../../shared/client/watched-job.ts';
import type { WatchedJob, WatchOptions } from '../../shared/client/watch.ts';
import { noSuchJob, findIds, parseRef } from '../../shared/jobs/keys.ts';
import type { JobRef } from '../../shared/jobs/keys.ts';
import type { ReadPorts } from '../../shared/jobs/read-together.ts';
import { pause } from '../../shared/lib/async.ts';
import { checkKnownOptions, getErrorCode } from '../../shared/lib/errors.ts';
import type { WaitPorts } from '../../shared/lib/ports.ts';
import { readNext } from '../../shared/output/reader.ts';
import type { Read } from '../../shared/output/reader.ts';

/**
 * The maximum time between polls. Browsers may leave longer gaps, but only because they also poll as soon as the user returns to
 * the tab.
 */
const MAX_PAUSE_MS = 5000;
const OUTAGE_PAUSE_MS = 1000;

export async function* watchJob(
  ports: ReadPorts & WaitPorts,
  job: JobRef,
  options: Pick<WatchOptions, 'signal'> = {},
): AsyncGenerator<WatchedJob<never>, void> {
  checkKnownOptions('watch', options, ['signal']);
  const { signal = new AbortController().signal } = options;
  const [job_id] = await findIds(ports, parseRef(job));
  let [output, shown, plannedAt] = [NO_OUTPUT, '', 0];
  let last: Read | undefined;
  while (!signal.aborted) {
    try {
      last = job_id ? await readNext(ports, job_id, last, plannedAt) : undefined;
    } catch (error) {
      // Like `jobs.result`, keep retrying during an outage, because the job will survive it. But throw if the very first read
      // fails, because the database URL may be wrong.
      if (last === undefined || getErrorCode(error) !== 'database_unavailable') throw error;
      await pause(ports.timer, OUTAGE_PAUSE_MS, signal);
      continue;
    }
    if (last === undefined) throw noSuchJob();
    // Other watchers get the same page, so this caller must not be able to change it.
    const page = structuredClone(last.update);
    output = append(output, page);
    if (page.more) continue;
    const now = last.cursor + describeStatus(page);
    if (now !== shown) yield toWatchedJob(output, page);
    shown = now;
    if (['succeeded', 'cancelled', 'dead'].includes(page.state)) return;
    plannedAt = Math.min(last.nextAt, last.sentAt + MAX_PAUSE_MS);
    await pause(ports.timer, Math.max(0, Math.ceil(plannedAt - ports.clock.now())), signal);
  }
}
