import { uuidv7 } from 'uuidv7';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import { callValue } from '../../../../shared/database/call-sql.ts';
import { createTestDatabase } from '../../../support/database.ts';
import type { TestDatabase } from '../../../support/database.ts';
import {
  addJob,
  attemptsOf,
  claimJob,
  expireLease,
  tryClaim,
} from '../../../support/sql/lease-core.ts';

let db: TestDatabase;
beforeAll(async () => {
  db = await createTestDatabase();
});
afterAll(() => db.drop());

const expectEmpty = async (queue: string): Promise<void> =>
  expect(await tryClaim(db.sql, { queue, owner: 'w', claim_id: uuidv7() })).toBeUndefined();
const addKeyedJob = (queue: string, orderingKey: string): Promise<string> =>
  addJob(db.sql, { queue, ordering_key: orderingKey });

describe('leasehold.take_key_start: the rate limit of an ordering key', () => {
  const hour = { key_rate_limit_jobs: 1, key_rate_limit_per_ms: 3_600_000, backoff_initial_ms: 0 };
  const waits = async (jobId: string): Promise<unknown> =>
    (
      await db.pool.query(
        `select extract(epoch from run_at - clock_timestamp()) > 3500 as waits from leasehold.job_state
         where job_id = $1 and lane between 1 and 4`,
        [jobId],
      )
    ).rows[0];

  test('S1.14 applies to jobs that have been due for long', async () => {
    await callValue(db.sql, 'configure_queue', {
      queue: 'late',
      settings: { ...hour, key_concurrency: 3, max_attempts: 5 },
      actor: 'test',
    });
    for (let i = 0; i < 3; i += 1) await addKeyedJob('late', 'A');
    const free = await addJob(db.sql, { queue: 'late' });
    const { rows } = await db.pool.query<{ job_id: string }>(
      `select * from leasehold.claim('late', 'w', gen_random_uuid(), 60, null, 10)`,
    );
    expect(rows).toHaveLength(2);
    expect(rows.map(({ job_id: id }) => id)).toContain(free);
    await expectEmpty('late');
  });

  test('a crashed attempt ends once, even while another claim locks the starts of its key', async () => {
    await callValue(db.sql, 'configure_queue', {
      queue: 'crashed',
      settings: { ...hour, key_rate_limit_jobs: 5 },
      actor: 'test',
    });
    const id = await addKeyedJob('crashed', 'A');
    await claimJob(db.sql, 'crashed');
    await expireLease(db.pool, id);
    const other = await db.pool.connect();
    try {
      await other.query('begin');
      await other.query(
        `select pg_advisory_xact_lock(leasehold.key_lock_id('key_starts', 'crashed', 'A'))`,
      );
      await expectEmpty('crashed');
      await expectEmpty('crashed');
    } finally {
      await other.query('rollback');
      other.release();
    }
    expect(await claimJob(db.sql, 'crashed')).toMatchObject({ job_id: id, attempt: 2 });
    expect(await attemptsOf(db.pool, id)).toHaveLength(1);
  });

  test.each(['fail', 'release', 'reap', 'claim', 'edit'])(
    'S1.14 applies to a job that starts again: %s',
    async (how) => {
      const queue = `again ${how}`;
      await callValue(db.sql, 'configure_queue', { queue, settings: hour, actor: 'test' });
      const id = await addKeyedJob(queue, 'A');
      const lease = await claimJob(db.sql, queue);
      const held = [lease.job_id, lease.owner, lease.fencing_token];
      if (how === 'reap' || how === 'claim') await expireLease(db.pool, id);
      if (how === 'reap') {
        await db.pool.query('select leasehold.reap($1, 20, $2)', [queue, 'tick']);
      } else if (how === 'fail') {
        await db.pool.query(`select * from leasehold.fail($1, $2, $3, '{}')`, held);
      } else if (how !== 'claim') {
        await db.pool.query('select * from leasehold.release($1, $2, $3)', held);
      }
      if (how === 'edit') {
        await db.pool.query(`select leasehold.edit_job($1, now(), null, 'maria')`, [id]);
      }
      await expectEmpty(queue);
      expect(await waits(id)).toEqual({ waits: true });
    },
  );
});
