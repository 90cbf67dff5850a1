import { setTimeout as pause } from 'node:timers/promises';
import pg from 'pg';
import { checkHistory } from '../simulation/history/check-history.ts';
import { SeededRandom } from '../../support/seeded-random.ts';
import { every, breakAnswers, type LostAnswers } from './disturb.ts';
import { proveFailovers } from './failovers.ts';
import { JobLedger } from './job-ledger.ts';
import { measureSizes, type Sizes } from './measure-sizes.ts';
import { planFor, type Plan } from './plan.ts';
import { produceInSql, produceOverHttp } from './produce-jobs.ts';
import { pullJobs } from './pull-jobs.ts';
import { judge, longestRecovery, type Course } from './judge.ts';
import { retainOnce } from './scaled-retention.ts';
import { setStage, type Stage } from './stage.ts';
import type { Experiment, Lab } from '../experiment.ts';

const DEFAULT_MINUTES = 20;
const SHORT_MINUTES = 1.5;
const DEFAULT_FAILOVERS = 50;
const SHORT_FAILOVERS = 3;
const SETTLE_TIMEOUT_MS = 3 * 60_000;
const MOST_OVERTIME = 2;
const LOOK_EVERY_MS = 5000;
const MINUTE = 60_000;

export const chaos: Experiment = {
  name: 'chaos',
  summary:
    'Kills Workers, Postgres and PgBouncer at random and drops answers, while producers add jobs: no job is lost or ends twice. Then promotes standbys that lag: each success is whole; --minutes N (20), --failovers N (50, or 0 for none; without --minutes, only this part), --seed S, --crashes off (spares Postgres); --short: 1.5 minutes, 3 failovers',
  run: async (lab) => {
    const minutes = Number(lab.options['minutes'] ?? (lab.short ? SHORT_MINUTES : DEFAULT_MINUTES));
    if (!(minutes >= 1 && minutes <= 24 * 60)) return ['--minutes must be from 1 to 1440'];
    const crashes = lab.options['crashes'] ?? 'on';
    if (crashes !== 'on' && crashes !== 'off') return ['--crashes must be on or off'];
    const plan = planFor(minutes, Number(lab.options['seed'] ?? 1), crashes === 'on');
    const asked = lab.options['failovers'];
    const failovers = Number(asked ?? (lab.short ? SHORT_FAILOVERS : DEFAULT_FAILOVERS));
    if (!Number.isInteger(failovers) || (failovers !== 0 && failovers < SHORT_FAILOVERS))
      return [`--failovers must be 0, or a whole number of at least ${SHORT_FAILOVERS}`];
    const faults: string[] = [];
    if (asked === undefined || 'minutes' in lab.options)
      faults.push(...(await proveKills(lab, plan)));
    if (failovers > 0 && (asked !== undefined || crashes === 'on'))
      faults.push(...(await proveFailovers(lab, failovers, new SeededRandom(plan.seed))));
    return faults;
  },
};

async function proveKills(lab: Lab, plan: Plan): Promise<readonly string[]> {
  const random = new SeededRandom(plan.seed);
  lab.print(`  ${plan.minutes} minutes, seed ${plan.seed}`);
  const stage = await setStage(plan, random);
  try {
    return await play(lab, plan, stage, random);
  } finally {
    await stage.close();
  }
}

/** Runs one action at a time: a check, which needs Postgres to stay up, or a kill of Postgres. */
class Turns {
  #last: Promise<unknown> = Promise.resolve();

  async take<Value>(act: () => Promise<Value>): Promise<Value> {
    const mine = this.#last.then(act, act);
    this.#last = mine.catch(() => undefined);
    return await mine;
  }
}

