/** Runs several jobs for one poke, and counts the database queries. */
import { afterAll, beforeAll, beforeEach, describe, expect, test } from 'vitest';

import { LeaseholdError } from '../../../shared/errors.ts';
import { POKE_LOST_MS } from '../../../shared/limits.ts';
import { completeIn } from '../../../shared/transaction/complete-in-transaction.ts';
import { pgTransaction } from '../../support/pg-transaction.ts';
import { ManualClock } from '../../unit/support/manual-clock.ts';
import { afterStatement, addJobs, fine, countRunning, workOnce } from '../support/counted-work.ts';
import { createScriptedWork } from '../support/scripted-work.ts';
import type { ScriptedWork } from '../support/scripted-work.ts';

const LEASEHOLD_JOBS_PER_INVOCATION = 4;
/** Long enough to avoid heartbeats, which would be counted. */
const LEASE_SECONDS = 60;

let scripted: ScriptedWork;
let single: ScriptedWork;
beforeAll(async () => {
  scripted = await createScriptedWork({
    config: { LEASEHOLD_JOBS_PER_INVOCATION: String(LEASEHOLD_JOBS_PER_INVOCATION) },
    leaseSeconds: LEASE_SECONDS,
  });
  single = await createScriptedWork({ leaseSeconds: LEASE_SECONDS });
  // The first statement in a process checks the schema version. Do it before the tests count.
  await scripted.work();
  await single.work();
});
afterAll(() => Promise.all([scripted.app.close(), single.app.close()]));
beforeEach(async () => {
  for (const one of [scripted, single]) {
    await one.reset();
    one.behaviours.set('fine', () => 'done');
    one.behaviours.set('fails', () => {
      throw new Error('boom');
    });
  }
});

describe('B.6 a function that takes the next job with its report', () => {
  test('makes one query per job after the first claim, and stops when nothing is due', async () => {
    const ids = await addJobs(scripted, fine(3));
    const { body, roundTrips } = await workOnce(scripted);
    expect(body).toMatchObject({
      outcome: 'succeeded',
      job_id: ids.at(-1),
      jobs_run: 3,
      more_due: false,
    });
    expect(roundTrips).toBe(1 + 3);
    for (const id of ids) {
      expect(await scripted.job(id)).toMatchObject({
        state: 'succeeded',
        attempt: 1,
        result: 'done',
      });
    }
    expect(scripted.app.pokes).toEqual([]);
  });

  test('runs one job with two queries by default (C.2)', async () => {
    await addJobs(single, fine(3));
    for (const more_due of [true, true, false]) {
      const { body, roundTrips } = await workOnce(single);
      expect(body).toMatchObject({ outcome: 'succeeded', jobs_run: 1, more_due });
      expect(roundTrips).toBe(2);
    }
  });

  test('stops after the configured number of jobs, and sends one poke for the rest', async () => {
    await addJobs(scripted, fine(LEASEHOLD_JOBS_PER_INVOCATION + 2));
    const { body, roundTrips } = await workOnce(scripted);
    expect(body).toMatchObject({ jobs_run: LEASEHOLD_JOBS_PER_INVOCATION, more_due: true });
    expect(roundTrips).toBe(LEASEHOLD_JOBS_PER_INVOCATION + 1);
    expect(await countRunning(scripted)).toBe(0);
    expect(scripted.app.pokes).toEqual([{ queue: 'scripted', depth: 1 }]);
  });

  test('reports a failure and takes the next job in two queries', async () => {
    const [, failed] = await addJobs(scripted, ['fine', 'fails', 'fine', 'fine']);
    const { body, roundTrips } = await workOnce(scripted);
    expect(body).toMatchObject({ outcome: 'succeeded', jobs_run: 4 });
    expect(roundTrips).toBe(1 + 4 + 1);
    expect(await scripted.job(failed ?? '')).toMatchObject({ state: 'pending', attempt: 1 });
  });

  test('S1.17 takes each job with a lease that ends with the function', async () => {
    const time = new ManualClock(Date.now());
    let seconds = Number.NaN;
    scripted.behaviours.set('slow', () => time.jump(4_500));
    scripted.behaviours.set('look', async () => {
      const { rows } = await scripted.app.database.pool.query<{ seconds: number }>(
        `select extract(epoch from due_at - clock_timestamp())::float8 as seconds
         from leasehold.job_state where lane = 0`,
      );
      seconds = rows[0]?.seconds ?? Number.NaN;
    });
    await addJobs(scripted, ['slow', 'look']);
    await workOnce(scripted, { clock: time, invocationMs: 10_000 });
    expect(seconds).toBeGreaterThan(0);
    expect(seconds).toBeLessThanOrEqual(5);
  });

  test.each([
    ['half of the time of the function', {}, 15_000],
    ['the limit of the platform', { takesMoreMs: 4000 }, 4000],
  ])(
    'S1.10 takes no more jobs after %s, so that the last one has time to run',
    async (_, deps, ms) => {
      const time = new ManualClock(Date.now());
      scripted.behaviours.set('slow', () => time.jump(ms));
      scripted.behaviours.set('slow and fails', () => {
        time.jump(ms);
        throw new Error('boom');
      });
      for (const slow of ['slow', 'slow and fails']) {
        const [, left] = await addJobs(scripted, [slow, 'fine']);
        const { body } = await workOnce(scripted, { clock: time, ...deps });
        expect(body).toMatchObject({ jobs_run: 1, more_due: true });
        expect(await scripted.job(left ?? '')).toMatchObject({ state: 'pending', attempt: 0 });
        expect(scripted.app.pokes).toEqual([{ queue: 'scripted', depth: 1 }]);
        await scripted.app.call('POST', `/v1/jobs/${left ?? ''}/cancel`);
      }
    },
  );

  test('releases the next job when the report took all the time', async () => {
    const time = new ManualClock(Date.now());
    const slow = afterStatement(scripted, 'complete_and_claim', () => time.jump(29_000));
    const [, left] = await addJobs(scripted, ['fine', 'fine']);
    const { body } = await workOnce(scripted, { clock: time, sql: slow });
    expect(body).toMatchObject({ outcome: 'succeeded', jobs_run: 1, more_due: true });
    expect(await scripted.job(left ?? '')).toMatchObject({
      state: 'pending',
      attempt: 0,
      attempts: [{ outcome: 'released' }],
    });
    expect(scripted.app.pokes).toEqual([{ queue: 'scripted', depth: 1 }]);
  });
});

