/** A cancel beside the transactions of its tree. In each test, one of them is still open. */
import { expect, test } from 'vitest';

import { callRow, callSql, callValue } from '../../../../shared/database/call-sql.ts';
import { runDeferredWork } from '../../../../shared/dispatch/poll.ts';
import { unlessCancelled } from '../../../../shared/jobs/cancel-guard.ts';
import { breaksInvariant } from '../../../support/audit.ts';
import { addJob } from '../../../support/sql/lease-core.ts';
import type { Lease } from '../../../support/sql/lease-core.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';
import { useDatabase } from '../../../support/fixture.ts';

const db = await useDatabase();
const scene = withQueue(db);

function cancel({ job_id }: Lease, sql = db.sql) {
  return callValue(sql, 'cancel', { job_id, actor: 'tom' });
}

function continueCancel({ job_id }: Lease) {
  return callRow(db.sql, 'continue_cancel', { job_id });
}

function claim(limit: number) {
  return callSql(db.sql, 'claim', {
    queue: scene.queue,
    owner: 'w',
    claim_id: crypto.randomUUID(),
    limit,
  });
}

/** The states of the queue's jobs, the oldest first. A running job that was asked to stop is "stopping". */
function states() {
  return scene.value(
    `array(select case when job -> 'cancel_requested' = 'null' then job ->> 'state' else 'stopping' end
       from leasehold.jobs j, leasehold.get_job(j.id) job where j.queue = $1 order by j.id)`,
    scene.queue,
  );
}

/** A running root, and its running child. */
async function startPair() {
  const root = await scene.start();
  await scene.spawn(root, [{}]);
  return [root, await scene.claim()] as const;
}

test('a cancel waits for the spawn of its job, and reaches those children', async () => {
  const root = await scene.start();
  await scene.overlap(
    (sql) => scene.spawn(root, [{}, {}], sql),
    (sql) => cancel(root, sql),
  );
  expect(await states()).toEqual(['stopping', 'cancelled', 'cancelled']);
});

test('a spawn of a child waits for the cancel, and adds nothing', async () => {
  const [root, child] = await startPair();
  const spawned = await scene.overlap(
    (sql) => cancel(root, sql),
    (sql) => scene.spawn(child, [{}], sql),
  );
  expect(spawned.outcome).toBe('cancel_requested');
  expect(await states()).toEqual(['stopping', 'stopping']);
});

test.each([1, 10])(
  'grandchildren that are being spawned never start, also if the caller is gone: claims of %i',
  async (limit) => {
    const [root, child] = await startPair();
    await scene.inTransaction(async (sql) => {
      await scene.spawn(child, [{}, {}], sql);
      await cancel(root);
      expect(await continueCancel(root)).toEqual({ count: 0, more: true });
    });
    await callRow(db.sql, 'complete', child);
    expect(await claim(limit)).toEqual([]);
    // The cancel has listed the child that it could not lock, and the child's report reads that list.
    expect(await states()).toEqual(['stopping', 'cancelled', 'cancelled', 'cancelled']);
    expect(await continueCancel(root)).toEqual({ count: 0, more: false });
  },
);

test('a descendant that the cancel has not reached yet spawns nothing, and ends as cancelled', async () => {
  const [root, child] = await startPair();
  await scene.spawn(child, [{}]);
  const grandchild = await scene.claim();
  await scene.inTransaction(async (sql) => {
    await scene.signal(child, { sql });
    await cancel(root);
    expect((await scene.spawn(grandchild, [{}])).outcome).toBe('cancel_requested');
    expect(await scene.kill(grandchild)).toMatchObject({ outcome: 'cancelled' });
  });
  expect(await continueCancel(root)).toEqual({ count: 1, more: false });
});

test('the dispatcher finishes a cancel, also for a dead child that is being retried', async () => {
  const [root, child] = await startPair();
  await scene.kill(child);
  await scene.inTransaction(async (sql) => {
    await scene.retry(child, null, sql);
    await cancel(root);
  });
  await scene.wakes();
  expect(await scene.value(`leasehold.next_wake('[]') < statement_timestamp() + '1 s'`)).toBe(true);
  await runDeferredWork(db.sql);
  expect(await states()).toEqual(['stopping', 'cancelled']);
});

