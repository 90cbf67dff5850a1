import { beforeEach } from 'vitest';
import { z } from 'zod';

import { callValue } from '../../../../shared/database/call-sql.ts';
import { tick } from '../../../../shared/dispatch/dispatcher.ts';
import { defineJob } from '../../../../shared/handlers/define-job.ts';
import type { Schedule } from '../../../../shared/schedules/schemas.ts';
import type { scheduleRequest } from '../../../../shared/schedules/request.ts';
import { slotTimes } from '../../../../shared/schedules/slots.ts';
import type { Overrides, TestApp } from '../../../support/app.ts';
import { advanceClock, advanceClockTo } from '../../../support/clock.ts';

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

export const TICKING_APP = {
  clock: 'shared',
  jobs: [defineJob({ queue: SERVED, type: 't', schema: z.unknown(), run: () => undefined })],
} as const;

interface Schedules {
  /** Runs a tick, and waits for its maintenance too. */
  tick(overrides?: Overrides, signal?: AbortSignal): Promise<void>;
  /** Creates a schedule. By default it fires every minute. */
  put(name: string, settings?: Partial<ScheduleSettings>): Promise<Schedule>;
  /** Lets time pass without a tick. Each test begins in the middle of a minute. */
  pass(seconds: number): Promise<void>;
  /** Slots with their stored jobs, oldest first. */
  fired(name: string): Promise<FiredSlot[]>;
}

/** Adds schedules and ticks to a `TICKING_APP`. */
export function withSchedules(app: TestApp): Schedules {
  const { pool, sql } = app.database;
  beforeEach(() => advanceClockTo(pool, `select date_trunc('minute', now()) + interval '90 s'`));
  return {
    tick: async (overrides, signal) => {
      try {
        await tick(app.deps(overrides), signal);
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
  };
}

/** A daily expression in UTC for a minute at this distance from now. */
export function dailyAt(minutesFromNow: number): string {
  const at = new Date(Date.now() + minutesFromNow * 60_000);
  return `${at.getUTCMinutes()} ${at.getUTCHours()} * * *`;
}
