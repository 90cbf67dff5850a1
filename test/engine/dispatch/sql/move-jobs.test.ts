import { describe, expect, test } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import { addJob, claimJob, expireLease } from '../../../support/sql/lease-core.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';
import { useDatabase } from '../../../support/fixture.ts';

const lab = withQueue(await useDatabase());
const { db } = lab;
const to = () => `${lab.queue}.new`;
const add = (job: object = {}) => addJob(db.sql, { queue: lab.queue, type: 'mail', ...job });
const move = (sql = db.sql) =>
  callValue(sql, 'move_jobs', { type: 'mail', from: lab.queue, to: to() });
/** Completes the due jobs of the new queue, and returns their ids. */
async function drain(): Promise<string[]> {
  if (!(await lab.value('leasehold.has_due($1)', to()))) return [];
  const job = await claimJob(db.sql, to());
  await callRow(db.sql, 'complete', job);
  return [job.job_id, ...(await drain())];
}

describe('leasehold.move_jobs and leasehold.move_job', () => {
  test('due, delayed, dead and crashed jobs move, and other types stay', async () => {
    const dead = await lab.start({ type: 'mail' });
    await lab.kill(dead);
    const crashed = await lab.start({ type: 'mail' });
    await expireLease(db.pool, crashed.job_id);
    const due = await add({ tags: [lab.queue] });
    await add({ delay_ms: 3_600_000 });
    await add({ type: 'other' });
    expect([await move(), await move()]).toEqual([4, 0]);
    expect(await lab.value('select queue from leasehold.job_tags where job_id = $1', due)).toBe(
      to(),
    );
    await lab.retry(dead);
    expect((await drain()).toSorted()).toEqual([dead.job_id, crashed.job_id, due].toSorted());
  });

  test('the jobs of an ordering key wait for a running one, and keep their order', async () => {
    const running = await lab.start({ type: 'mail', ordering_key: 'k' });
    const later = [
      await add({ ordering_key: 'k' }),
      await add({ ordering_key: 'k', priority: 'urgent' }),
    ];
    expect(await move()).toBe(0);
    await callRow(db.sql, 'complete', running);
    const newer = await add({ queue: to(), ordering_key: 'k' });
    expect(await move()).toBe(2);
    expect(await drain()).toEqual([newer, ...later]);
  });

  test('a key that the new queue has already drops no job', async () => {
    const [dedup, unique] = [await add({ dedup_key: 'k' }), await add({ unique_key: 'k' })];
    await add({ queue: to(), dedup_key: 'k' });
    await add({ queue: to(), unique_key: 'k' });
    await move();
    expect(await drain()).toContain(unique);
    await move();
    expect(await drain()).toEqual([dedup]);
  });

  test('a job that cannot move holds up no other job of its tenant', async () => {
    await lab.configure({ key_mode: 'fair' });
    await add({ queue: to(), dedup_key: 'k' });
    await add({ ordering_key: 'acme', dedup_key: 'k' });
    await add({ ordering_key: 'acme' });
    expect(await move()).toBe(1);
  });

  test('a job that stays locked waits for the next call', async () => {
    const id = await add();
    const lock = `select from leasehold.job_state where job_id = $1 for update`;
    expect(await lab.inTransaction((sql) => sql.query(lock, [id]).then(() => move()))).toBe(0);
    expect(await move()).toBe(1);
  });

  test('nothing leaves a paused queue, or one of pull workers', async () => {
    await add();
    await lab.configure({ delivery: 'pull' });
    expect(await move()).toBe(0);
    await lab.configure({ delivery: 'handler' });
    await callValue(db.sql, 'set_queue_paused', { queue: lab.queue, paused: true, actor: 'tom' });
    expect(await move()).toBe(0);
  });
});
