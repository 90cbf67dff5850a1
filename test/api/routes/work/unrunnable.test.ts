import { describe, expect, test } from 'vitest';

import { dispatch } from '../../../../shared/dispatch/dispatcher.ts';
import { runTask } from '../../../../shared/dispatch/tasks.ts';
import { claimJob, expireLease } from '../../../support/sql/lease-core.ts';
import { useScriptedWork } from '../../support/scripted-work.ts';

const scripted = await useScriptedWork();

/** Adds a job by SQL, which skips the checks of the API. */
async function insertJob(
  queue: string,
  type: string,
  payload: unknown,
  schemaVersion = 1,
): Promise<string> {
  const { rows } = await scripted.app.database.pool.query<{ job_id: string }>(
    `select job_id from leasehold.enqueue(leasehold.new_job_id(), $1, $2, $3, p_schema_version => $4)`,
    [queue, type, JSON.stringify(payload), schemaVersion],
  );
  return rows[0]?.job_id ?? '';
}

describe('a stored job that no handler can run', () => {
  test('is dead at once with a clear reason, and the good job behind it runs', async () => {
    let runs = 0;
    scripted.behaviours.set('fine', () => (runs += 1));
    const bad = [
      await insertJob('scripted', 'run', { behaviour: 7 }),
      await insertJob('scripted', 'run', null),
    ];
    const unknown = await insertJob('scripted', 'nobody knows', { behaviour: 'fine' });
    const healthy = await insertJob('scripted', 'run', { behaviour: 'fine' });
    const { app } = scripted;
    await dispatch(app.deps());
    for (const task of app.launched) await runTask(app.deps(), task);
    expect(await scripted.job(healthy)).toMatchObject({ state: 'succeeded' });
    expect(runs).toBe(1);
    const reasons = [];
    for (const id of bad) {
      const job = await scripted.job(id);
      expect(job).toMatchObject({
        state: 'dead',
        attempt: 1,
        dead: { reason: 'permanent_failure' },
      });
      reasons.push((job['dead'] as { error: { code: string } }).error.code);
    }
    expect(reasons).toEqual(['invalid_payload', 'invalid_payload']);
    expect(await scripted.job(unknown)).toMatchObject({ state: 'scheduled', attempt: 0 });
  });

  test('leasehold.bury_orphans: the jobs of a deleted queue are dead with that reason, and no claim returns them', async () => {
    const ids = [];
    for (let i = 0; i < 10; i += 1) ids.push(await insertJob('deleted', 'run', i));
    const { pool } = scripted.app.database;
    await claimJob(scripted.app.database.sql, 'deleted');
    await expireLease(pool, ids[0] ?? '');
    await pool.query(`delete from leasehold.queues where name = 'deleted'`);
    for (const left of [2, 0]) {
      const { rows: none } = await pool.query(
        `select * from leasehold.claim('deleted', 'w', gen_random_uuid())`,
      );
      expect(none).toEqual([]);
      const { rows } = await pool.query(
        `select count(*)::int as left_over from leasehold.job_state where lane <> 8 and queue = 'deleted'`,
      );
      expect(rows).toEqual([{ left_over: left }]);
    }
    for (const id of ids) {
      expect(await scripted.job(id)).toMatchObject({
        state: 'dead',
        dead: { reason: 'queue_deleted' },
      });
    }
  });
});

describe('a deployment that does not know the queue or the type', () => {
  test('its dispatcher ends expired leases by the limits of each job, and removes no job of an unknown type', async () => {
    const { pool, sql } = scripted.app.database;
    const known = await insertJob('elsewhere', 'type b', { kept: true });
    const unknown = await insertJob('elsewhere', 'registered by nobody', { kept: true });
    await pool.query(`update leasehold.job_state set max_attempts = 2 where job_id = $1`, [known]);
    await claimJob(sql, 'elsewhere');
    await claimJob(sql, 'elsewhere');
    await expireLease(pool, known);
    await expireLease(pool, unknown);
    await dispatch(scripted.app.deps());
    expect(scripted.app.launched).toEqual([]);
    for (const id of [known, unknown]) {
      expect(await scripted.job(id)).toMatchObject({
        state: 'queued',
        attempt: 1,
        payload: { kept: true },
      });
    }
    // Only the limit of the job itself makes it dead.
    await claimJob(sql, 'elsewhere');
    await claimJob(sql, 'elsewhere');
    await expireLease(pool, known);
    await expireLease(pool, unknown);
    await dispatch(scripted.app.deps());
    expect(await scripted.job(known)).toMatchObject({
      state: 'dead',
      dead: { reason: 'lease_expired' },
    });
    expect(await scripted.job(unknown)).toMatchObject({ state: 'retrying', attempt: 2 });
  });
});
