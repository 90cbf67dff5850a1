import type pg from 'pg';
import type { WatermarkStep } from './watermark-steps.ts';
import { WatermarkWorld } from './watermark-world.ts';

/**
 * How often the sequences reached situations in which watermarks matter. Without such situations, the test proves
 * nothing.
 */
export interface Coverage {
  /** Number of steps after which watermarks were in force. */
  inForce: number;
  /** Jobs below a watermark that an in-flight transaction wrote. */
  ofInFlight: number;
  /** Claims that found no due job; each answer was checked. */
  empties: number;
  /** Such claims while watermarks were in force. */
  watermarked: number;
  /** Jobs written after the clock stepped back, before the next claim. */
  behind: number;
}

export const noCoverage = (): Coverage => ({
  inForce: 0,
  ofInFlight: 0,
  empties: 0,
  watermarked: 0,
  behind: 0,
});

/**
 * Runs a sequence of steps on its own queue, and checks two rules after each step:
 * - No committed live job is below a watermark in force, unless an in-flight transaction of that row of watermarks wrote it.
 * - A claim finds a job if a due job is committed and not locked.
 * At the end all transactions commit. After one more refresh, no job is below a watermark.
 *
 * leasehold.refresh_claim_watermarks documents one exception: jobs that were written after the clock stepped back, and
 * before the next claim. They wait for the next read without watermarks.
 */
export async function checkWatermarks(
  pool: pg.Pool,
  sequence: readonly WatermarkStep[],
  coverage = noCoverage(),
): Promise<void> {
  const world = await WatermarkWorld.create(pool);
  const check = new WatermarkCheck(world, coverage);
  let at = 0;
  try {
    for (const step of sequence) {
      if (step.do === 'claim' && step.slot === 0) await check.claim(step.limit);
      else await world.take(step);
      await check.watermarks();
      at += 1;
    }
    await world.take({ do: 'resume' });
    await world.transactions.commitAll();
    await check.watermarks();
    await world.take({ do: 'time passes', ms: 8_000 });
    await check.claim(1);
    // If the clock stepped back, the last read without watermarks may have a time in the future.
    await check.watermarks({
      inFlightHaveEnded: !sequence.some((step) => step.do === 'the clock steps back'),
    });
    await world.take({ do: 'time passes', ms: 11_000 });
    await check.claim(1);
    await check.watermarks({ inFlightHaveEnded: true, afterFullRead: true });
    while ((await check.claim(100)) > 0);
  } catch (error) {
    const what = at < sequence.length ? JSON.stringify(sequence[at]) : 'the end';
    throw new Error(
      `step ${at} (${what}): ${error instanceof Error ? error.message : String(error)}`,
      {
        cause: error,
      },
    );
  } finally {
    await world.close();
  }
}

interface BelowRow {
  readonly id: number;
  readonly in_force: boolean;
  readonly future: boolean;
  readonly fresh: boolean;
  readonly full_at: string | null;
  readonly below: readonly { id: string; text: string; in_flight: boolean }[] | null;
}

class WatermarkCheck {
  readonly #world: WatermarkWorld;
  readonly #coverage: Coverage;
  /** Jobs of the documented exception. The value is the time of the last read without watermarks, which missed the job. */
  readonly #excused = new Map<string, string | null>();
  /**
   * The row of watermarks whose time is in the future, because the clock stepped back. Undefined after a claim has
   * written new watermarks.
   */
  #behind: number | undefined;

  constructor(world: WatermarkWorld, coverage: Coverage) {
    this.#world = world;
    this.#coverage = coverage;
  }

