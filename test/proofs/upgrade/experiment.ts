import { setTimeout as pause } from 'node:timers/promises';

import { createClient } from '../../../shared/client/client.ts';
import { work as workOn } from '../../../shared/client/work.ts';
import { Escalate } from '../../../shared/jobs/errors.ts';
import type { Experiment, Lab } from '../experiment.ts';
import { checkUpgraded, shapeOf } from './check-upgraded.ts';
import { fillHistory, removeHistory } from './fill-history.ts';
import type { Fleet } from './fleet.ts';
import { Ledger } from './ledger.ts';
import {
  HARD_QUEUE,
  Pace,
  produceInTransaction,
  produceOverHttp,
  producePrepared,
  PULL_QUEUE,
} from './produce.ts';
import { failToMigrate, migrateToNext, rollBack } from './pipeline.ts';
import { helpOut, NEW_CLAIM, pullJobs, pullPrepared, readAround } from './pull.ts';
import { report } from './report.ts';
import { setStage } from './stage.ts';
import type { Stage } from './stage.ts';
import { watchLocks } from './watch-locks.ts';
import { watchedClient } from './watched-client.ts';

const PLAN = { history: 1_000_000, phaseMs: 30_000 };
const SHORT_PLAN = { history: 20_000, phaseMs: 7000 };
const SETTLE_TIMEOUT_MS = 120_000;

export const upgrade: Experiment = {
  name: 'upgrade',
  summary:
    'Migrates the database of the previous release while it works, then runs both releases together, and rolls back, with migrate killed in each phase: no statement fails, and no job is lost',
  run: async (lab) => {
    const stage = await setStage();
    try {
      return await play(lab, stage);
    } finally {
      await stage.close();
    }
  },
};

async function play(lab: Lab, stage: Stage): Promise<readonly string[]> {
  const { release, pool, receiver, token } = stage;
  const plan = lab.short ? SHORT_PLAN : PLAN;
  lab.print(`  from ${release.name}, ${plan.history} ended jobs in the log`);
  await fillHistory(pool, plan.history);
  const old = await stage.startFleet(release.worker);
  let fleets: Fleet[] = [old];
  const ledger = new Ledger();
  const { library } = release;

  let turn = 0;
  const anyFleet = (): string => (fleets[(turn += 1) % fleets.length] ?? old).url();
  const oldClient = watchedClient(library.createClient, token, anyFleet, ledger);
  const producing = new AbortController();
  const working = new AbortController();
  const watching = new AbortController();
  const producers = {
    ledger,
    signal: producing.signal,
    pool,
    effectsUrl: receiver.url('/effects'),
  };
  const pace = new Pace();
  const pull = { ledger, signal: working.signal };
  const effect = ({ id }: { readonly id: string }): void => receiver.record(id);
  const locks = watchLocks(pool, ledger, watching.signal);
  const produce = [
    pace.look(pool, producing.signal),
    produceOverHttp(producers, pace, (jobs) => oldClient.api.enqueueJobs({ jobs })),
    ...[1, 2].map(() => produceInTransaction(producers, pace, library)),
    producePrepared(producers, pace),
  ];
  const work = [
    pullJobs({
      ...pull,
      work: library.work,
      client: oldClient,
      queue: PULL_QUEUE,
      handler: effect,
    }),
    pullPrepared(pool, ledger, receiver, working.signal),
    helpOut(pool, working.signal),
    readAround(oldClient.api, ledger, () => ledger.recent(), working.signal),
  ];
  const giveUp = new AbortController();
  const givingUp = pullJobs({
    ...pull,
    work: library.work,
    client: oldClient,
    queue: HARD_QUEUE,
    handler: fail,
    signal: giveUp.signal,
  });

  await pause(plan.phaseMs);
  const statements = { before: old.statements, after: 0 };
  await failToMigrate(lab, stage, ledger);
  await migrateToNext(lab, stage, ledger);
  const onNewSchema = old.statements;
  ledger.phase = 'old on new';
  await pause(plan.phaseMs / 2);

  ledger.phase = 'side by side';
  const young = await stage.startFleet(stage.next.worker);
  fleets = [old, young];
  const newClient = watchedClient(createClient, token, () => young.url(), ledger);
  produce.push(produceOverHttp(producers, pace, (jobs) => newClient.api.enqueueJobs({ jobs })));
  const newAgent = { ...pull, work: workOn, client: newClient, queue: HARD_QUEUE };
  const asked = new AbortController();
  const asking = pullJobs({ ...newAgent, handler: ask, signal: asked.signal });
  work.push(pullPrepared(pool, ledger, receiver, working.signal, NEW_CLAIM));
  await pause(plan.phaseMs / 2);
  await stage.patch.migrate({ connectionString: stage.migratorUrl });
  await pause(plan.phaseMs / 2);
  statements.after = old.statements - onNewSchema;

  ledger.phase = 'new alone';
  fleets = [young];
  giveUp.abort();
  asked.abort();
  const beganAt = new Date();
  await Promise.all([givingUp, asking, old.stop()]);
  const stop = { beganAt, endedAt: new Date() };
  work.push(pullJobs({ ...newAgent, handler: fail }));
  await pause(plan.phaseMs / 2);

  await rollBack(stage, ledger);
  const back = await stage.startFleet(release.worker);
  fleets = [back];
  await pause(plan.phaseMs / 2);
  producing.abort();
  await Promise.all(produce);
  const settleBy = performance.now() + SETTLE_TIMEOUT_MS;
  while (performance.now() < settleBy && !(await settled(stage))) await pause(250);
  working.abort();
  await Promise.all(work);
  watching.abort();
  report(lab, { stage, ledger, locks: await locks, fleets: { old, young }, statements });

  const kept = await removeHistory(pool);
  if (kept !== plan.history + 1) ledger.fault(`only ${kept} ended jobs are left`);
  const faults = [...ledger.faults, ...(await checkUpgraded(pool, ledger, receiver, stop))];
  for (const error of stage.errors.faults) faults.push(`the server reported ${error}`);
  const fresh = await shapeOf(stage.freshPool);
  const now = await shapeOf(pool);
  for (const [place, lines] of [
    ['lacks', [...fresh].filter((line) => !now.has(line))],
    ['also has', [...now].filter((line) => !fresh.has(line))],
  ] as const) {
    if (lines.length > 0) {
      faults.push(`the upgraded schema ${place} ${lines.length} lines, for example ${lines[0]}`);
    }
  }
  if (receiver.held === 0) faults.push('no job was running during the migration');
  if (statements.after === 0) faults.push('the old release did nothing on the new schema');
  if (back.statements === 0 || back.failedTicks > 0)
    faults.push('the old release did not work after the rollback');
  return faults;
}

async function settled({ pool }: Stage): Promise<boolean> {
  const { rows } = await pool.query<{ left: number }>(
    `select ((select count(*) from leasehold.job_state where lane <> 8)
       + (select count(*) from leasehold.outbox_pending where lane in (1, 9)))::int as left`,
  );
  return rows[0]?.left === 0;
}

function fail(): void {
  throw new Error('No worker can do this.');
}

function ask(): void {
  throw new Escalate('Which of the two addresses?');
}
