import { z } from 'zod';

import type { HttpDeps } from '../../../../functions/http/route.ts';
import { callValue } from '../../../../shared/database/call-sql.ts';
import { tick } from '../../../../shared/dispatch/dispatcher.ts';
import { createDispatchState } from '../../../../shared/dispatch/platform.ts';
import type { Task } from '../../../../shared/dispatch/platform.ts';
import { defineJob } from '../../../../shared/handlers/define-job.ts';
import type { Schedule } from '../../../../shared/schedules/schemas.ts';
import type { scheduleRequest } from '../../../../shared/schedules/request.ts';
import { slotTimes } from '../../../../shared/schedules/slots.ts';
import { useApp } from '../../../support/app.ts';
import type { Overrides } from '../../../support/app.ts';
import { advanceClock, advanceClockTo } from '../../../support/clock.ts';
import type { TestDatabase } from '../../../support/database.ts';
import { createHttpSql } from '../../../support/http-sql.ts';
import type { HttpSql } from '../../../support/http-sql.ts';
import type { RecordingLog } from '../../../support/recording-log.ts';

export type ScheduleSettings = Omit<ReturnType<typeof scheduleRequest.parse>, 'queue' | 'tags'> & {
  readonly name: string;
  readonly queue: string;
  readonly tags: readonly string[] | null;
};

/** The queue for which this deployment has a handler. */
export const SERVED = 'served';

export interface FiredSlot {
  readonly schedule: string;
  readonly slot: string;
  readonly jobId: string;
}

/** Runs ticks with the production driver on a real database. Tests can add faults. */
export interface TickWorld {
  readonly database: TestDatabase;
  readonly http: HttpSql;
  readonly log: RecordingLog;
  readonly launched: Task[];
  readonly wakes: number[];
  deps(overrides?: Overrides): HttpDeps;
  /** Runs a tick, and waits for its maintenance too. */
  tick(overrides?: Overrides, signal?: AbortSignal): Promise<void>;
  /** Creates a schedule. By default it fires every minute. */
  put(name: string, settings?: Partial<ScheduleSettings>): Promise<Schedule>;
  /** Lets time pass without a tick. Each test begins in the middle of a minute. */
  pass(seconds: number): Promise<void>;
  /** Slots with their stored jobs, oldest first. */
  fired(name: string): Promise<FiredSlot[]>;
  /** Removes all schedules, slots, jobs, turns, launches, faults and log lines. */
  reset(): Promise<void>;
  /** Resolves when `count` matching statements wait for a lock of another session. */
  blocked(match: string, count?: number): Promise<void>;
  close(): Promise<void>;
}

export async function createTickWorld(): Promise<TickWorld> {
  const handler = defineJob({
    queue: SERVED,
    type: 't',
    schema: z.unknown(),
    run: () => undefined,
  });
  const app = await useApp({ clock: 'shared', jobs: [handler] });
  const { database, log, launched, wakes } = app;
  // Use the shortest jitter, so that retries do not wait.
  const http = await createHttpSql(database, { ports: { random: { next: () => 0 } } });
  const { pool, sql } = database;
  const deps = (overrides?: Overrides): HttpDeps => app.deps({ sql: http.sql, ...overrides });
  return {
    database,
    http,
    log,
    launched,
    wakes,
    deps,
    tick: async (overrides, signal) => {
      try {
        await tick(deps(overrides), signal);
      } finally {
        await app.backgroundDone();
      }
    },
    put: async (name, settings = {}) => {
      const schedule = {
        name,
        cron: '* * * * *',
        time_zone: 'UTC',
        queue: SERVED,
        type: 't',
        payload: null,
        priority: 'normal',
        max_attempts: null,
        missed: 'latest',
        missed_limit: 10,
        overlap: 'allow',
        ...settings,
      };
      const next = slotTimes(schedule.cron, schedule.time_zone).nextAfter(Date.now());
      return await callValue(sql, 'put_schedule', {
        schedule,
        next_slot_at: next === null ? null : new Date(next).toISOString(),
        actor: 'test',
      });
    },
    pass: (seconds) => advanceClock(pool, seconds * 1000),
    fired: async (name) => {
      const { rows } = await pool.query<FiredSlot>(
        `select l.schedule, leasehold.iso(l.slot_at) as slot, l.job_id as "jobId"
         from leasehold.schedule_slots l
         join leasehold.jobs j on j.id = l.job_id
         where l.schedule = $1
         order by l.slot_at`,
        [name],
      );
      return rows;
    },
    reset: async () => {
      http.endpoint.faults.clear();
      await pool.query(
        `delete from leasehold.schedules; delete from leasehold.schedule_slots; delete from leasehold.maintenance where kind = 'run';
         delete from leasehold.job_state; delete from leasehold.jobs; delete from leasehold.launches;
         update leasehold.maintenance set settings = null where kind = 'cursor' and name = 'jobs'; delete from leasehold.maintenance where kind = 'timeout'`,
      );
      await advanceClockTo(pool, `select date_trunc('minute', now()) + interval '90 s'`);
      const { dispatcher, sent } = createDispatchState();
      Object.assign(deps().dispatcher, dispatcher);
      Object.assign(deps().sent, sent);
      launched.length = 0;
      wakes.length = 0;
      log.lines.length = 0;
    },
    blocked: async (match, count = 1) => {
      for (;;) {
        const { rows } = await pool.query<{ waiting: number }>(
          `select count(*)::int as waiting from pg_stat_activity
           where datname = current_database() and wait_event_type = 'Lock' and query like $1`,
          [`%${match}%`],
        );
        if ((rows[0]?.waiting ?? 0) >= count) return;
      }
    },
    close: async () => {
      await http.close();
    },
  };
}

/** A daily expression in UTC for a minute at this distance from now. */
export function dailyAt(minutesFromNow: number): string {
  const at = new Date(Date.now() + minutesFromNow * 60_000);
  return `${at.getUTCMinutes()} ${at.getUTCHours()} * * *`;
}