test('a retry after the cancel finds no dead child', async () => {
  const [root, child] = await startPair();
  await scene.kill(child);
  const retried = await scene.overlap(
    (sql) => cancel(root, sql),
    (sql) => scene.retry(child, null, sql),
  );
  expect(retried).toEqual([{ outcome: 'not_dead' }]);
});

test('cancels and reports that take the jobs of a tree in opposite orders do not deadlock', async () => {
  const [root, first, second] = await scene.family();
  await scene.overlap(
    (sql) => cancel(second, sql),
    (sql) => cancel(root, sql),
    async (sql) => {
      await callRow(sql, 'complete', first);
      await cancel(root, sql);
    },
  );
  expect(await continueCancel(root)).toMatchObject({ more: false });
  expect(await states()).toEqual(['stopping', 'cancelled', 'stopping']);
});

test('cancel_matching finds a job that is being added by a job that then ends', async () => {
  const job = await scene.start();
  const cancelQueue = () =>
    callRow(db.sql, 'cancel_matching', { actor: 'tom', queue: scene.queue });
  await scene.inTransaction(async (sql) => {
    await addJob(
      unlessCancelled(sql, job.job_id, () => expect.unreachable()),
      { queue: scene.queue },
    );
    expect(await cancelQueue()).toEqual({ count: 0, more: true });
    expect(await callRow(db.sql, 'heartbeat', { ...job, step: 1 })).toMatchObject({
      outcome: 'held',
    });
  });
  await callRow(db.sql, 'complete', job);
  expect([await cancelQueue(), await cancelQueue()]).toEqual([
    { count: 1, more: false },
    { count: 0, more: false },
  ]);
  expect(await states()).toEqual(['succeeded', 'cancelled']);
});

test('cancel_matching asks for another search after it has finished an earlier list', async () => {
  const [root, child] = await startPair();
  const cancelType = () => callRow(db.sql, 'cancel_matching', { actor: 'tom', type: root.type });
  await scene.inTransaction(async (sql) => {
    await callValue(sql, 'check_cancelled', child); // locks the child, so that it stays listed
    expect(await cancelType()).toEqual({ count: 1, more: true });
    await addJob(sql, { queue: scene.queue, type: root.type });
  });
  expect([await cancelType(), await cancelType()]).toEqual([
    { count: 0, more: true },
    { count: 1, more: false },
  ]);
});

test('a tree of more than one page starts nothing after the first', { tags: 'slow' }, async () => {
  const root = await scene.start();
  const rest = `${scene.queue} rest`;
  await scene.spawn(root, [{ priority: 'high' }]);
  const child = await scene.claim();
  await scene.spawn(
    child,
    Array.from({ length: 1000 }, () => ({ queue: rest })),
  );
  await cancel(root);
  const left = `select count(*)::int from leasehold.job_state where queue = $1`;
  expect(await scene.value(left, rest)).toBe(1);
  scene.queue = rest;
  expect(await claim(1)).toEqual([]);
  expect(await scene.value(left, rest)).toBe(0);
});

test('a cancel waits for the transaction that replaces its job, and reaches the new one', async () => {
  const job = { queue: scene.queue, dedup_key: 'k', on_duplicate: 'replace' } as const;
  const job_id = await addJob(db.sql, job);
  await scene.overlap(
    (sql) => addJob(sql, job),
    (sql) => callValue(sql, 'cancel', { job_id, actor: 'tom' }),
  );
  expect(await states()).toEqual(['cancelled', 'cancelled']);
});

test('a delete waits for the retry of a dead job, and keeps it', async () => {
  const { job_id } = await scene.start();
  breaksInvariant('log_rebuilds_state');
  await db.pool.query(
    `select leasehold.bury(s, now(), 'w', 'permanent', '{}', 'dead') from leasehold.job_state s where job_id = $1`,
    [job_id],
  );
  const args = { job_ids: [job_id], actor: 'tom', reason: 'r' };
  await scene.overlap(
    (sql) => callSql(sql, 'retry', args),
    (sql) => callValue(sql, 'delete_jobs', args),
  );
  expect(await states()).toEqual(['queued']);
});
