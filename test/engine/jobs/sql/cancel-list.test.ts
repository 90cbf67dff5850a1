/** A job reads `jobs_to_cancel` by key, so it doesn't pay for the cancels of other jobs. */
import { expect, onTestFinished, test } from 'vitest';

import { callRow } from '../../../../shared/database/call-sql.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { addJob, claimJob, newJob } from '../../../support/sql/lease-core.ts';
import { holdSnapshot } from '../../../support/sql/old-snapshot.ts';

const db = await useDatabase();

const LIST_PAGES = `select sum(pg_stat_get_xact_blocks_fetched(oid))::int as pages from pg_class
  where relnamespace = 'leasehold'::regnamespace and relname like '%jobs_to_cancel%'`;
const CLAIM = `claim(queue, 'w', gen_random_uuid())`;
/** Each call gets the job's row. A second claim follows a release, because a job that never ran is not looked up. */
const CALLS = [
  CLAIM,
  'release(job_id, owner, fencing_token)',
  CLAIM,
  'heartbeat(job_id, owner, fencing_token, 1)',
  `save_steps(owner, jsonb_build_array(jsonb_build_object('job_id', job_id, 'fencing_token', fencing_token, 'name', 'a', 'state', 'done')))`,
  'check_cancelled(job_id)',
  'complete(job_id, owner, fencing_token)',
];

test.each([
  ['a plain job', 0],
  ['a child', 1],
])(
  'under an old snapshot, %s reads none of the entries that a large cancel has left',
  async (_, ancestors) => {
    const { last } = await addChain(ancestors);
    const snapshot = await holdSnapshot(db.pool);
    onTestFinished(() => snapshot.release());
    const client = await db.pool.connect();
    onTestFinished(() => client.release(true));
    // About 150 pages.
    await client.query(`insert into leasehold.jobs_to_cancel (cancel_id, job_id, actor, reason)
    select gen_random_uuid(), gen_random_uuid(), 'test', repeat('x', 1000) from generate_series(1, 1000)`);
    await client.query('delete from leasehold.jobs_to_cancel');

    const readPages = async () =>
      Number((await client.query<{ pages: number }>(LIST_PAGES)).rows[0]?.pages);
    await client.query('begin');
    for (const call of CALLS) {
      const before = await readPages();
      const { rowCount } = await client.query(
        `select leasehold.${call} from leasehold.job_state where job_id = $1`,
        [last],
      );
      expect(rowCount, `rows of ${call}`).toBe(1);
      expect((await readPages()) - before, `pages of ${call}`).toBeLessThan(30);
    }
    await client.query('commit');
  },
);

test('a listed cancel reaches the end of a long chain of children', async () => {
  const { first, last } = await addChain(10);
  await claimJob(db.sql);
  const isCancelled = () => db.select('select leasehold.check_cancelled($1)', last);
  expect(await isCancelled()).toEqual([false]);
  await callRow(db.sql, 'cancel_at_commit', { job_id: first, actor: 'test' });
  expect(await isCancelled()).toEqual([true]);
});

/** Adds a queued job below this many running ancestors. */
async function addChain(ancestors: number): Promise<{ first: string; last: string }> {
  const first = await addJob(db.sql);
  let last = first;
  for (let i = 0; i < ancestors; i += 1) {
    const child = newJob();
    await callRow(db.sql, 'spawn', { ...(await claimJob(db.sql)), name: 'next', jobs: [child] });
    last = child.id;
  }
  return { first, last };
}
