import type pg from 'pg';
import { uuidv7 } from 'uuidv7';

import { advanceClock } from '../../support/clock.ts';
import { createTestDatabase } from '../../support/database.ts';
import type { OwnDatabase } from '../../support/database.ts';
import type { WatermarkStep, StepJob, StepOnJob } from './watermark-steps.ts';
import { OpenTransactions } from './open-transactions.ts';
import type { Row } from './open-transactions.ts';
import { installFaults } from './routine-faults.ts';
import type { Fault } from './routine-faults.ts';

interface Claimed {
  readonly job_id: string;
  readonly owner: string;
  readonly token: string;
}

/** Dead rows that an old snapshot keeps: more than a claim reads before it uses watermarks. */
const DEAD_ENTRIES = 260;

/** Creates a database in which many worlds can run, one after the other. */
export async function createWatermarkDatabase(faults: readonly Fault[] = []): Promise<OwnDatabase> {
  const db = await createTestDatabase();
  // The steps decide when dead rows are removed, not autovacuum.
  await db.pool.query('alter table leasehold.job_state set (autovacuum_enabled = off)');
  // Each world has a queue of its own.
  await db.pool.query('update leasehold.installation set max_queues = 100000');
  const client = await db.pool.connect();
  await installFaults(client, faults).finally(() => client.release());
  return db;
}

/** One queue, some open transactions and an old snapshot. `take` runs one step. */
export class WatermarkWorld {
  readonly queue = `watermarks ${uuidv7()}`;
  readonly pool: pg.Pool;
  readonly transactions: OpenTransactions;
  readonly #leases: Claimed[] = [];
  readonly #jobs: string[] = [];
  #reader: pg.PoolClient | undefined;

  private constructor(pool: pg.Pool, transactions: OpenTransactions) {
    this.pool = pool;
    this.transactions = transactions;
  }

  static async create(pool: pg.Pool): Promise<WatermarkWorld> {
    const world = new WatermarkWorld(pool, await OpenTransactions.create(pool));
    await pool.query('select leasehold.configure_queue($1, $2)', [
      world.queue,
      { backoff_initial_ms: 0, lease_seconds: 5, timeout_seconds: 60, max_attempts: 50 },
    ]);
    await world.#holdSnapshot();
    return world;
  }

  async close(): Promise<void> {
    await this.transactions.close();
    await this.#letSnapshotGo();
  }

