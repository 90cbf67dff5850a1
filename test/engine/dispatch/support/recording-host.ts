import { beforeEach } from 'vitest';
import { z } from 'zod';

import type { HttpDeps } from '../../../../functions/http/route.ts';
import { dispatch } from '../../../../shared/dispatch/dispatcher.ts';
import { runTask } from '../../../../shared/dispatch/tasks.ts';
import { defineJob } from '../../../../shared/handlers/define-job.ts';
import { enqueueBatch } from '../../../../shared/jobs/enqueue.ts';
import type { NewJob } from '../../../../shared/jobs/options.ts';
import type { Overrides, TestApp } from '../../../support/app.ts';
import { newJob } from '../../../support/sql/lease-core.ts';
import { advanceClock } from '../../../support/clock.ts';
import { ManualClock } from '../../../support/manual-clock.ts';
import { FAR_DAY } from '../../schedules/support/far-day.ts';

export const MAX_CONCURRENCY = 6;
export const BATCH_SIZE = 10;

const ran: unknown[] = [];
const job = { type: 't', schema: z.unknown() };

/** It serves the queues `a`, `b` and `c`, and `batches` with `runBatch`. */
export const DISPATCHING_APP = {
  clock: 'shared',
  maxConcurrency: MAX_CONCURRENCY,
  jobs: [
    ...['a', 'b', 'c'].map((queue) =>
      defineJob({ ...job, queue, run: ({ payload }) => void ran.push(payload) }),
    ),
    defineJob({
      ...job,
      queue: 'batches',
      batchSize: BATCH_SIZE,
      runBatch: (jobs) => void ran.push(jobs.length),
    }),
  ],
} as const;

/** Drives a `DISPATCHING_APP` by hand. Launches and times are only recorded, and `clock` moves only when the test says so. */
export function withRecordingHost(app: TestApp) {
  const { pool, sql } = app.database;
  const clock = new ManualClock();
  const deps = (overrides?: Overrides): HttpDeps => app.deps({ clock, ...overrides });
  beforeEach(() => {
    ran.length = 0;
    clock.jump(Date.now() - clock.now());
  });
  return {
    app,
    pool,
    sql,
    clock,
    deps,
    /** The payloads of the jobs that ran. For `runBatch`, the number of jobs of each call. */
    ran,
    /** Lets time pass for the app and the database. */
    pass: async (milliseconds: number) => {
      clock.jump(milliseconds);
      await advanceClock(pool, milliseconds);
    },
    /** Adds jobs without any wake-up. */
    add: async (queue: string, count = 1, fields: Partial<NewJob> = {}) => {
      const jobs = Array.from({ length: count }, () => newJob({ queue, type: 't', ...fields }));
      await enqueueBatch(sql, { jobs, actor: 'test' });
    },
    configure: (queue: string, settings: object) =>
      pool.query(`select leasehold.configure_queue($1, $2, 'test')`, [queue, settings]),
    /** Dispatches once. Returns the number of new launches by queue, and in how many milliseconds the timer is to fire. */
    poll: async (overrides?: Overrides) => {
      const [launchesBefore, wakesBefore] = [app.launched.length, app.wakes.length];
      await dispatch(deps(overrides));
      const launches: Record<string, number> = {};
      for (const task of app.launched.slice(launchesBefore)) {
        const name = task.task === 'work' ? task.queue : task.task;
        launches[name] = (launches[name] ?? 0) + 1;
      }
      return { launches, inMs: Math.min(...app.wakes.slice(wakesBefore)) - clock.now() };
    },
    /** Runs the launched tasks to their end, one after the other. */
    work: async () => {
      for (const task of app.launched.splice(0)) await runTask(deps(), task);
      await app.backgroundDone();
    },
    /** Lets some launched workers claim, and leaves their jobs running. */
    arrive: async (count: number) => {
      for (const task of app.launched.splice(0, count)) {
        if (task.task !== 'work') continue;
        await pool.query(
          `select from leasehold.claim_as_app($1, 'w', gen_random_uuid(), 600, p_launch_id => $2)`,
          [task.queue, task.launch_id],
        );
      }
    },
    /** Completes some running jobs. */
    finish: (count: number) =>
      pool.query(
        `select leasehold.complete(job_id, owner, fencing_token)
         from (select * from leasehold.job_state where lane = 0 order by started_at limit $1) running`,
        [count],
      ),
    /** Adds a schedule of the queue `a` that was made two years ago. Its next slot is due after `delay`. */
    addDueSchedule: (name: string, delay = '0 s') =>
      pool.query(
        `select test_clock.advance('-730 days');
         select leasehold.put_schedule('{"name": "${name}", "cron": "0 0 ${FAR_DAY} *", "time_zone": "UTC", "queue": "a", "type": "t"}', now() + '730 days' + '${delay}', 'test');
         select test_clock.advance('730 days')`,
      ),
    /** Makes each statement fail that calls this routine. */
    breakRoutine: (routine: string) =>
      void app.http.endpoint.faults.next(
        { kind: 'sql_error', code: '42501' },
        { match: new RegExp(`leasehold\\.${routine}\\(`), times: 1000 },
      ),
    countStatements: async (during: () => Promise<unknown>) => {
      const before = app.http.endpoint.requests;
      await during();
      return app.http.endpoint.requests - before;
    },
  };
}