  async watermarks({ inFlightHaveEnded = false, afterFullRead = false } = {}): Promise<void> {
    const { rows } = await this.#world.pool.query<BelowRow>(BELOW, [this.#world.queue]);
    const row = rows[0];
    if (row === undefined) return;
    const below = row.below ?? [];
    if (row.future) this.#behind = row.id;
    else if (row.fresh && this.#behind !== row.id) this.#behind = undefined;
    if (this.#behind !== undefined) {
      for (const { id, in_flight } of below) if (!in_flight) this.#excused.set(id, row.full_at);
      this.#coverage.behind += below.length;
      if (!row.in_force) return;
    }
    if (row.in_force) this.#coverage.inForce += 1;
    for (const job of below) {
      if (!row.in_force) continue;
      const excused = this.#excused.has(job.id) && this.#excused.get(job.id) === row.full_at;
      if (excused && !afterFullRead) continue;
      if (job.in_flight && !inFlightHaveEnded) {
        this.#coverage.ofInFlight += 1;
        continue;
      }
      throw new Error(
        `below the watermark${job.in_flight ? ' although its writer has ended' : ''}: ${job.text}`,
      );
    }
  }

  async claim(limit: number): Promise<number> {
    const { pool, queue } = this.#world;
    const { rows: before } = await pool.query<{
      now: string;
      claimable: boolean;
      watermarked: boolean;
      future: boolean;
    }>(
      `select clock_timestamp()::text as now,
         q.paused_at is null and (
           -- One call settles eight expired leases at most.
           select count(*) < 4 from leasehold.job_state s
           where s.queue = q.name and s.lane = 0 and s.run_at <= clock_timestamp()
         ) as claimable,
         exists (select 1 from leasehold.usable_watermarks(q.name, clock_timestamp()) u where u.watermarks is not null) as watermarked,
         (
           select f.at > clock_timestamp() and f.watermarks is not null
           from leasehold.claim_watermarks f where f.queue = q.name order by f.id desc limit 1
         ) is true as future
       from leasehold.queues q where q.name = $1`,
      [queue],
    );
    const taken = await this.#world.claim(0, limit);
    const [state] = before;
    if (state === undefined || taken === undefined) return 0;
    if (state.future && state.claimable && !this.#world.transactions.someoneClaimed) {
      const { rows: after } = await pool.query<BelowRow>(BELOW, [queue]);
      if (after[0]?.future === true) throw new Error('a claim left a row from the future in place');
    }
    if (taken.length > 0 || !state.claimable) return taken.length;
    this.#coverage.empties += 1;
    if (state.watermarked) this.#coverage.watermarked += 1;
    const { rows } = await pool.query<{ job_id: string; text: string }>(
      `select s.job_id, s::text as text
       from leasehold.job_state s
       where s.queue = $1 and s.lane <= 4 and s.run_at <= $2
         -- A claim skips an expired lease while another transaction holds the lock of its key.
         and (s.lane > 0 or s.ordering_key is null)
       for no key update skip locked`,
      [queue, state.now],
    );
    const missed = rows.filter(({ job_id: id }) => !this.#excused.has(id));
    if (missed.length > 0) {
      throw new Error(
        `nothing due, said a claim at ${state.now}: ${missed.map((r) => r.text).join()}`,
      );
    }
    return 0;
  }
}

const BELOW = `
  select
    n.id::int,
    n.at between clock_timestamp() - interval '1 minute' and clock_timestamp() and n.watermarks is not null as in_force,
    n.at > clock_timestamp() as future,
    n.full_at is null as fresh,
    n.full_at::text,
    (
      select jsonb_agg(jsonb_build_object(
        'id', s.job_id,
        'text', format('lane %s due %s xid %s, row %s', s.lane, s.run_at, s.xmin, n),
        'in_flight', s.xmin::text::bigint = any (array(select x.xid::text::bigint % 4294967296 from unnest(n.in_flight_xids) x (xid)))
          -- An expired lease is ended in a subtransaction, so only the event has the id of the in-flight transaction.
          or (select e.xact_id from leasehold.job_events e where e.job_id = s.job_id order by e.id desc limit 1) = any (n.in_flight_xids)
      ))
      from leasehold.job_state s
      where s.queue = n.queue and (s.lane <= 4 or s.lane = 9) and s.run_at < n.watermarks[least(s.lane + 1, 6)]
    ) as below
  from (select f.* from leasehold.claim_watermarks f where f.queue = $1 order by f.id desc limit 1) n`;