test('B.3 the worker repeats its report with the same claim id', async () => {
  let answers = 0;
  const cut = afterStatement(scripted, 'complete_and_claim', () => {
    answers += 1;
    if (answers === 1) throw new LeaseholdError('database_unavailable', 'Cut off.');
  });
  const ids = await addJobs(scripted, fine(3));
  const { body } = await workOnce(scripted, { sql: cut });
  expect(body).toMatchObject({ outcome: 'succeeded', jobs_run: 3 });
  for (const id of ids) {
    expect(await scripted.job(id)).toMatchObject({ state: 'succeeded', attempt: 1 });
  }
});

describe('B.6 limits and lost leases in the middle of a chain', () => {
  test.each(['fine', 'fails'])(
    'S1.16 rate limit reached after a job that is %s: a drain finds the next possible start',
    async (last) => {
      scripted.behaviours.set('fails', () => {
        throw new Error('boom');
      });
      const [, , left] = await addJobs(scripted, ['fine', last, 'fine']);
      await updateQueue('rate_limit = 2');
      scripted.app.wakes.length = 0;
      const { body, roundTrips } = await workOnce(scripted);
      await updateQueue('rate_limit = null');
      await scripted.app.database.pool.query('delete from leasehold.rate_starts');
      expect(body).toMatchObject({ jobs_run: 2, more_due: false });
      expect(roundTrips).toBe(4);
      expect(await scripted.job(left ?? '')).toMatchObject({ state: 'pending', attempt: 0 });
      expect(Math.min(...scripted.app.wakes)).toBeLessThanOrEqual(Date.now());
    },
  );

  test('B.1 S1.14 rate limit of an ordering key reached: the chain continues and requests a drain', async () => {
    const body = { key_rate_limit: 1, key_rate_interval_ms: 5000 };
    expect((await single.app.call('PUT', '/v1/queues/scripted', { body })).status).toBe(200);
    for (const more of [{ ordering_key: 'k' }, { ordering_key: 'k' }, {}]) {
      await single.enqueue('fine', more);
    }
    await single.app.backgroundDone();
    single.app.pokes.length = 0;
    single.app.wakes.length = 0;
    expect((await workOnce(single)).body).toMatchObject({ outcome: 'succeeded', more_due: true });
    expect(single.app.pokes).toEqual([{ queue: 'scripted', depth: 1 }]);
    expect(Math.min(...single.app.wakes)).toBeLessThanOrEqual(Date.now() + POKE_LOST_MS);
  });

  test('completion in a transaction of the handler: the report takes the next job', async () => {
    scripted.behaviours.set('commits', async ({ lease }) => {
      const client = await scripted.app.database.pool.connect();
      await client.query('begin');
      await completeIn(pgTransaction(client), lease, 'of the transaction');
      await client.query('commit');
      client.release();
      return 'of the handler';
    });
    const [first, second] = await addJobs(scripted, ['commits', 'fine']);
    const { body } = await workOnce(scripted);
    expect(body).toMatchObject({ outcome: 'succeeded', job_id: second, jobs_run: 2 });
    expect(await scripted.job(first ?? '')).toMatchObject({
      state: 'succeeded',
      result: 'of the transaction',
      attempts: [{ outcome: 'succeeded' }],
    });
  });

  test('lost lease: the report changes nothing and takes no job, and another function continues', async () => {
    scripted.behaviours.set('loses', async () => {
      await scripted.app.database.pool.query(
        `update leasehold.job_state set fencing_token = fencing_token + 1, owner = 'other' where lane = 0`,
      );
      return 'too late';
    });
    const [lost, next] = await addJobs(scripted, ['loses', 'fine']);
    const { body, roundTrips } = await workOnce(scripted);
    expect(body).toMatchObject({
      outcome: 'lease_lost',
      job_id: lost,
      jobs_run: 1,
      more_due: true,
    });
    expect(roundTrips).toBe(3); // the claim, the report, and the check for more due jobs
    expect(scripted.app.pokes).toEqual([{ queue: 'scripted', depth: 1 }]);
    expect(await scripted.job(lost ?? '')).toMatchObject({
      state: 'running',
      lease: { owner: 'other' },
    });
    expect(await scripted.job(next ?? '')).toMatchObject({
      state: 'pending',
      attempt: 0,
      attempts: [],
    });
  });
});

async function updateQueue(assignment: string): Promise<void> {
  await scripted.app.database.pool.query(
    `update leasehold.queues set ${assignment} where name = 'scripted'`,
  );
}