  async take(step: WatermarkStep): Promise<void> {
    const { transactions, queue } = this;
    switch (step.do) {
      case 'time passes':
        return await advanceClock(this.pool, step.ms);
      case 'the clock steps back':
        // Not while an open transaction has claimed: it could later commit watermarks from before the step back. That is
        // the documented exception, and check-watermarks.ts could not recognise it.
        return transactions.someoneClaimed ? undefined : await advanceClock(this.pool, -step.ms);
      case 'hold a snapshot':
        return await this.#holdSnapshot();
      case 'let the old snapshot go':
        await this.#letSnapshotGo();
        await this.pool.query('vacuum leasehold.job_state');
        return;
      case 'pause':
      case 'resume': {
        const pause = `select leasehold.set_queue_paused($1, $2, 'op')`;
        await transactions.run(0, pause, [queue, step.do === 'pause']);
        return;
      }
      case 'reap':
        await transactions.run(0, `select leasehold.reap($1, 10, 'op')`, [queue]);
        return;
      case 'refresh': {
        const refresh = 'select leasehold.refresh_claim_watermarks($1, $2)';
        await transactions.run(0, refresh, [queue, step.full]);
        return;
      }
      case 'enqueue': {
        // A transaction that cannot see the job with the dedup key would be refused.
        const isBlind = transactions.isRepeatable(step.slot);
        const jobs = step.jobs.map((job) => (isBlind ? { ...job, dedup: false } : job));
        await transactions.run(step.slot, ENQUEUE, [this.#batch(jobs)]);
        return;
      }
      case 'enqueue, and wait for a key': {
        // Adds jobs without a key, and one that has to wait for its dedup key.
        const jobs = step.jobs.map((job) => ({ ...job, key: 0, dedup: false }));
        const keyed: StepJob = { priority: 'normal', delayMs: 0, key: 0, dedup: true };
        await transactions.runWaiting(step.slot, ENQUEUE, [this.#batch([...jobs, keyed])]);
        return;
      }
      case 'open at repeatable read':
        await transactions.open(step.slot, 'repeatable read');
        return;
      case 'commit':
        return await transactions.end(step.slot, 'commit');
      case 'roll back':
        return await transactions.end(step.slot, 'rollback');
      case 'claim':
        await this.claim(step.slot, step.limit);
        return;
      case 'edit':
      case 'edit the priority':
      case 'cancel': {
        const id = this.#jobs.at(-1 - (step.pick % Math.max(1, this.#jobs.length)));
        if (id !== undefined) await transactions.run(step.slot, CALLS[step.do], [id]);
        return;
      }
      case 'retry':
      case 'cancel_dead':
        return await this.#resolveDead(step);
      case 'complete':
      case 'fail':
      case 'fail for good':
      case 'snooze':
      case 'release':
      case 'heartbeat':
        return await this.#report(step);
    }
  }

  /** The ids of the claimed jobs, or undefined if the claim could not run. */
  async claim(slot: number, limit: number): Promise<string[] | undefined> {
    const owner = uuidv7();
    const rows = await this.transactions.run(
      slot,
      'select job_id, fencing_token from leasehold.claim($1, $2, $3, p_limit => $4)',
      [this.queue, owner, uuidv7(), limit],
    );
    return rows && this.#keep(rows, owner);
  }

  #keep(rows: readonly Row[], owner: string): string[] {
    const ids: string[] = [];
    for (const { job_id: jobId, fencing_token: token } of rows) {
      if (jobId == null || token == null) continue;
      this.#leases.push({ job_id: jobId, owner, token });
      ids.push(jobId);
    }
    return ids;
  }

  async #report(step: StepOnJob): Promise<void> {
    const lease = this.#leases.at(-1 - (step.pick % Math.max(1, this.#leases.length)));
    if (lease === undefined) return;
    await this.transactions.run(step.slot, CALLS[step.do], [
      lease.job_id,
      lease.owner,
      lease.token,
    ]);
  }

  async #resolveDead(step: StepOnJob): Promise<void> {
    const { rows } = await this.pool.query<{ job_id: string }>(
      'select job_id from leasehold.dead_jobs where queue = $1 order by dead_at, job_id',
      [this.queue],
    );
    const dead = rows[step.pick % Math.max(1, rows.length)];
    if (dead === undefined) return;
    await this.transactions.run(step.slot, CALLS[step.do], [JSON.stringify([dead.job_id])]);
  }

  #batch(jobs: readonly StepJob[]): string {
    return JSON.stringify(
      jobs.map(({ priority, delayMs, key, dedup, replaces }) => {
        const id = uuidv7();
        this.#jobs.push(id);
        return {
          id,
          queue: this.queue,
          type: 't',
          payload: 1,
          priority,
          delay_ms: delayMs,
          ...(key > 0 && { ordering_key: `key ${key}` }),
          ...(dedup && { dedup_key: 'one', on_duplicate: replaces ? 'replace' : 'return' }),
        };
      }),
    );
  }

  async #holdSnapshot(): Promise<void> {
    if (this.#reader !== undefined) return;
    this.#reader = await this.pool.connect();
    await this.#reader.query('begin isolation level repeatable read; select 1 from pg_class');
    await this.pool.query(
      `insert into leasehold.job_state (job_id, run_at, max_attempts, lane, home_lane, queue)
       select gen_random_uuid(), clock_timestamp() - interval '1 hour', 1, 1 + i % 4, 1 + i % 4, $1
       from generate_series(1, ${DEAD_ENTRIES}) i`,
      [this.queue],
    );
    await this.pool.query(
      'delete from leasehold.job_state s where s.queue = $1 and s.job_id not in (select j.id from leasehold.jobs j)',
      [this.queue],
    );
  }

  async #letSnapshotGo(): Promise<void> {
    await this.#reader?.query('commit');
    this.#reader?.release();
    this.#reader = undefined;
  }
}

const ENQUEUE = `select * from leasehold.enqueue_batch($1, 'test')`;
const CALLS: Readonly<Record<StepOnJob['do'], string>> = {
  complete: 'select * from leasehold.complete($1, $2, $3)',
  fail: `select * from leasehold.fail($1, $2, $3, '{"code": "x"}', 'transient')`,
  'fail for good': `select * from leasehold.fail($1, $2, $3, '{"code": "x"}', 'permanent')`,
  snooze: 'select * from leasehold.snooze($1, $2, $3, 40)',
  release: 'select * from leasehold.release($1, $2, $3)',
  heartbeat: `select * from leasehold.heartbeat($1, $2, $3, 1000, gen_random_uuid()::text, 1)`,
  edit: `select leasehold.edit_job($1, '2000-01-01', null, 'op')`,
  'edit the priority': `select leasehold.edit_job($1, null, 'low', 'op')`,
  // Not for a running job: this would write no lane, but would hide which transaction wrote the lane last.
  cancel: `select leasehold.cancel(s.job_id, 'op') from leasehold.job_state s where s.job_id = $1 and s.lane > 0`,
  retry: `select * from leasehold.retry($1, 'r', 'op')`,
  cancel_dead: `select * from leasehold.cancel_dead($1, 'r', 'op')`,
};
