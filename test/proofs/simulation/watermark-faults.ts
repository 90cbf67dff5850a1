import type { WatermarkStep, StepJob } from './watermark-steps.ts';
import type { Fault } from './routine-faults.ts';

/** A fault in the low watermarks that hides a committed job from claims, with steps that show it. */
export interface WatermarkFault {
  readonly name: string;
  readonly faults: readonly Fault[];
  readonly shownBy: readonly WatermarkStep[];
}

const claim = (slot = 0): WatermarkStep => ({ do: 'claim', slot, limit: 1 });
const pass = (ms: number): WatermarkStep => ({ do: 'time passes', ms });
const commit: WatermarkStep = { do: 'commit', slot: 1 };
const job = (job: Partial<StepJob> = {}): StepJob => ({
  priority: 'normal',
  delayMs: 0,
  key: 0,
  dedup: false,
  ...job,
});
const enqueue = (slot: number, ...jobs: StepJob[]): WatermarkStep => ({
  do: 'enqueue',
  slot,
  jobs,
});
/** A transaction adds a job and stays open while two rows of watermarks are written. */
const LATE = [claim(), pass(600), enqueue(1, job()), pass(600), claim(), pass(600), claim()];

export const WATERMARK_FAULTS: readonly WatermarkFault[] = [
  {
    name: 'watermarks are limited by the time of their own row, not of the previous row',
    faults: [
      { routine: 'refresh_claim_watermarks', from: 'least(p.at, (', to: 'least(v_at, (' },
      { routine: 'refresh_claim_watermarks', from: 's.run_at < p.at', to: 's.run_at < v_at' },
    ],
    shownBy: [claim(), pass(600), enqueue(1, job()), pass(600), claim()],
  },
  {
    // pg_snapshot_xmax would have the same fault, if no transaction has ended since the writer began.
    name: 'a row stores a transaction id that an active writer may already have',
    faults: [
      {
        routine: 'refresh_claim_watermarks',
        from: 'leasehold.log_xact_id(),\n    array(',
        to: 'pg_snapshot_xmin(v_snapshot),\n    array(',
      },
    ],
    shownBy: LATE,
  },
  {
    name: 'a row stores a time that is later than its transaction id',
    faults: [
      {
        routine: 'refresh_claim_watermarks',
        from: 'transaction_timestamp()',
        to: 'clock_timestamp()',
      },
    ],
    shownBy: [
      enqueue(0, job(), job()),
      claim(1),
      pass(600),
      enqueue(2, job()),
      pass(60),
      claim(1),
      commit,
      pass(600),
      claim(),
    ],
  },
  {
    name: 'writers with an older id are not kept as in_flight_xids',
    faults: [
      { routine: 'refresh_claim_watermarks', from: 'where x.xid < p.next_xid', to: 'where false' },
    ],
    shownBy: LATE,
  },
  {
    name: 'a read with watermarks removes in_flight_xids that have ended',
    faults: [
      { routine: 'refresh_claim_watermarks', from: 'where not v_full and', to: 'where false and' },
    ],
    shownBy: [...LATE, commit, pass(60), { do: 'refresh', full: false }],
  },
  {
    name: 'the end of an in-flight transaction does not cause a read without watermarks',
    faults: [
      {
        routine: 'refresh_claim_watermarks',
        from: 'leasehold.may_hide_jobs(p)',
        to: 'false',
      },
    ],
    shownBy: [...LATE, commit, enqueue(0, job())],
  },
  {
    name: 'a claim that finds nothing trusts the watermarks',
    faults: [{ routine: 'may_hide_jobs', from: 'u (xid) where', to: 'u (xid) where false and' }],
    shownBy: [...LATE, commit, claim()],
  },
  {
    name: 'a plain claim ignores in_flight_xids that have ended',
    faults: [
      { routine: 'fast_path_start', from: 'leasehold.may_hide_jobs(v_watermarks)', to: 'false' },
    ],
    shownBy: [...LATE, commit, claim()],
  },
  {
    name: 'a claim keeps a row with a time in the future',
    faults: [
      {
        routine: 'maintain_watermarks',
        from: 'between v_now - v_max_age and v_now',
        to: '>= v_now - v_max_age',
      },
      { routine: 'refresh_claim_watermarks', from: 'p.at > clock_timestamp()', to: 'false' },
    ],
    shownBy: [claim(), pass(600), claim(), { do: 'the clock steps back', ms: 5_000 }, claim()],
  },
  {
    name: 'enqueue_batch reads the clock before it has its transaction id',
    faults: [
      { routine: 'add_jobs', from: 'perform pg_current_xact_id();', to: '' },
      // The lock of a key takes an id before it waits. This lock does not, so the moment without an id lasts.
      {
        routine: 'lock_keys',
        from: 'with locked as (',
        to: 'perform pg_advisory_xact_lock(p_ids[1]); with locked as (',
      },
    ],
    shownBy: [
      enqueue(1, job({ dedup: true })),
      claim(),
      { do: 'enqueue, and wait for a key', slot: 2, jobs: [job()] },
      pass(600),
      claim(),
      pass(600),
      claim(),
      { do: 'roll back', slot: 1 },
    ],
  },
  {
    name: 'a retried job is due in the past',
    faults: [
      {
        routine: 'retry',
        from: 'double precision), clock_timestamp())',
        to: `double precision), clock_timestamp() - interval '1 minute')`,
      },
    ],
    shownBy: [
      enqueue(0, job()),
      claim(),
      { do: 'fail for good', slot: 0, pick: 0 },
      pass(600),
      claim(),
      { do: 'retry', slot: 0, pick: 0 },
    ],
  },
  {
    name: 'an edited job is due in the past',
    faults: [
      {
        routine: 'reschedule',
        from: 'run_at = greatest(coalesce(p_run_at, s.run_at), clock_timestamp()),',
        to: 'run_at = coalesce(p_run_at, s.run_at),',
      },
    ],
    shownBy: [
      enqueue(0, job({ delayMs: 2_000 })),
      claim(),
      pass(600),
      claim(),
      { do: 'edit', slot: 0, pick: 0 },
    ],
  },
  {
    name: 'the next job of a key keeps the due time that it had while it waited',
    faults: [{ routine: 'unpark', from: 'greatest(r.run_at, clock_timestamp())', to: 'r.run_at' }],
    shownBy: [
      enqueue(0, job({ key: 1 }), job({ key: 1 })),
      claim(),
      pass(600),
      claim(),
      pass(600),
      claim(),
      { do: 'complete', slot: 0, pick: 0 },
    ],
  },
];
