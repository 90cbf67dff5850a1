/** For the platforms that have a clock. test/jobs/on-dead.test.ts covers Node and `leasehold/serverless`. */
import { expect, onTestFinished, test } from 'vitest';
import { addJob, claimJob, expireLease } from '../sql/support/lease-core.ts';
import { createTestDatabase } from '../support/database.ts';
import { startCaller } from './support/caller.ts';
import type { StartForm } from './support/form.ts';

export function onDeadBehaviour(start: StartForm): void {
  test('J.3 a worker starts for the onDead job after a failure, and after a crash', async () => {
    const db = await createTestDatabase({ clock: 'running' });
    const caller = await startCaller((variables) => start(variables, db), {
      LEASEHOLD_TIMED_WAKES: 'on',
    });
    onTestFinished(() => caller.form.close());
    await db.pool.query(`select leasehold.apply_declarations('other', '{}', $1)`, [
      { reports: { 'on_dead:report.csv': true } },
    ]);
    const invalid = { queue: 'reports', type: 'report.csv', payload: 'invalid', max_attempts: 1 };
    const expectOnDead = async (id: string): Promise<void> => {
      const dead = await caller.reaches(id, 'dead');
      // The service has no such handler, so its worker takes the job and declines it.
      await expect
        .poll(() => caller.job(String(dead['on_dead_job_id'])), { timeout: 20_000 })
        .toMatchObject({ dead_job_id: id, last_error: { code: 'unknown_type' } });
      await caller.call('POST', `/v1/jobs/${String(dead['on_dead_job_id'])}/cancel`, { body: {} });
    };

    const crashed = await addJob(db.sql, invalid);
    await claimJob(db.sql, 'reports');
    await expireLease(db.pool, crashed);
    // A dispatcher may stay until the declined job is cancelled.
    await Promise.all([caller.form.drain(), expectOnDead(crashed)]);
    const failed = await addJob(db.sql, invalid);
    await caller.poke('reports');
    await expectOnDead(failed);
  }, 60_000);
}
