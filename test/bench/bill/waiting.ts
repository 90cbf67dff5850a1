/** What hosts bill while no job can start: behind a concurrency limit, on a throttled Lambda, and in an idle app. */
import { setTimeout as sleep } from 'node:timers/promises';
import type pg from 'pg';

import type { Order } from '../../hosts/acceptance/app/shop.ts';
import { addJobs, startMeter } from '../../hosts/support/host.ts';
import type { MeteredDeployment, Settings } from '../../hosts/support/host.ts';
import type { LambdaDeployment, LambdaOptions } from '../../hosts/support/lambda/host.ts';

/** A deployment that has had its first tick, and is at rest. */
export interface Resting {
  readonly deployment: MeteredDeployment;
  readonly pool: pg.Pool;
  /** The statements since then. */
  readonly statements: readonly string[];
}

/** What was counted, its value, and the most that it may be. */
export type Figure = readonly [name: string, value: number, bound?: number];

export interface Wait {
  readonly name: string;
  readonly hosts: readonly string[];
  readonly settings?: Partial<Settings & LambdaOptions>;
  measure(resting: Resting, host: string, seconds: number): Promise<Figure[]>;
}

const JOB: Order = { type: 'video.export', name: 'job', ms: 0 };
/** The calls that add and start the jobs are over after this time. The table per job has them. */
const SETTLE_MS = 5000;
const SAMPLE_MS = 20;
const THROTTLED_JOBS = 100;

export const WAITS: readonly Wait[] = [
  {
    name: 'behind-a-limit',
    hosts: ['cloudflare', 'vercel', 'lambda'],
    settings: { longTimeout: '240 s', options: { queues: { [JOB.type]: { concurrency: 1 } } } },
    measure: async ({ deployment, pool, statements }, host, seconds) => {
      const long = { ...JOB, ms: seconds * 1000 + 2 * SETTLE_MS };
      await addJobs(deployment, [long, JOB, JOB, JOB, JOB, JOB]);
      await waitUntil(pool, `bool_or(lane = leasehold.lane('leased'))`);
      await sleep(SETTLE_MS);
      const readMeter = await startMeter(deployment);
      const before = statements.length;
      const [dispatcherSeconds] = await Promise.all([
        host === 'lambda' ? timeDispatchers(deployment as LambdaDeployment, seconds) : 0,
        sleep(seconds * 1000),
      ]);
      const used = await readMeter();
      const counts: Figure[] = [['statements', statements.length - before]];
      if (host === 'cloudflare') counts.push(['storage writes', used.storageWrites, 15]);
      if (host === 'vercel') counts.push(['messages', used.messages]);
      // A dispatcher still looks at the lease now and then. One that keeps running has 60.
      if (host === 'lambda') counts.push(['seconds of dispatchers', dispatcherSeconds, 3]);
      await waitUntil(pool, 'count(*) < 6');
      return [
        ...counts.map(([name, count, ...bound]): Figure => [
          `${name} a minute`,
          (count * 60) / seconds,
          ...bound,
        ]),
        [
          'seconds for the 5 waiting jobs, once the slot is free',
          await waitUntil(pool, 'count(*) = 0'),
        ],
      ];
    },
  },
  {
    name: 'throttled',
    hosts: ['lambda'],
    // The app counts on the account's whole quota, but other functions have left it only five.
    settings: { quota: 5, variables: { LEASEHOLD_ACCOUNT_CONCURRENCY: '1000' } },
    measure: async ({ deployment, pool }) => {
      const { invocations, violations } = (deployment as LambdaDeployment).cloud;
      const before = invocations.length;
      await addJobs(
        deployment,
        Array.from({ length: THROTTLED_JOBS }, () => ({ ...JOB, ms: 2000 })),
      );
      const seconds = await waitUntil(pool, 'count(*) = 0');
      if (violations.length === 0) throw new Error('Lambda has throttled nothing.');
      return [
        [`invokes for ${THROTTLED_JOBS} jobs`, invocations.length - before, 2 * THROTTLED_JOBS],
        [`seconds for ${THROTTLED_JOBS} jobs of 2 s, with 5 functions`, seconds],
      ];
    },
  },
  {
    name: 'idle',
    hosts: ['cloudflare', 'vercel', 'lambda'],
    measure: async ({ statements }, _host, seconds) => {
      await sleep(seconds * 1000);
      return [['statements a minute', (statements.length * 60) / seconds, 0]];
    },
  },
];

/** Samples how long invocations run beside that of the one job, in seconds. */
async function timeDispatchers({ work }: LambdaDeployment, seconds: number): Promise<number> {
  const endsAt = Date.now() + seconds * 1000;
  let ms = 0;
  for (let at = Date.now(); at < endsAt; at = Date.now()) {
    await sleep(SAMPLE_MS);
    ms += Math.max(0, work.running - 1) * (Date.now() - at);
  }
  return ms / 1000;
}

/** Returns the seconds until an aggregate over the unfinished jobs is true. */
async function waitUntil(pool: pg.Pool, condition: string): Promise<number> {
  const startedAt = Date.now();
  while ((await pool.query(`select from leasehold.job_state having ${condition}`)).rowCount === 0) {
    if (Date.now() - startedAt > 600_000) throw new Error(`The jobs never reached ${condition}.`);
    await sleep(200);
  }
  return (Date.now() - startedAt) / 1000;
}
