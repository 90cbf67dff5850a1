/** A rerun and a cancel in two open transactions, so that neither sees the other. Whichever commits first, the new job never starts. */
import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { callRow, callSql, callValue } from '../../../../shared/database/call-sql.ts';
import type { Sql } from '../../../../shared/lib/ports.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { addJob } from '../../../support/sql/lease-core.ts';
import type { Lease } from '../../../support/sql/lease-core.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';

const db = await useDatabase();
const scene = withQueue(db);

type Job = Pick<Lease, 'job_id'>;

async function rerun({ job_id }: Job, sql = db.sql): Promise<Job> {
  const row = await callRow(sql, 'rerun', { job_id, reason: 'fixed', actor: 'maria' });
  expect(row.outcome).toBe('added');
  return { job_id: row.new_job_id as string };
}

const cancel = (sql: Sql, { job_id }: Job) => callValue(sql, 'cancel', { job_id, actor: 'tom' });
const cancelAtCommit = (sql: Sql, { job_id }: Job) =>
  callValue(sql, 'cancel_at_commit', { job_id, actor: 'tom' });
const cancelMatching = (sql: Sql) => callRow(sql, 'cancel_matching', { actor: 'tom', tag: 'root' });
const publish = (sql: Sql) =>
  sql.query(`select leasehold.publish_events('{}', '[]', 'tom', p_keyed => $1)`, [
    JSON.stringify([{ id: uuidv7(), topic: 'closed=1' }]),
  ]);

function claim(limit: number) {
  return callSql(db.sql, 'claim', { queue: scene.queue, owner: 'w', claim_id: uuidv7(), limit });
}

async function finishCancels(): Promise<void> {
  expect(await callRow(db.sql, 'continue_cancel', {})).toMatchObject({ more: false });
}

function stateOf({ job_id }: Job) {
  return scene.value(`leasehold.get_job($1) ->> 'state'`, job_id);
}

/** Starts a job that both `cancelMatching` and `publish` cancel. */
function startRoot() {
  return scene.start({ tags: ['root'], cancel_on: ['closed=1'] });
}

/** A root, its child that has succeeded, and its dead grandchild. */
async function startTree() {
  const root = await startRoot();
  await scene.spawn(root, [{}]);
  const parent = await scene.claim();
  await scene.spawn(parent, [{}]);
  const dead = await scene.claim();
  await scene.kill(dead);
  await callRow(db.sql, 'complete', parent);
  return { root, parent, dead };
}

function escalate(lease: Lease) {
  return scene.call('escalate', lease, 'Help.');
}

describe('a rerun that commits after the cancel', () => {
  test.for([
    ['of an ancestor', cancel, 'root'],
    ['of its ended parent', cancel, 'parent'],
    ['of an ancestor, with a transaction', cancelAtCommit, 'root'],
    ['of its ended parent, with a transaction', cancelAtCommit, 'parent'],
    ['by tag', cancelMatching, 'root'],
    ['by an event', publish, 'root'],
  ] as const)('%s is cancelled too', async ([, cancelJob, target]) => {
    const tree = await startTree();
    const again = await scene.inTransaction(async (sql) => {
      const job = await rerun(tree.dead, sql);
      await cancelJob(db.sql, tree[target]);
      // This page passes the parent, and only the locked job stays on the list.
      expect(await callRow(db.sql, 'continue_cancel', {})).toMatchObject({ more: true });
      return job;
    });
    await finishCancels();
    expect(await stateOf(again)).toBe('cancelled');
  });

  test.for([1, 10])('does not start before the next page: claims of %i', async (limit) => {
    const { root, dead } = await startTree();
    await scene.overlap(
      (sql) => rerun(dead, sql),
      (sql) => cancel(sql, root),
    );
    expect(await claim(limit)).toEqual([]);
  });
});

