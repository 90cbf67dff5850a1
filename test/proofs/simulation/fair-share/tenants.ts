import { enqueueBatch } from '../../../../shared/jobs/enqueue.ts';
import type { NewJob } from '../../../../shared/jobs/options.ts';
import { plainSql } from '../../../bench/support/systems/leasehold-calls.ts';
import { claimJobs } from '../../../support/sql/lease-core.ts';
import { createTestDatabase } from '../../../support/database.ts';
import type { OwnDatabase, TestDatabase } from '../../../support/database.ts';
import type { Fault } from '../routine-faults.ts';
import { SeededRandom } from '../../../support/seeded-random.ts';
import { installSimulatedClock, moveCall } from '../world/simulated-clock.ts';

export const LEASE_SECONDS = 30;

export type Tenants = Awaited<ReturnType<typeof openTenants>>;
export type Held = Awaited<ReturnType<Tenants['claim']>>[number];

/** The real routines, or broken ones, with a clock that moves only when the test says so. */
export async function createSimulatedDatabase(faults?: readonly Fault[]): Promise<OwnDatabase> {
  const db = await createTestDatabase({ clock: 'real' });
  const client = await db.pool.connect();
  await installSimulatedClock(client, faults).finally(() => client.release());
  return db;
}

/** A new queue with fair share. Each seed can be used once per database. */
export async function openTenants({ pool }: TestDatabase, seed: number, settings: object) {
  const queue = `seed-${seed}`;
  const random = new SeededRandom(seed);
  // Calls follow each other, so the pool has one connection, and Postgres draws its random numbers from the seed too.
  const sql = plainSql(pool);
  await pool.query('select setseed($1), leasehold.configure_queue($2, $3)', [
    random.next(),
    queue,
    { key_mode: 'fair', key_after_death: 'continue', lease_seconds: LEASE_SECONDS, ...settings },
  ]);
  const { rows } = await pool.query<{ now: Date }>('select virtual.peek() as now');
  const newId = (): string => random.uuidv7(Number(rows[0]?.now));
  const pass = (ms: number): Promise<unknown> => pool.query(`select ${moveCall(ms)}`);
  return {
    queue,
    sql,
    pass,
    /** `null` adds jobs without a key. */
    add: async (tenant: string | null, count: number, options: Partial<NewJob> = {}) => {
      const key = tenant === null ? {} : { ordering_key: tenant };
      const job = { queue, type: 't', payload: tenant, ...key, ...options };
      const jobs = Array.from({ length: count }, () => ({ ...job, id: newId() }));
      await enqueueBatch(sql, { jobs, actor: 'producer' });
      await pass(1);
    },
    claim: async (limit: number, owner = 'worker') => {
      const jobs = await claimJobs(sql, { queue, owner, claim_id: newId(), limit });
      return jobs.map((job) => ({ ...job, owner }));
    },
  };
}
