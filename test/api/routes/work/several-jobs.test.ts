/** Runs several jobs in one invocation, one after the other. */
import { beforeEach, describe, expect, test } from 'vitest';

import { completeStatement } from '../../../../shared/transaction/commit.ts';
import { breaksInvariant } from '../../../support/audit.ts';
import { pgTransaction } from '../../../support/pg-transaction.ts';
import { ManualClock } from '../../../support/manual-clock.ts';
import { addJobs, countRunning, fine, workOnce } from '../../support/counted-work.ts';
import { useScriptedWork } from '../../support/scripted-work.ts';

const JOBS_PER_INVOCATION = 4;

const scripted = await useScriptedWork({
  jobsPerInvocation: JOBS_PER_INVOCATION,
});
beforeEach(async () => {
  // The first statement in a process checks the schema version. Do it before the tests count.
  await scripted.work();

  scripted.behaviours.set('fine', () => 'done');
  scripted.behaviours.set('fails', () => {
    throw new Error('boom');
  });
});

describe('a function that may take several jobs', () => {
  test('needs at most one query per short job, and stops at the configured number', async () => {
    const ids = await addJobs(scripted, fine(JOBS_PER_INVOCATION + 1));
    const { body, roundTrips } = await workOnce(scripted);
    expect(body).toMatchObject({ jobs_run: JOBS_PER_INVOCATION, more_due: true });
    // One more finds out whether jobs are left.
    expect(roundTrips).toBeLessThanOrEqual(JOBS_PER_INVOCATION + 1);
    expect(await countRunning(scripted)).toBe(0);
    expect(await scripted.job(ids.at(-1) ?? '')).toMatchObject({ attempts: [] });
  });

  test('goes on after a failure', async () => {
    const [, failed] = await addJobs(scripted, ['fine', 'fails', 'fine', 'fine']);
    expect((await workOnce(scripted)).body).toMatchObject({ jobs_run: 4 });
    expect(await scripted.job(failed ?? '')).toMatchObject({ state: 'retrying', attempt: 1 });
  });

  test('S1.17 takes each job with a lease that ends with the function', async () => {
    const time = new ManualClock(Date.now());
    let seconds = Number.NaN;
    scripted.behaviours.set('slow', () => time.jump(900));
    scripted.behaviours.set('look', async () => {
      const { rows } = await scripted.app.database.pool.query<{ seconds: number }>(
        'select min(lease_seconds) as seconds from leasehold.job_state where lane = 0',
      );
      seconds = rows[0]?.seconds ?? Number.NaN;
    });
    await addJobs(scripted, ['slow', 'look']);
    await workOnce(scripted, { clock: time, invocationMs: 10_000 });
    expect(seconds).toBe(9);
  });

  test('S1.10 takes no more jobs after a second, and leaves them to the dispatcher', async () => {
    const time = new ManualClock(Date.now());
    scripted.behaviours.set('slow', () => time.jump(1000));
    const [, left] = await addJobs(scripted, ['slow', 'fine']);
    const { body } = await workOnce(scripted, { clock: time });
    expect(body).toMatchObject({ jobs_run: 1, more_due: true });
    expect(await scripted.job(left ?? '')).toMatchObject({ state: 'queued', attempts: [] });
    expect(scripted.app.wakes).toContain(time.now());
  });

  test('S1.16 stops at the rate limit, and the dispatcher finds the next possible start', async () => {
    const time = new ManualClock(Date.now());
    const [, , left] = await addJobs(scripted, fine(3));
    await updateQueue('rate_limit_units = 2, rate_limit_per_ms = 600000');
    const { body } = await workOnce(scripted, { clock: time });
    await updateQueue('rate_limit_units = null');
    expect(body).toMatchObject({ jobs_run: 2 });
    expect(await scripted.job(left ?? '')).toMatchObject({ state: 'queued', attempt: 0 });
    expect(scripted.app.wakes).toContain(time.now());
  });

  test('goes on after a handler has completed its job in its own transaction', async () => {
    scripted.behaviours.set('commits', async ({ lease }) => {
      const client = await scripted.app.database.pool.connect();
      await client.query('begin');
      await pgTransaction(client).run(completeStatement(lease, 'of the transaction'));
      await client.query('commit');
      client.release();
      return 'of the handler';
    });
    const [first, second] = await addJobs(scripted, ['commits', 'fine']);
    await workOnce(scripted);
    expect(await scripted.job(first ?? '')).toMatchObject({
      result: 'of the transaction',
      attempts: [{ outcome: 'succeeded' }],
    });
    expect(await scripted.job(second ?? '')).toMatchObject({ state: 'succeeded' });
  });

  test('goes on after a lost lease, whose report changes nothing', async () => {
    scripted.behaviours.set('loses', async () => {
      breaksInvariant('log_rebuilds_state');
      await scripted.app.database.pool.query(
        `update leasehold.job_state set fencing_token = fencing_token + 1, owner = 'other' where lane = 0`,
      );
    });
    const [lost, next] = await addJobs(scripted, ['loses', 'fine']);
    await workOnce(scripted);
    expect(await scripted.job(lost ?? '')).toMatchObject({ lease: { owner: 'other' } });
    expect(await scripted.job(next ?? '')).toMatchObject({ state: 'succeeded' });
  });
});

async function updateQueue(assignment: string): Promise<void> {
  await scripted.app.database.pool.query(
    `update leasehold.queues set ${assignment} where name = 'scripted'`,
  );
}
