/** Claims and `complete_batch` handle many children in one statement. Each child must fare as it would alone. */
import { uuidv7 } from 'uuidv7';
import { expect, test } from 'vitest';

import { callSql, callValue } from '../../../../shared/database/call-sql.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { claimJobs, newJob } from '../../../support/sql/lease-core.ts';
import type { Lease } from '../../../support/sql/lease-core.ts';
import { callStep } from '../../../support/sql/step-calls.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';

const db = await useDatabase();
const scene = withQueue(db);
const owner = 'worker-a';

async function claimAll(): Promise<Lease[]> {
  const jobs = await claimJobs(db.sql, {
    queue: scene.queue,
    owner,
    claim_id: uuidv7(),
    limit: 20,
  });
  return jobs.map(({ job_id, fencing_token }) => ({ job_id, fencing_token, owner }));
}

const completeAll = (reports: readonly object[], sql = db.sql) =>
  callSql(sql, 'complete_batch', { owner, reports, wait: false });

const outcomesOf = async (reports: readonly object[], sql = db.sql) =>
  (await completeAll(reports, sql)).map(({ outcome }) => outcome);

/** Lists the job in `jobs_to_cancel`, and leaves its row and its descendants as they are. */
const listCancel = ({ job_id }: Lease) =>
  callValue(db.sql, 'cancel_at_commit', { job_id, actor: 'tom' });

const call = (lease: Lease, name: string) =>
  callStep(db.sql, lease, 'spawn', name, [newJob({ queue: scene.queue })], true);

const listedToWake = () => db.select('select job_id from leasehold.jobs_to_wake');

test('a batch gives the parent the outcome of each child, and lists the parent once', async () => {
  const [parent, plain] = [await scene.start(), await scene.start()];
  await scene.spawn(parent, [{}, {}, { ordering_key: 'k' }, { ordering_key: 'k' }]);
  await scene.join(parent);
  const [first, second, third] = await claimAll();
  const reports = [
    { ...third, result_problem: 'not_json' },
    plain,
    { ...first, result: { at: '2027-01-01' }, result_types: { at: 'Date' } },
    second ?? {},
  ];
  const child = { outcome: 'succeeded', keyed_queue: scene.queue, wakes_parent: true };
  const ends = await completeAll(reports);
  expect(ends).toMatchObject([
    child,
    { outcome: 'succeeded', keyed_queue: null, wakes_parent: null },
    child,
    child,
  ]);
  expect(await completeAll(reports)).toEqual(ends);
  expect(await listedToWake()).toEqual([parent.job_id]);
  expect(
    await db.select(
      'select jsonb_build_array(state, ended_by, result, result_types, result_problem) from leasehold.children order by position',
    ),
  ).toEqual([
    ['succeeded', owner, { at: '2027-01-01' }, { at: 'Date' }, null],
    ['succeeded', owner, null, null, null],
    ['succeeded', owner, null, null, 'not_json'],
    ['open', null, null, null, null],
  ]);

  expect(await outcomesOf(await claimAll())).toEqual(['succeeded']);
  expect(await scene.wakes()).toBe(true);
  expect(await scene.join(await scene.claim())).toMatchObject({ state: 'done' });
});

/** Two running parents with two pending children each. Only the first parent has a parent itself. */
async function startFamilies() {
  const grandparent = await scene.start();
  await scene.spawn(grandparent, [{}]);
  const [parent, other] = [await scene.claim(), await scene.start()];
  const childIds: string[] = [];
  for (const one of [parent, other])
    childIds.push(...(JSON.parse((await scene.spawn(one, [{}, {}])).result ?? '') as string[]));
  return { grandparent, parent, child: { ...parent, job_id: childIds[1] ?? '' }, childIds };
}

/** Whose cancel is pending, and which of the four children it reaches. */
const CANCELS = [
  ['child', [1]],
  ['parent', [0, 1]],
  ['grandparent', [0, 1]],
] as [job: 'child' | 'parent' | 'grandparent', reached: number[]][];

test.each(CANCELS)(
  'a claim ends the children that the pending cancel of a %s reaches',
  async (job, reached) => {
    const { childIds, ...jobs } = await startFamilies();
    await listCancel(jobs[job]);
    await claimAll();
    expect(
      await db.select(
        `select leasehold.get_job(id) ->> 'state' from unnest($1::uuid[]) id`,
        childIds,
      ),
    ).toEqual(childIds.map((_, at) => (reached.includes(at) ? 'cancelled' : 'running')));
  },
);

test.each(CANCELS)(
  'a claim that has locked its jobs still notices the cancel of a %s',
  async (job, reached) => {
    const { childIds, ...jobs } = await startFamilies();
    await listCancel(jobs[job]);
    const started = await db.select(
      `select l.job_id
     from (select array_agg(ctid) as ctids, array_agg(run_at) as run_ats from leasehold.job_state where job_id = any ($1)) s,
       leasehold.start_leases(s.ctids, s.run_ats, leasehold.lane('leased'), 'w', gen_random_uuid(), 60, 60) l
     order by 1`,
      childIds,
    );
    expect(started).toEqual(childIds.filter((_, at) => !reached.includes(at)));
  },
);

test.each(CANCELS)(
  'in a batch, the pending cancel of a %s overrides a success',
  async (job, reached) => {
    const { childIds, ...jobs } = await startFamilies();
    const leases = await claimAll();
    await listCancel(jobs[job]);
    expect(await outcomesOf(leases)).toEqual(
      childIds.map((_, at) => (reached.includes(at) ? 'cancelled' : 'succeeded')),
    );
  },
);

test('a batch leaves the children of an open cancel for later, and then ends them as cancelled', async () => {
  const [parent, ...children] = await scene.family();
  await scene.inTransaction(async (sql) => {
    await callValue(sql, 'cancel', { job_id: parent.job_id, actor: 'tom' });
    expect(await outcomesOf(children)).toEqual(['locked', 'locked']);
  });
  expect(await outcomesOf(children)).toEqual(['cancelled', 'cancelled']);
});

test.each(['spawn', 'batch'])(
  'a parent gets the result of a duplicate while the %s is still open',
  async (open) => {
    const [first, second] = [await scene.start(), await scene.start()];
    const duplicate = [{ dedup_key: 'k' }];
    await scene.spawn(first, duplicate);
    const reports = [{ ...(await scene.claim()), result: 7 }];
    await scene.inTransaction(async (sql) => {
      if (open === 'spawn') await scene.spawn(second, duplicate, sql);
      const outcomes = await outcomesOf(reports, open === 'batch' ? sql : db.sql);
      expect(outcomes).toEqual([open === 'batch' ? 'succeeded' : 'locked']);
      if (open === 'batch') await scene.spawn(second, duplicate);
    });
    expect(await outcomesOf(reports)).toEqual(['succeeded']);
    await scene.wakes();
    for (const parent of [first, second])
      expect(JSON.parse((await scene.join(parent)).result ?? '')).toMatchObject([{ result: 7 }]);
  },
);

test('in a batch, a called child whose step is gone still wakes its caller', async () => {
  const parent = await scene.start();
  await call(parent, 'price');
  const child = await scene.claim();
  await db.pool.query(`update leasehold.children set (state, awaited_id) = ('detached', null)`);
  await completeAll([child]);
  expect(await listedToWake()).toEqual([parent.job_id]);
});
