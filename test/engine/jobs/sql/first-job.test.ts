/** The first jobs of a queue, in open transactions. A call that waited for one would not return, so the test would time out. */
import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { callSql } from '../../../../shared/database/call-sql.ts';
import { addJob, claimJob } from '../../../support/sql/lease-core.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';
import { useDatabase } from '../../../support/fixture.ts';

const scene = withQueue(await useDatabase());
const { sql, pool } = scene.db;

const countQueues = () =>
  scene.value(`select count(*)::int from leasehold.queues where name ^@ '${scene.queue}/'`);

describe('leasehold.create_queues_at_commit, leasehold.create_queues_now and leasehold.create_noted_queues', () => {
  describe.each([
    'select',
    'set constraints all immediate',
    'set transaction isolation level repeatable read',
  ])('after "%s"', (first) => {
    test.each(['no key', 'ordering_key', 'dedup_key'])(
      'producers that add the first jobs of queues in opposite order do not wait for each other: %s',
      async (key) => {
        const add = (on: typeof sql, name: string) =>
          addJob(on, {
            queue: `${scene.queue}/${name}`,
            ...(key !== 'no key' && { [key]: uuidv7() }),
          });
        await scene.inTransaction(async (one) => {
          await one.query(first, []);
          await add(one, 'a');
          await scene.inTransaction(async (two) => {
            await add(two, 'b');
            await add(one, 'b');
            await add(two, 'a');
          });
          expect(await countQueues()).toBe(2);
          await add(one, 'c');
        });
        expect(await countQueues()).toBe(3);
        for (const name of 'aabbc') {
          const queue = `${scene.queue}/${name}`;
          await callSql(sql, 'free_keys', { queue, limit: 10, actor: 'dispatcher' });
          await claimJob(sql, queue);
        }
        expect(await scene.value('select count(*)::int from leasehold.queues_to_create')).toBe(0);
      },
    );
  });

  test('a job that was rolled back creates no queue', async () => {
    await scene.inTransaction(async (producer) => {
      await producer.query('savepoint first', []);
      await addJob(producer, { queue: `${scene.queue}/a` });
      await addJob(producer, { queue: `${scene.queue}/b` });
      await producer.query('rollback to savepoint first', []);
      await addJob(producer, { queue: `${scene.queue}/a` });
    });
    expect(await countQueues()).toBe(1);
  });

  test('the first job gets the same settings as the second', async () => {
    await addJob(sql, { queue: scene.queue });
    await addJob(sql, { queue: scene.queue });
    const { rows } = await pool.query(
      `select distinct max_attempts, max_errors, retry_until - run_at
       from leasehold.job_state where queue = $1`,
      [scene.queue],
    );
    expect(rows).toHaveLength(1);
  });

  test('a transaction can claim the first job that it has added', async () => {
    await addJob(sql, { queue: 'another' });
    await scene.inTransaction(async (on) => {
      const id = await addJob(on, { queue: scene.queue });
      expect(await claimJob(on, scene.queue)).toMatchObject({ job_id: id });
    });
  });

  test('leasehold.require_room_for_queues rejects the job, and not only the commit', async () => {
    await scene.inTransaction(async (on) => {
      await on.query(
        'update leasehold.installation set max_queues = (select count(*) + 1 from leasehold.queues)',
        [],
      );
      await addJob(on, { queue: `${scene.queue}/a` });
      await expect(addJob(on, { queue: `${scene.queue}/b` })).rejects.toThrow('cannot be created');
      await on.query('rollback', []);
    });
  });
});
