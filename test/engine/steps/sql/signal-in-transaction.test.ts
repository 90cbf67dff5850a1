/** A signal in an open transaction of the app. A call that waited for that transaction would never end here. */
import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';

import { callRow } from '../../../../shared/database/call-sql.ts';
import type { Sql } from '../../../../shared/lib/ports.ts';
import type { Lease } from '../../../support/sql/lease-core.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';
import { useDatabase } from '../../../support/fixture.ts';

const db = await useDatabase();
const scene = withQueue(db);
await db.pool.query('create table orders (changes int)');

const WAYS = {
  signal: (sql: Sql, { job_id }: Lease) => callRow(sql, 'signal', { job_id, name: 'go' }),
  signal_by_key: (sql: Sql) =>
    callRow(sql, 'signal_by_key', { queue: scene.queue, dedup_key: 'order', name: 'go' }),
};

describe.each(Object.entries(WAYS))('%s in an open transaction', (_name, send) => {
  const start = () => scene.start({ dedup_key: 'order' });

  test('delays no heartbeat, step or report, and no other signal', async () => {
    const job = await start();
    await scene.inTransaction(async (sql) => {
      await send(sql, job);
      await scene.inTransaction((other) => send(other, job));
      expect((await callRow(db.sql, 'heartbeat', { ...job, step: 1 })).outcome).toBe('held');
      expect((await scene.save(job, 'a')).outcome).toBe('saved');
      expect((await callRow(db.sql, 'complete', job)).outcome).toBe('succeeded');
    });
    expect(await scene.wakes()).toBe(false);
    expect(await scene.stateOf(job)).toBe('succeeded');
  });

  test('does not deadlock with a job that writes the same row and finishes', async () => {
    const job = await start();
    await db.pool.query('insert into orders values (0)');
    const write = (sql: Sql) => sql.query('update orders set changes = changes + 1', []);
    await scene.inTransaction(async (app) => {
      await send(app, job);
      const { writing } = await scene.inTransaction(async (handler) => {
        await write(handler);
        const writing = write(app);
        await scene.untilBlocked(() => 1);
        await callRow(handler, 'complete', { ...job, raise: true });
        return { writing };
      });
      await writing;
    });
    expect(await scene.stateOf(job)).toBe('succeeded');
  });

  test.each(['before', 'after'])('wakes a job that began to wait %s the call', async (when) => {
    const job = await start();
    const wait = async () => expect((await scene.waitFor(job)).outcome).toBe('suspended');
    if (when === 'before') await wait();
    await scene.inTransaction(async (sql) => {
      expect((await send(sql, job)).outcome).toBe(when === 'before' ? 'woken' : 'buffered');
      if (when === 'after') await wait();
      expect(await scene.wakes()).toBe(false);
    });
    expect(await scene.wakes()).toBe(true);
    expect((await scene.waitFor(await scene.claim())).result).toContain('go');
  });

  test('wakes a job whose wait commits after the signal, without having seen it', async () => {
    const job = await start();
    await scene.inTransaction(async (worker) => {
      await scene.waitFor(job, { sql: worker });
      await scene.inTransaction((sql) => send(sql, job));
      expect(await scene.wakes()).toBe(false);
    });
    expect(await scene.wakes()).toBe(true);
  });
});

test('a job that waits for another signal is replayed once, and goes on waiting', async () => {
  const job = await scene.start();
  await scene.waitFor(job);
  await callRow(db.sql, 'signal', { job_id: job.job_id, name: 'other' });
  expect(await scene.wakes()).toBe(true);
  expect(await scene.waitFor(await scene.claim())).toMatchObject({ outcome: 'suspended' });
  expect(await scene.wakes()).toBe(false);
});

test('a signal that is repeated during its transaction is stored once', async () => {
  const { job_id } = await scene.start();
  const signal_id = uuidv7();
  const send = (sql: Sql) => callRow(sql, 'signal', { job_id, name: 'go', signal_id });
  expect((await scene.overlap(send, send)).outcome).toBe('buffered');
  const events = `select count(*)::int from leasehold.job_events where job_id = $1 and type = 'signalled'`;
  expect(await scene.value(events, job_id)).toBe(1);
});
