/** An app whose handlers the test writes, and the ways in which a worker gives such a handler up. */
import { beforeEach, expect, vi } from 'vitest';

import { defineEvent, defineJob, unchecked } from '../../../../functions/package/index.ts';
import type { BatchContext, BatchJob, JobContext } from '../../../../functions/package/index.ts';
import { ABORT_GRACE_MS } from '../../../../shared/lib/limits.ts';
import type { Sql } from '../../../../shared/lib/ports.ts';
import { Attempt } from '../../../../shared/worker/attempt.ts';
import { useApp } from '../../../support/app.ts';
import { breaksInvariant } from '../../../support/audit.ts';
import { SkippingClock } from '../../../support/skipping-clock.ts';
import { withJobs } from '../../../support/with-jobs.ts';
import { createNotes } from './notes.ts';

export const next = defineJob({ type: 'next', run: () => undefined });
export const polled = defineEvent({ type: 'polled', schema: unchecked<number>() });
const listener = defineJob({ type: 'next.listener', on: [polled], run: () => undefined });

export const STEP_TIMEOUT = { timeout: '5 s' } as const;
export const ENDINGS = [
  'its timeout',
  'a lost lease',
  'a cancel',
  'heartbeats without a response',
] as const;
export type Ending = (typeof ENDINGS)[number] | "a step's timeout";

type Script = (ctx: JobContext) => unknown;
type BatchScript = (jobs: readonly BatchJob<unknown>[], ctx: BatchContext) => unknown;

/** Call it once, at the top of the file. */
export async function useEndings() {
  let script: Script;
  let batchScript: BatchScript;
  const define = (timeout: '8 s' | '100 s') => ({
    one: defineJob({
      type: `one.${timeout.replace(' ', '')}`,
      timeout,
      run: (_, ctx) => script(ctx),
    }),
    batch: defineJob({
      type: `batch.${timeout.replace(' ', '')}`,
      timeout,
      runBatch: async (all, ctx) => {
        await batchScript(all, ctx);
      },
    }),
  });
  const [brief, long] = [define('8 s'), define('100 s')];
  const list = [brief.one, brief.batch, long.one, long.batch, next, listener];
  const hooks = { onError: (): unknown => undefined };
  const base = withJobs(await useApp({ jobs: list }), () => hooks.onError() as undefined);
  beforeEach(() => void (hooks.onError = () => undefined));
  const { app, jobs } = base;
  const { pool } = app.database;
  await createNotes(pool);

  /** Starts an attempt. `end` then makes it end in the chosen way, and waits for its report. */
  async function start(ending: Ending, handler: Script | { readonly batch: BatchScript }) {
    const types = ending === 'its timeout' ? brief : long;
    const job = typeof handler === 'function' ? types.one : types.batch;
    if (typeof handler === 'function') script = handler;
    else batchScript = handler.batch;
    const { id } = await jobs.enqueue(job);
    const time = new SkippingClock();
    const { sql: real } = app.deps();
    const isSilent = ending === 'heartbeats without a response';
    let beats = 0;
    const sql: Sql = {
      ...real,
      query: (text, ...rest) => {
        if (!text.includes('.heartbeat')) return real.query(text, ...rest);
        if (isSilent) return new Promise(() => undefined);
        return real.query<never>(text, ...rest).finally(() => (beats += 1));
      },
    };
    const attempts = vi.spyOn(Attempt.prototype, 'run');
    const stops = () => app.log.events.filter((event) => event === 'handler_stopped').length;
    const stopsBefore = stops();
    const working = base.work(job.queue, {
      clock: time,
      timer: time.timer,
      sql,
      invocationMs: 900_000,
    });
    /** Makes the worker abort the handler's signal. */
    const stop = async (): Promise<void> => {
      breaksInvariant('log_rebuilds_state');
      const text = 'update leasehold.job_state set fencing_token = 9 where job_id = $1';
      if (ending === 'a lost lease') await pool.query(text, [id]);
      if (ending === 'a cancel') await jobs.cancel(id);
      // Move the clock to where the worker notices this ending.
      time.skip(isSilent ? 30_000 : ending === "a step's timeout" ? 5000 : 10_000);
      if (ending !== "a step's timeout") await expect.poll(stops).toBeGreaterThan(stopsBefore);
    };
    const end = async () => {
      await stop();
      // The worker only gives a handler up once its grace is over.
      time.skip(ABORT_GRACE_MS);
      return (await working).body;
    };
    /** Moves the clock to the next heartbeat, and waits for its response. */
    const beat = async (): Promise<void> => {
      const before = beats;
      time.skip(10_000);
      await expect.poll(() => beats).toBeGreaterThan(before);
    };
    /** Does what a stopping worker does when its grace period is almost over. */
    const shutDown = (): void => (attempts.mock.contexts.at(-1) as Attempt).interrupt();
    return { id, time, working, stop, end, beat, shutDown };
  }

  return {
    ...base,
    pool,
    hooks,
    start,
    /** The number of other sessions that are in a transaction. */
    countOpen: async () =>
      (
        await pool.query(
          `select from pg_stat_activity
           where datname = current_database() and backend_type = 'client backend' and pid <> pg_backend_pid() and xact_start is not null`,
        )
      ).rowCount,
    /** The number of `next` jobs and events that have been committed. */
    countAdded: async () =>
      (
        await pool.query(
          `select from leasehold.jobs where type like 'next%' union all select from leasehold.schedules`,
        )
      ).rowCount,
  };
}
