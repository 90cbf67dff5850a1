/** Calculates the times (slots) of a cron expression, which of them get a job, and that job's id. See `fire.ts` for an overview. */
import { Cron } from 'croner';

import { invalidRequest } from '../lib/errors.ts';
import { ON_TIME_SECONDS } from '../lib/limits.ts';
import { cronProblem, splitFields, zoneProblem } from './cron.ts';

/** Which missed times still get a job, for example after an outage: none, the latest, or all up to a limit. */
export const MISSED_POLICIES = ['skip', 'latest', 'all'] as const;
export type MissedPolicy = (typeof MISSED_POLICIES)[number];

/** Whether the schedule adds a job while its previous job is unfinished. */
export const OVERLAP_POLICIES = ['allow', 'skip'] as const;

/** Calculates the scheduled times (slots) of one schedule, in milliseconds since the epoch. Slots are whole minutes. */
export interface SlotTimes {
  /** The first slot after the given time, or null if there is none before the year 10000. */
  nextAfter(instantMs: number): number | null;
  /**
   * The latest `limit` slots after `afterMs` and up to `untilMs`, oldest first. It searches backwards, so a long interval
   * costs nothing extra.
   */
  between(afterMs: number, untilMs: number, limit: number): number[];
}

/**
 * Calculates the times of a cron expression in a time zone.
 *
 * **When clocks change.** If minute and hour are plain numbers, lists or ranges, they mean local times, and each comes exactly
 * once per day. A time that the day skips comes at the first minute after the gap. A time that the day has twice comes only
 * the first time. All other expressions are intervals and continue in real time: those with `*` or a step in minute or hour,
 * or with the hours 0-23.
 *
 * @throws {LeaseholdError} `invalid_request` for `cron` or `time_zone`, with the problem of `cronProblem` or `zoneProblem`
 * @example slotTimes('30 2 * * *', 'Europe/Oslo').nextAfter(Date.UTC(2026, 11, 1))
 */
export function slotTimes(expression: string, timeZone: string): SlotTimes {
  reject('cron', cronProblem(expression));
  reject('time_zone', zoneProblem(timeZone));
  const cron = parse(splitFields(expression), timeZone);
  return {
    nextAfter: (instantMs) => cron.nextRun(wholeSecond(instantMs))?.getTime() ?? null,
    between: (afterMs, untilMs, limit) => {
      const slots: number[] = [];
      // The library only finds times before its reference, so add a second to include a slot at `untilMs` itself.
      let before = wholeSecond(untilMs).getTime() + 1000;
      while (slots.length < limit) {
        const slot = cron.previousRuns(1, new Date(before))[0]?.getTime();
        if (slot === undefined || slot <= afterMs) break;
        slots.unshift(slot);
        before = slot;
      }
      return slots;
    },
  };
}

function reject(path: string, message: string | undefined): void {
  if (message !== undefined) throw invalidRequest([{ path, message }]);
}

/** We give the library no function to call, so it schedules nothing and only calculates times. */
function parse(fields: readonly string[], timeZone: string): Cron {
  return new Cron(fields.join(' '), {
    mode: '5-part',
    timezone: timeZone,
    fixedTimeRule: 'no-wildcard',
    paused: true,
  });
}

function wholeSecond(instantMs: number): Date {
  return new Date(Math.floor(instantMs / 1000) * 1000);
}

/** Slots are whole minutes. */
const MAX_ON_TIME_SLOTS = Math.ceil(ON_TIME_SECONDS / 60);

/** A pause of a schedule: it skips the times later than `after`, up to and including `until`. Both are ISO 8601. */
export interface SchedulePause {
  readonly after: string;
  readonly until: string;
}

/** An expression that a schedule had later than `after`, up to and including `until`. Both are ISO 8601. */
export interface EarlierCron {
  readonly cron: string;
  readonly time_zone: string;
  readonly after: string;
  readonly until: string;
}

/**
 * The slots of a schedule whose expression has changed: each period has those of the expression that it had then.
 *
 * @param sinceMs since when `current` counts
 * @param earlier oldest first
 */
export function withEarlierCrons(
  current: SlotTimes,
  sinceMs: number,
  earlier: readonly EarlierCron[],
): Pick<SlotTimes, 'between'> {
  const periods = earlier
    // The change may have been the repair of an expression that this runtime cannot read.
    .filter(({ cron, time_zone }) => !cronProblem(cron) && !zoneProblem(time_zone))
    .map(({ cron, time_zone, after, until }) => ({
      times: slotTimes(cron, time_zone),
      after: Date.parse(after),
      until: Date.parse(until),
    }))
    .concat({ times: current, after: sinceMs, until: Infinity });
  return {
    between: (afterMs, untilMs, limit) =>
      periods
        .flatMap(({ times, after, until }) =>
          times.between(Math.max(after, afterMs), Math.min(until, untilMs), limit),
        )
        .slice(-limit),
  };
}

