/** The answer to a claim can be so slow that the lease is over when it arrives. Another worker may then have the job. */
import { describe, expect, test } from 'vitest';

import type { Sql } from '../../../../shared/lib/ports.ts';
import { claimJob } from '../../../support/sql/lease-core.ts';
import { advanceClock } from '../../../support/clock.ts';
import { ManualClock } from '../../../support/manual-clock.ts';
import type { TestApp } from '../../../support/app.ts';
import { addJobs, afterStatement, expireOneLease, workOnce } from '../../support/counted-work.ts';
import { useScriptedWork } from '../../support/scripted-work.ts';

const scripted = await useScriptedWork({ jobsPerInvocation: 4 });

/** Ends the lease, and lets another worker take the job, while the answer is still on its way. */
async function takeOver({ database }: TestApp, queue: string, jobId: string): Promise<void> {
  await expireOneLease(database.pool, jobId);
  await claimJob(database.sql, queue, 'another worker');
}

describe('after a slow answer, a job that another worker has taken is not started', () => {
  test.each([
    ['by a handler', ['run'], 0],
    ['by a handler that gets it as its second job', ['first', 'run'], 1],
  ])('%s', async (_, behaviours, at) => {
    let runs = 0;
    scripted.behaviours.set('first', () => undefined);
    scripted.behaviours.set('run', () => (runs += 1));
    const ids = await addJobs(scripted, behaviours);
    const time = new ManualClock(Date.now());
    let answers = 0;
    const sql = afterStatement(scripted, 'claim_as_app', async () => {
      if (answers++ !== at) return;
      time.jump(25_000);
      await takeOver(scripted.app, 'scripted', ids[at] ?? '');
    });
    await workOnce(scripted, { clock: time, sql, invocationMs: 60_000 });
    const lost = scripted.app.log.lines.findLast(({ event }) => event === 'job_lease_lost');
    expect(lost?.fields).toMatchObject({ job_id: ids[at] });
    expect(runs).toBe(0);
    expect(await scripted.job(ids[at] ?? '')).toMatchObject({ lease: { owner: 'another worker' } });
  });
});

describe('after a slow answer, no attempt is wasted', () => {
  test('the job runs if its lease is still valid, even after 20 seconds', async () => {
    scripted.behaviours.set('run', async ({ signal }) => {
      await time.advance(50);
      signal.throwIfAborted();
    });
    const [id = ''] = await addJobs(scripted, ['run']);
    const time = new ManualClock(Date.now());
    const { sql } = scripted.app.deps();
    const repeated: Sql = {
      query: async (text, values, options) => {
        const rows = await sql.query<never>(text, values, options);
        if (!text.includes('leasehold.claim_as_app(') || rows.length === 0) return rows;
        // This answer is lost. The same claim, repeated 20 seconds later, returns the rest of the same lease.
        time.jump(20_000);
        await advanceClock(scripted.app.database.pool, '20 s');
        return await sql.query<never>(text, values, options);
      },
    };
    const { body } = await workOnce(scripted, { clock: time, timer: time.timer, sql: repeated });
    expect(body).toMatchObject({ outcome: 'succeeded', attempt: 1 });
    expect(await scripted.job(id)).toMatchObject({ attempts: [{ outcome: 'succeeded' }] });
  });

  test('the job is released if the function has no time left for it', async () => {
    let runs = 0;
    scripted.behaviours.set('run', () => (runs += 1));
    const [id = ''] = await addJobs(scripted, ['run']);
    const time = new ManualClock(Date.now());
    const sql = afterStatement(scripted, 'claim_as_app', () => time.jump(28_500));
    const { body } = await workOnce(scripted, { clock: time, sql });
    expect(body).toMatchObject({ outcome: 'released' });
    expect(runs).toBe(0);
    expect(await scripted.job(id)).toMatchObject({ state: 'queued', attempt: 0 });
  });
});