async function play(
  lab: Lab,
  plan: Plan,
  stage: Stage,
  random: SeededRandom,
): Promise<readonly string[]> {
  const { postgres, endpoint, fleet, receiver, pool, token } = stage;
  const ledger = new JobLedger();
  const answers: LostAnswers = { lost: 0, refused: 0, delayed: 0 };
  const sizes: Sizes[] = [];
  const course: Course = {
    poolerKills: 0,
    backendKills: 0,
    longestRecoveryMs: 0,
    checks: 0,
    checkedJobs: 0,
  };
  const turns = new Turns();
  const startedAt = performance.now();
  const minute = (): number => (performance.now() - startedAt) / MINUTE;

  const producing = new AbortController();
  const disturbing = new AbortController();
  const working = new AbortController();
  const order = { signal: disturbing.signal };
  const producers = {
    ledger,
    signal: producing.signal,
    due: () => ((performance.now() - startedAt) / 1000) * plan.jobsPerSecond,
    effectsUrl: receiver.url('/effects'),
  };
  const produce = [
    ...[1, 2, 3].map(() =>
      produceOverHttp({ ...producers, random: random.fork() }, { url: () => fleet.url(), token }),
    ),
    ...[1, 2].map(() => produceInSql({ ...producers, random: random.fork() }, stage.pooled)),
  ];
  const workers = [
    fleet.tick(working.signal),
    ...[1, 2].map(() =>
      pullJobs({
        url: () => fleet.url(),
        token,
        receiver,
        random: random.fork(),
        signal: working.signal,
      }),
    ),
    every(LOOK_EVERY_MS, { random: random.fork(), signal: working.signal }, async () => {
      await turns
        .take(() => look())
        .catch((error: unknown) => {
          // Ignore errors while the database is down. An error that the database itself raises is a fault.
          const code = error instanceof pg.DatabaseError ? (error.code ?? '') : '';
          if (/^(?:LH|2|42)/.test(code))
            ledger.fault(`retention or reading the results failed with ${code}`);
        });
    }),
  ];
  const chance = random.fork();
  const crash = async (kill: () => Promise<void>): Promise<void> => {
    if (plan.serverKills > 0) await turns.take(kill);
  };
  const disturbances = [
    breakAnswers(endpoint, plan.faultEveryMs, { ...order, random: random.fork() }, answers),
    every(plan.killEveryMs, { ...order, random: random.fork() }, () =>
      fleet.kill((count) => chance.below(count)),
    ),
    every(plan.serverKillEveryMs, { ...order, random: random.fork() }, () =>
      crash(() => postgres.kill()),
    ),
    every(plan.serverKillEveryMs / 2, { ...order, random: random.fork() }, () =>
      crash(async () => {
        postgres.killBackend((count) => chance.below(count));
        course.backendKills += 1;
      }),
    ),
    every(plan.poolerKillEveryMs, { ...order, random: random.fork() }, async () => {
      course.poolerKills = await stage.killPooler();
    }),
    every(plan.checkEveryMs, { ...order, random: random.fork() }, () =>
      turns.take(() => check(false)),
    ),
  ];

  await pause(plan.minutes * MINUTE);
  // A slow machine needs longer for the jobs of the plan.
  while (ledger.accepted < plan.jobs && minute() < MOST_OVERTIME * plan.minutes) await pause(1000);
  producing.abort();
  await Promise.all(produce);
  disturbing.abort();
  await Promise.all(disturbances);
  const settleBy = performance.now() + SETTLE_TIMEOUT_MS;
  while (performance.now() < settleBy && !(await settled())) await pause(500);
  working.abort();
  await Promise.all(workers);
  await check(true);
  return await judge({ lab, plan, stage, ledger, answers, sizes, course });

  /** Reads the ended jobs first, and then runs retention, so that no job is deleted before it was counted. */
  async function look(): Promise<void> {
    await ledger.look(pool);
    course.longestRecoveryMs = Math.max(course.longestRecoveryMs, await longestRecovery(pool));
    await retainOnce(pool);
    await pool.query(`
      delete from applied where at < clock_timestamp() - interval '4 minutes';
      delete from orders where id < leasehold.min_job_id(clock_timestamp() - interval '4 minutes')`);
    const [workerPid] = fleet.pids;
    const { liveHeap } = fleet;
    sizes.push(
      await measureSizes(pool, {
        minute: minute(),
        workerPid,
        liveHeap,
        postgresPids: postgres.pids,
      }),
    );
    lab.progress(
      `${minute().toFixed(1)} min: ${ledger.accepted} accepted, ${ledger.open} open, ${fleet.kills} kills, ${answers.lost} lost answers`,
    );
  }

  async function check(last: boolean): Promise<void> {
    await ledger.look(pool).catch(() => undefined);
    try {
      const report = await checkHistory(pool, {
        accepted: ledger.openIds(),
        drained: last,
        slowSends: 'table slow_sends',
        // Retention deletes old events from the inbox, so check only the recent ones.
        eventEffects: `select consumer, 'shop' as sender, event_id, aggregate, version, place as applied_order
          from applied where at > clock_timestamp() - interval '2 minutes'`,
      });
      course.checks += 1;
      course.checkedJobs += report.jobs;
      for (const { rule, job, text } of report.faults)
        ledger.fault(`${rule}: ${job ?? ''} ${text}`);
    } catch (error) {
      // A backend or PgBouncer was killed during the check. The next check reads the same jobs again. Nothing is
      // killed during the last one.
      if (last) throw error;
    }
  }

  async function settled(): Promise<boolean> {
    const { rows } = await pool.query<{ left: number }>(
      `select ((select count(*) from leasehold.job_state where lane not in (7, 8)) + (select count(*) from leasehold.outbox_pending where lane in (1, 9)))::int as left`,
    );
    return rows[0]?.left === 0;
  }
}
