/** Adds jobs and events, for `jobs.*` and for `ctx`. */
import { armDuringEnqueue } from '../../shared/dispatch/wake-ups.ts';
import type { AttemptControl } from '../../shared/handlers/context.ts';
import { unlessCancelled } from '../../shared/jobs/cancel-guard.ts';
import {
  APP,
  createNewJobs,
  enqueue,
  enqueueBatch,
  explainMissingTables,
  splitArgs,
  toEnqueued,
} from '../../shared/jobs/enqueue.ts';
import { JobStopped } from '../../shared/jobs/errors.ts';
import { addThrough } from '../../shared/jobs/middleware.ts';
import type { Chain } from '../../shared/jobs/middleware.ts';
import type { NewJob } from '../../shared/jobs/options.ts';
import { markHandled } from '../../shared/lib/async.ts';
import { getChain, write } from './write.ts';
import type { JobsPorts, Writer } from './write.ts';

/**
 * Creates `enqueue` or `publish`.
 *
 * @param attempt the attempt whose `ctx` is called. Such a call adds nothing once its job is cancelled
 */
export function createAdder(
  ports: JobsPorts,
  add: typeof addJobs | typeof addEvents,
  attempt?: AttemptControl,
): (what: unknown, ...args: unknown[]) => Promise<never> {
  // No single job's cancel or lease decides for a batch of several jobs.
  const lease = attempt?.isShared ? undefined : attempt?.lease;
  return (what, ...args) => {
    const [payload, given] = splitArgs(what, args);
    const onCancelled = (): never => {
      attempt?.onCancel();
      void markHandled(call);
      throw new JobStopped('cancelled');
    };
    const run = async (writer: Writer, options: never) => {
      const { deps, own } = writer;
      const fence = own?.fence;
      // Each run of a callback counts its jobs anew, because an earlier run was rolled back.
      const place = fence && { step: fence.step, run: own };
      const chain = getChain(deps, fence?.jobId ?? attempt?.lease.jobId, place);
      const sql =
        lease && !fence ? unlessCancelled(writer.sql, lease.jobId, onCancelled) : writer.sql;
      const results = await add({ ...writer, sql }, chain, what, payload, options, lease?.jobId);
      return (Array.isArray(what) ? results : results[0]) as never;
    };
    const call = write(ports, given, payload, run, lease);
    return call;
  };
}

export async function addJobs(
  { deps, sql, start, own, together }: Writer,
  chain: Chain | undefined,
  what: unknown,
  payload: unknown,
  options: { readonly id?: string },
  adderId?: string,
) {
  const jobs = await createNewJobs(what, payload, options);
  if (jobs.length === 0) return [];
  // A job is sent on its own if the caller chose its id. Another transaction could be holding a lock on that id, which would
  // block the whole batch.
  const addOne = async (job: NewJob) => [
    await (together && options.id === undefined
      ? together(job, sql, adderId, sql !== deps.sql)
      : enqueue(sql, { job, ...APP })),
  ];
  return await addThrough(chain, jobs, async (all) => {
    const watchdog = own ? undefined : armDuringEnqueue(deps, all);
    const added = await explainMissingTables(
      Array.isArray(what) ? enqueueBatch(sql, { jobs: all, ...APP }) : addOne(all[0] as NewJob),
      sql,
    );
    await start({ added, watchdog });
    return added.map(toEnqueued);
  });
}

export async function addEvents(
  { deps, sql, start }: Writer,
  enqueueHooks: Chain | undefined,
  what: unknown,
  data: unknown,
  options: object,
) {
  const { createPublications } = await import('../../shared/transaction/publish.ts');
  const { publishEvents } = await import('../../shared/transaction/publish-events.ts');
  const events = await createPublications(what, data, options, deps.handlers.jobs);
  return await publishEvents(sql, events, { enqueueHooks, start });
}
