/** The keys of one commit share their statements, but not their fate. */
import { uuidv7 } from 'uuidv7';
import { describe, expect, onTestFinished, test } from 'vitest';

import { callSql } from '../../../../shared/database/call-sql.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { countCalls } from '../../../support/sql/count-calls.ts';
import { newJob } from '../../../support/sql/lease-core.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';

const lab = withQueue(await useDatabase());
const { sql, pool } = lab.db;

/** Adds one job per letter, with that letter as its key. A dash adds a job without a key. */
async function add(keys: string): Promise<string[]> {
  const jobs = keys
    .split('')
    .map((key) => newJob({ queue: lab.queue, ...(key !== '-' && { ordering_key: key }) }));
  await callSql(sql, 'enqueue_batch', { jobs, actor: 'test' });
  return jobs.map(({ id }) => id);
}
const claim = () =>
  callSql(sql, 'claim', { queue: lab.queue, owner: 'w', claim_id: uuidv7(), limit: 30 });
const claimIds = async () => (await claim()).map(({ job_id }) => job_id);
const complete = (reports: object[]) =>
  callSql(sql, 'complete_batch', { owner: 'w', reports, wait: false });

describe.for(['ordered', 'fair'] as const)('with %s keys', (key_mode) => {
  const configure = () =>
    lab.configure({ key_mode, key_concurrency: 2, key_after_death: 'continue' });

  test('a batch ends its jobs together, and unblocks the next jobs together', async () => {
    await configure();
    const ids = await add('abcdef'.repeat(5));
    const calls = await countCalls(pool, `select leasehold.complete_batch('w', $1, false)`, [
      JSON.stringify(await claim()),
    ]);
    expect(calls).not.toHaveProperty('complete');
    expect(calls).toMatchObject({ unpark: 1, try_moves: key_mode === 'fair' ? 1 : 2 });
    expect(new Set(await claimIds())).toEqual(new Set(ids.slice(12, 24)));
  });

  test('a locked job holds up only its own key, which is left to the dispatcher', async () => {
    await configure();
    const [locked, behind, ...others] = (await add('aabbaabb')).slice(4);
    const running = await claim();
    const tx = await pool.connect();
    onTestFinished(() => tx.release(true));
    await tx.query('begin');
    await tx.query('select from leasehold.job_state where job_id = $1 for update', [locked]);
    await complete(running);
    expect(new Set(await claimIds())).toEqual(
      new Set(key_mode === 'fair' ? [behind, ...others] : others),
    );
    expect(await lab.db.select('select key from leasehold.keys_to_check')).toEqual(['a']);
  });
});

test('jobs of a tenant that get their slots together start in their order', async () => {
  await lab.configure({ key_mode: 'fair', key_concurrency: 20, key_after_death: 'continue' });
  const ids = await add('a'.repeat(20));
  expect(
    await lab.db.select('select job_id from leasehold.job_state order by run_at, job_id desc'),
  ).toEqual(ids);
});

test('each report of a mixed batch names the queue only if its own job had a key', async () => {
  await add('a--b-c--');
  const jobs = (await claim()).toReversed();
  // The second batch repeats the first one's reports, so it takes both paths.
  for (const batch of [jobs.slice(0, 4), jobs])
    expect(await complete(batch)).toMatchObject(
      batch.map(({ job_id, ordering_key }) => ({ job_id, keyed_queue: ordering_key && lab.queue })),
    );
});