interface SlotsToFire {
  /** Scheduled times in milliseconds, oldest first. */
  readonly slots: readonly number[];
  /** Whether some slots are left out for good: because of the policy, or because the schedule was paused. */
  readonly dropped: boolean;
}

interface Span {
  /** Milliseconds, exclusive. */
  readonly after: number;
  /** Milliseconds, inclusive. */
  readonly until: number;
}

/**
 * Decides which scheduled times (slots) since the last tick get a job. Slots during a pause get none. A slot that is at most
 * `ON_TIME_SECONDS` old always gets its job, so that a tick may be a little late. Older slots were missed, and the policy
 * decides about them:
 *
 * - `skip`: no jobs for missed slots.
 * - `latest`: a job for the latest missed slot, unless another slot is on time.
 * - `all`: jobs for the latest `missedLimit` missed slots.
 *
 * @param input.decidedUntil,input.now milliseconds by the database clock; slots up to `decidedUntil` were decided before
 * @param input.pauses the pauses since `decidedUntil`, oldest first
 */
export function slotsToFire(
  times: Pick<SlotTimes, 'between'>,
  input: {
    readonly decidedUntil: number;
    readonly now: number;
    readonly missed: MissedPolicy;
    readonly missedLimit: number;
    readonly pauses: readonly SchedulePause[];
  },
): SlotsToFire {
  const { decidedUntil, now } = input;
  const pauses = input.pauses.map(({ after, until }) => ({
    after: Math.max(Date.parse(after), decidedUntil),
    until: Date.parse(until),
  }));
  const missedUntil = now - ON_TIME_SECONDS * 1000;
  const onTime = times
    .between(Math.max(decidedUntil, missedUntil), now, MAX_ON_TIME_SLOTS)
    .filter((slot) => !pauses.some(({ after, until }) => slot > after && slot <= until));
  const wanted = { skip: 0, latest: onTime.length > 0 ? 0 : 1, all: input.missedLimit }[
    input.missed
  ];
  const found = newestOutside(
    times,
    pauses,
    { after: decidedUntil, until: missedUntil },
    wanted + 1,
  );
  const missed = found.slice(Math.max(0, found.length - wanted));
  const isPaused = pauses.some(({ after, until }) => times.between(after, until, 1).length > 0);
  return { slots: [...missed, ...onTime], dropped: isPaused || found.length > wanted };
}

/** The latest slots of a span outside all pauses, oldest first. It jumps over pauses, so a long pause costs nothing extra. */
function newestOutside(
  times: Pick<SlotTimes, 'between'>,
  pauses: readonly Span[],
  { after, until }: Span,
  limit: number,
): number[] {
  const slots: number[] = [];
  let end = until;
  for (const pause of [...pauses.toReversed(), { after, until: after }]) {
    slots.unshift(...times.between(pause.until, end, limit - slots.length));
    end = Math.min(end, pause.after);
  }
  return slots;
}

/** The database accepts ids whose time is within a day of its clock. One hour less leaves room for clocks that differ. */
const OWN_TIME_MS = 23 * 60 * 60 * 1000;

/**
 * Calculates the id of the job for a scheduled time (slot). It is deterministic, so two ticks add only one job.
 *
 * The id is a UUID version 7 with the time of the slot. For slots that are about a day old or older, it has the current time,
 * because the database requires that. Then only the stored slot prevents a second job.
 *
 * @param input.slot,input.now milliseconds since the epoch, `now` by the database clock
 * @param input.round 0; add one if the previous id belongs to another job
 * @example await slotJobId({ schedule: 'nightly', slot: Date.UTC(2026, 11, 1), now, round: 0 })
 */
export async function slotJobId(input: {
  readonly schedule: string;
  readonly slot: number;
  readonly now: number;
  readonly round: number;
}): Promise<string> {
  const { schedule, slot, now, round } = input;
  const hashInput = new TextEncoder().encode(JSON.stringify([schedule, slot, round]));
  const bytes = new Uint8Array(await crypto.subtle.digest('SHA-256', hashInput)).slice(0, 16);
  const view = new DataView(bytes.buffer);
  const time = Math.abs(now - slot) <= OWN_TIME_MS ? slot : now;
  view.setUint32(0, Math.floor(time / 0x10000));
  view.setUint16(4, time % 0x10000);
  view.setUint8(6, 0x70 | (view.getUint8(6) & 0x0f));
  view.setUint8(8, 0x80 | (view.getUint8(8) & 0x3f));
  const hex = Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join('');
  return hex.replace(/^(.{8})(.{4})(.{4})(.{4})(.{12})$/, '$1-$2-$3-$4-$5');
}
