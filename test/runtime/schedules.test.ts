/**
 * Schedules in the deployed bundle. The cron event fires them, also in several Workers at once and after a Worker was
 * killed.
 */
import { afterEach, beforeEach, describe, expect, test } from 'vitest';

import { createDeployment } from '../support/deployment.ts';
import type { DeployedWorker, Deployment } from '../support/deployment.ts';

const SCHEDULE = {
  cron: '* * * * *',
  time_zone: 'America/New_York',
  queue: 'reports',
  type: 'report.csv',
  payload: { rows: [{ city: 'Oslo', visits: 7 }] },
  missed: 'all',
};
const NAMES = ['one', 'two', 'three', 'four'];
const MINUTES = 5;

let deployment: Deployment;

beforeEach(async () => {
  deployment = await createDeployment();
});

afterEach(() => deployment.close());

async function put(worker: DeployedWorker, name: string, bent: object = {}): Promise<Response> {
  const body = JSON.stringify({ ...SCHEDULE, ...bent });
  return await worker.request(`/v1/schedules/${name}`, { method: 'PUT', body });
}

/** Makes it look as if no tick had run for some minutes. */
async function ticksStopped(): Promise<void> {
  await deployment.database.pool.query(
    `update leasehold.schedules
     set decided_until = clock_timestamp() - make_interval(mins => $1),
       next_slot_at = clock_timestamp() - make_interval(mins => $1) + interval '1 millisecond'`,
    [MINUTES],
  );
}

/** Per schedule: the minutes that its slots span, the number of slots, and the number of succeeded jobs. */
async function outcome(): Promise<{ span: number; slots: number; done: number }[]> {
  const { rows } = await deployment.database.pool.query<{
    span: number;
    slots: number;
    done: number;
  }>(
    `select (extract(epoch from max(l.slot_at) - min(l.slot_at)) / 60 + 1)::int as span,
       count(*)::int as slots,
       count(f.job_id)::int as done
     from leasehold.schedule_slots l
     left join leasehold.finished_jobs f on f.job_id = l.job_id and f.state = 'succeeded'
     group by l.schedule`,
  );
  return rows;
}

/** Runs ticks until the job of every slot is done, and returns how that happened. */
async function finish(worker: DeployedWorker): Promise<Finished> {
  const countUnfinished = async (): Promise<number> => {
    await worker.runCron();
    return (await outcome()).filter(({ slots, done }) => slots > done).length;
  };
  await expect.poll(countUnfinished, { timeout: 20_000, interval: 250 }).toBe(0);
  const all = await outcome();
  const { rows } = await deployment.database.pool.query<{ attempts: number; slots: number }>(
    `select (select count(*)::int from leasehold.attempts) as attempts,
       (select count(*)::int from leasehold.schedule_slots) as slots`,
  );
  return {
    schedules: all.length,
    unbroken: all.every(({ span, slots }) => span === slots && slots >= MINUTES),
    oneAttemptEach: rows[0]?.attempts === rows[0]?.slots,
  };
}

interface Finished {
  readonly schedules: number;
  /** No slot is lost, and none fires twice. */
  readonly unbroken: boolean;
  readonly oneAttemptEach: boolean;
}

const ALL_ONCE: Finished = { schedules: NAMES.length, unbroken: true, oneAttemptEach: true };

describe('schedules in workerd', () => {
  test('the time zones of this runtime work, and invalid schedules are refused', async () => {
    const worker = await deployment.start();
    expect((await put(worker, 'a', { time_zone: 'EST5' })).status).toBe(400);
    expect((await put(worker, 'a', { time_zone: 'Mars/Base' })).status).toBe(400);
    expect((await put(worker, 'a', { cron: '0 0 30 2 *' })).status).toBe(400);
    const answer = await put(worker, 'a', { cron: '30 2 * * *', time_zone: 'Australia/Lord_Howe' });
    expect(answer.status).toBe(200);
    expect(await answer.json()).toMatchObject({ time_zone: 'Australia/Lord_Howe' });
  });

  test('two Workers tick at once: every slot fires once, and every job runs once', async () => {
    const workers = [await deployment.start(), await deployment.start()] as const;
    for (const name of NAMES) await put(workers[0], name);
    await ticksStopped();
    await Promise.all(workers.map((worker) => worker.runCron()));
    expect(await finish(workers[0])).toEqual(ALL_ONCE);
  });

  test('a Worker is killed during its tick, and the next tick does the rest', async () => {
    const doomed = await deployment.start();
    const heir = await deployment.start();
    for (const name of NAMES) await put(doomed, name);
    await ticksStopped();
    const slow = deployment.endpoint.faults.next(
      { kind: 'delay', ms: 5000 },
      { match: /fire_schedule/, times: 2 },
    );
    const ticking = doomed.runCron().catch(() => undefined);
    await slow.fired;
    await doomed.kill();
    await ticking;
    deployment.endpoint.faults.clear();
    expect(await finish(heir)).toEqual(ALL_ONCE);
  });
});
