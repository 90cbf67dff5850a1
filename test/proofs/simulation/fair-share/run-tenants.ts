import { callSql } from '../../../../shared/database/call-sql.ts';
import type { TestDatabase } from '../../../support/database.ts';
import { SeededRandom } from '../../../support/seeded-random.ts';
import { checkTurns } from './check-turns.ts';
import type { Turns } from './check-turns.ts';
import { LEASE_SECONDS, openTenants } from './tenants.ts';
import type { Held, Tenants } from './tenants.ts';

const ACTIONS = 250;
const LIMITS = [
  {},
  { concurrency: 3 },
  { rate_limit_units: 4, rate_limit_per_ms: 2000 },
  { on_exhausted: 'escalate' },
];
const ERROR = `'{"code": "broken", "message": "Broken."}'`;
/** How a worker can end an attempt. The parameters are those of its lease. */
const REPORTS = {
  complete: 'complete($1, $2, $3)',
  retry: `fail($1, $2, $3, ${ERROR}, 'transient')`,
  die: `fail($1, $2, $3, ${ERROR}, 'permanent')`,
  snooze: 'snooze($1, $2, $3, 1000)',
  release: 'release($1, $2, $3)',
  stepAndCrash: `save_step($1, $2, $3, 'step-' || $3::bigint, 'done')`,
  sleep: `wait($1, $2, $3, jsonb_build_array(jsonb_build_object('name', 'nap-' || $3::bigint, 'kind', 'sleep', 'timeout_ms', 2000)))`,
};
const HOW_OFTEN = {
  complete: 8,
  retry: 3,
  die: 1,
  snooze: 1,
  release: 1,
  stepAndCrash: 1,
  sleep: 2,
};

/** Large tenants flood a queue, small ones arrive later, and workers fail in every way. Then checks the history. */
export async function runTenants(db: TestDatabase, seed: number): Promise<Turns> {
  const random = new SeededRandom(-seed);
  const places = random.pick([1, 2, 3, 10]);
  const tenants = await openTenants(db, seed, {
    key_concurrency: places,
    max_attempts: 3,
    backoff_initial_ms: random.pick([0, 1000]),
    ...LIMITS[seed % LIMITS.length],
  });
  const large = random.between(1, 4);
  for (let at = 0; at < large; at += 1) await tenants.add(`large-${at}`, random.between(30, 150));
  const workers = Array.from({ length: random.between(1, 6) }, (): Held[] => []);

  for (let done = 0; done < ACTIONS; done += 1) {
    const worker = random.below(workers.length);
    const held = workers[worker] ?? [];
    const delayMs = random.pick([0, 0, 5000]);
    const actions = {
      work: () => work(tenants, `worker-${worker}`, held, random),
      arrive: () => tenants.add(`small-${random.below(20)}`, random.between(1, 2)),
      burst: () => tenants.add(`large-${random.below(large)}`, 30, { delay_ms: delayMs }),
      crash: () => Promise.resolve(held.splice(0)),
      wait: () => tenants.pass(random.below(3000)),
      freeze: () => tenants.pass(LEASE_SECONDS * 1000),
    };
    await actions[
      random.weighted({ work: 75, arrive: 8, burst: 2, crash: 2, wait: 11, freeze: 2 })
    ]();
  }
  await runLastTenant(tenants, places + 1);
  return await checkTurns(db.pool, tenants.queue, places);
}

/** If all tenants are stuck, none passes another. So a last tenant passes each job that would wait forever. */
async function runLastTenant({ sql, add, claim, pass }: Tenants, count: number): Promise<void> {
  await add('last', count);
  for (let left = count, round = 0; left > 0 && round < ACTIONS; round += 1) {
    await pass(LEASE_SECONDS * 1000);
    const reports = await claim(20);
    if (reports.length > 0) await callSql(sql, 'complete_batch', { owner: 'worker', reports });
    left -= reports.filter((job) => job.ordering_key === 'last').length;
  }
}

async function work(
  { sql, claim }: Tenants,
  owner: string,
  held: Held[],
  random: SeededRandom,
): Promise<void> {
  const job = held.shift();
  if (job === undefined) {
    held.push(...(await claim(random.pick([1, 1, 3, 8]), owner)));
  } else if (random.chance(0.25)) {
    await callSql(sql, 'complete_batch', { owner, reports: [job, ...held.splice(0)], wait: false });
  } else {
    const report = REPORTS[random.weighted(HOW_OFTEN)];
    await sql.query(`select from leasehold.${report}`, [job.job_id, owner, job.fencing_token]);
  }
}
