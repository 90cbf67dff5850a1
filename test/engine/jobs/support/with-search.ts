import { expect } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import type { JobSearchPage } from '../../../../shared/jobs/schemas.ts';
import { breaksInvariant } from '../../../support/audit.ts';
import { advanceClock } from '../../../support/clock.ts';
import { addJob, claimJob } from '../../../support/sql/lease-core.ts';

import type { Fixture } from '../../../support/fixture.ts';

export const ORDER = '11111111-2222-4333-8444-555555555555';

/** The jobs that tests of the search look for, and the search itself. */
export function withSearch(db: Fixture) {
  async function addScene() {
    const refund = await addJob(db.sql, {
      queue: 'billing',
      type: 'Refund.issue',
      tags: ['tenant:7'],
      ordering_key: 'account-1',
      dedup_key: 'once',
      escalate_after: 4,
      payload: {
        order: ORDER,
        customer: { id: 'cus_4711', name: 'Ada L', url: 'https://a.example/\\x' },
        items: [{ amount: 856, sizes: [41, 42], gift: true, zip: '007' }],
      },
    });
    const running = await addJob(db.sql, { queue: 'runs' });
    await db.pool.query(`select leasehold.configure_queue('runs', '{"lease_seconds": 3600}')`);
    await claimJob(db.sql, 'runs');
    const dead = await addFailed('permanent');
    const retrying = await addFailed('transient');
    await db.pool.query(`select leasehold.edit_job($1, now() + '1 hour', null, 'test')`, [
      retrying,
    ]);

    return { refund, running, dead, retrying };
  }

  async function addFailed(failureClass: 'permanent' | 'transient'): Promise<string> {
    const id = await addJob(db.sql);
    const error = { code: failureClass, message: 'm'.repeat(500) };
    await callRow(db.sql, 'fail', { ...(await claimJob(db.sql)), error, class: failureClass });
    return id;
  }

  /** The ids of each page, up to the last one. */
  async function pages(filter: object, cursor?: string): Promise<string[][]> {
    const page = await callValue<'list_jobs', JobSearchPage>(db.sql, 'list_jobs', {
      filter,
      limit: 200,
      before: cursor ?? null,
    });
    expect(page.searched_back_to === null).toBe(page.next_cursor === null);
    const rest = page.next_cursor === null ? [] : await pages(filter, page.next_cursor);
    return [page.jobs.map(({ id }) => id), ...rest];
  }

  /** Adds jobs without a state, whose payloads have this many numbers. */
  async function addRows(count: number, numbers: number): Promise<void> {
    // These ids have the time of the database, and must be newer than those from `Date`.
    await advanceClock(db.pool, '10 min');
    breaksInvariant('accepted_is_kept');
    await db.pool.query(
      `with first as (
         insert into leasehold.jobs (id, run_at, created_at, max_attempts, home_lane, queue, type, created_by, payload)
         values (leasehold.new_job_id(), now(), now(), 1, 3, 'done', 't', 'test', to_jsonb(array_fill(1, array[$2::int])))
         returning *
       )
       insert into leasehold.jobs (id, run_at, created_at, max_attempts, home_lane, queue, type, created_by, payload)
       select leasehold.new_job_id(), now(), now(), 1, 3, queue, type, created_by, payload from first, generate_series(2, $1)`,
      [count, numbers],
    );
  }

  /** Adds more queued jobs than one call takes as candidates. */
  async function addBacklog(): Promise<void> {
    await addRows(5100, 1);
    await db.pool.query(
      `insert into leasehold.job_state (job_id, max_attempts, home_lane, lane, run_at, queue)
       select id, 1, 3, 3, run_at, queue from leasehold.jobs where queue = 'done'`,
    );
  }

  return { addScene, addRows, addBacklog, pages };
}