describe('a rerun that commits before the cancel', () => {
  test.for([
    ['of its ended parent', cancelAtCommit],
    ['that has locked it', cancel],
  ] as const)('%s does not start', async ([, cancelJob]) => {
    const { parent, dead } = await startTree();
    await scene.overlap(
      (sql) => cancelJob(sql, parent),
      (sql) => callRow(sql, 'rerun', { job_id: dead.job_id, reason: 'fixed', actor: 'maria' }),
    );
    expect(await claim(10)).toEqual([]);
  });

  test('of its ended parent cannot succeed in a batch of reports', async () => {
    const { parent, dead } = await startTree();
    const lease = await scene.inTransaction(async (sql) => {
      await cancelAtCommit(sql, parent);
      await rerun(dead);
      return await scene.claim();
    });
    const batch = { owner: lease.owner, reports: [lease], wait: false };
    expect(await callSql(db.sql, 'complete_batch', batch)).toMatchObject([
      { outcome: 'cancelled' },
    ]);
  });

  describe.for([
    ['of the job itself', cancelAtCommit, () => scene.start()],
    ['by an event', publish, startRoot],
  ] as const)('%s', ([, cancelJob, start]) => {
    // Each call inside these transactions would hang if it had to wait for the cancel.
    test('does not start, also if it is the second rerun and a person held the job', async () => {
      const job = await start();
      await escalate(job);
      await scene.inTransaction(async (sql) => {
        await cancelJob(sql, job);
        await scene.claimAsPerson();
        await rerun(job);
        const second = await scene.claim();
        await scene.kill(second);
        await rerun(second);
      });
      expect(await claim(1)).toEqual([]);
      await finishCancels();
      expect(await scene.value('select count(*)::int from leasehold.job_state')).toBe(0);
    });

    test('is stopped with its children if it has started', async () => {
      const job = await start();
      const again = await scene.inTransaction(async (sql) => {
        await cancelJob(sql, job);
        await scene.kill(job);
        await rerun(job);
        const lease = await scene.claim();
        await scene.spawn(lease, [{}]);
        expect(await callRow(db.sql, 'heartbeat', { ...lease, step: 1 })).toMatchObject({
          outcome: 'held',
        });
        return lease;
      });
      expect(await claim(10)).toEqual([]);
      expect(await callRow(db.sql, 'complete', again)).toMatchObject({ outcome: 'cancelled' });
    });
  });
});

test('a cancel that commits in the middle of a rerun reaches the new job', async () => {
  const job = await startRoot();
  await escalate(job);
  const again = await scene.inTransaction(async (blocker) => {
    const { running } = await scene.inTransaction(async (sql) => {
      await cancelAtCommit(sql, job);
      // A rerun reads the undos after it has looked for a cancel, and before it ends the old job.
      await blocker.query('lock table leasehold.undos', []);
      const started = rerun(job);
      await scene.untilBlocked(() => 1);
      return { running: started };
    });
    return { running };
  });
  const added = await again.running;
  await finishCancels();
  expect(await stateOf(added)).toBe('cancelled');
});

test.for([
  ['retry', (job: Lease) => scene.retry(job)],
  ['send_back', async () => scene.call('send_back', await scene.claimAsPerson(), 'Again.')],
] as const)('%s keeps the id, so an open cancel reaches the job', async ([, revive]) => {
  const job = await startRoot();
  await escalate(job);
  await scene.inTransaction(async (sql) => {
    await cancelAtCommit(sql, job);
    await revive(job);
    expect(await stateOf(job)).toBe('queued');
  });
  expect(await claim(1)).toEqual([]);
  expect(await stateOf(job)).toBe('cancelled');
});

test('a job that replaces a child by its dedup key is no descendant, and runs', async () => {
  const root = await scene.start();
  await scene.spawn(root, [{ dedup_key: 'k' }]);
  const job_id = await scene.inTransaction(async (sql) => {
    const job = { queue: scene.queue, type: 'child', dedup_key: 'k' };
    const id = await addJob(sql, { ...job, on_duplicate: 'replace' });
    await cancel(db.sql, root);
    return id;
  });
  await finishCancels();
  expect(await claim(1)).toMatchObject([{ job_id }]);
});

test('a job that dies during an open cancel runs onDead, and ends as cancelled', async () => {
  const job = await scene.start();
  await db.pool.query(`update leasehold.queues set declared = $1`, [
    { [`on_dead:${job.type}`]: true, [`on_cancel:${job.type}`]: true },
  ]);
  await scene.inTransaction(async (sql) => {
    await cancelAtCommit(sql, job);
    await scene.kill(job);
  });
  await finishCancels();
  expect(await stateOf(job)).toBe('cancelled');
  expect(await claim(10)).toMatchObject([{ type: `${job.type}.onDead` }]);
});
