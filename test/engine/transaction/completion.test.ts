/** The changes of a job are saved exactly once, whatever fails around its commit. */
import { randomUUID } from 'node:crypto';
import type pg from 'pg';
import { describe, expect, test } from 'vitest';

import { callRow } from '../../../shared/database/call-sql.ts';
import {
  attemptsOf,
  claimJob,
  eventTypes,
  expireLease,
  snapshot,
  tryClaim,
} from '../../support/sql/lease-core.ts';
import { useApp } from '../../support/app.ts';
import { untilBlocked } from '../../support/locks.ts';
import { faultyPool } from './support/faulty-pool.ts';
import type { AroundCommit } from './support/faulty-pool.ts';
import { heldLease } from '../../support/held-lease.ts';
import type { Claimed } from '../../support/held-lease.ts';
import { withJobs } from '../../support/with-jobs.ts';
import { createNotes, notes } from './support/notes.ts';

const LEASE_LOST = { name: 'LeaseLost' };

const { app, holderOf, jobs, stored } = withJobs(await useApp({ jobs: [] }));
const db = app.database;
await createNotes(db.pool);

describe('a job that finishes in its own transaction', () => {
  test('a crash before the commit undoes everything, and the next attempt does it all', async () => {
    const first = await heldLease(db.sql);
    const before = await snapshot(db.pool, first.job_id);
    // Ends the connection, as a killed function does.
    const crash = (client: pg.PoolClient): Promise<unknown> =>
      client
        .query('select pg_terminate_backend(pg_backend_pid())')
        .catch(() => Promise.reject(new Error('killed')));
    await expect(finish(first, 'first', { before: crash })).rejects.toThrow('killed');
    expect(await notes(db.pool)).toEqual([]);
    expect(await snapshot(db.pool, first.job_id)).toBe(before);

    await expireLease(db.pool, first.job_id);
    await finish(await claimJob(db.sql, first.queue, 'worker-b'), 'second');
    expect(await notes(db.pool)).toEqual(['second']);
    expect(await eventTypes(db.pool, first.job_id)).toEqual([
      'created',
      'claimed',
      'lease_expired',
      'claimed',
      'completed',
    ]);
  });

  test('a repeat after a lost answer changes nothing, even after another report in between', async () => {
    const lease = await heldLease(db.sql);
    const lose = (): Promise<never> => Promise.reject(new Error('connection lost'));
    await finish(lease, 'work', { after: lose });
    await finish(lease, 'work');
    const failure = { class: 'unknown', error: { code: 'x', message: 'x' } } as const;
    expect(await callRow(db.sql, 'fail', { ...lease, ...failure })).toMatchObject({
      outcome: 'lease_lost',
    });
    await finish(lease, 'work');
    expect(await notes(db.pool)).toEqual(['work']);
    expect(await attemptsOf(db.pool, lease.job_id)).toHaveLength(1);
  });

  test('a repeat during the first commit waits, and saves its changes only if the first one was rolled back', async () => {
    for (const end of ['commit', 'rollback'] as const) {
      const lease = await heldLease(db.sql);
      const isHeld = Promise.withResolvers<void>();
      const decided = Promise.withResolvers<void>();
      const before = (): Promise<void> => {
        isHeld.resolve();
        return decided.promise;
      };
      const first = finish(lease, `first, ${end}`, { before }).catch(() => undefined);
      await isHeld.promise;
      const repeat = finish(lease, `repeat after ${end}`);
      await untilBlocked(db.pool);
      if (end === 'commit') decided.resolve();
      else decided.reject(new Error('crashed'));
      await Promise.all([first, repeat]);
    }
    expect(await notes(db.pool)).toEqual(['first, commit', 'repeat after rollback']);
  });

  test('until the commit no other worker gets the job, even if the lease expires', async () => {
    const lease = await heldLease(db.sql);
    const next = { queue: lease.queue, owner: 'b', claim_id: randomUUID() };
    await finish(lease, 'slow', {
      before: async () => {
        await expireLease(db.pool, lease.job_id);
        expect(await tryClaim(db.sql, next)).toBeUndefined();
      },
    });
    expect(await stored(lease.job_id)).toMatchObject({ state: 'succeeded' });
    expect(await notes(db.pool)).toEqual(['slow']);
  });

  const endLease = {
    expired: (lease: Claimed) => expireLease(db.pool, lease.job_id),
    released: (lease: Claimed) => callRow(db.sql, 'release', lease),
  };
  test.each([
    ['read committed', 'expired'],
    ['repeatable read', 'expired'],
    // An older snapshot that still shows a valid lease causes a serialization failure. The repeat then gets the real answer.
    ['repeatable read', 'released'],
    ['serializable', 'released'],
  ] as const)('a stale worker is rolled back at isolation level %s (%s)', async (level, end) => {
    const stale = await heldLease(db.sql);
    const late = holderOf(stale).finish(db.pool, async (tx) => {
      await tx.query(`set transaction isolation level ${level}`);
      await tx.query(`insert into notes (note) values ('stale')`); // takes the snapshot
      await endLease[end](stale);
      await claimJob(db.sql, stale.queue, 'worker-b');
    });
    await expect(late).rejects.toMatchObject(LEASE_LOST);
    await expect(finish(stale, 'stale')).rejects.toMatchObject(LEASE_LOST);
    expect(await stored(stale.job_id)).toMatchObject({ state: 'running' });
    expect(await notes(db.pool)).toEqual([]);
  });

  test('another worker cannot finish the job with only one half of the lease', async () => {
    const lease = await heldLease(db.sql);
    for (const other of [{ owner: 'worker-b' }, { fencing_token: '999' }]) {
      await expect(finish({ ...lease, ...other }, 'thief')).rejects.toMatchObject(LEASE_LOST);
    }
    expect(await notes(db.pool)).toEqual([]);
  });

  test('the changes of a cancelled job are rolled back', async () => {
    const lease = await heldLease(db.sql);
    expect((await jobs.cancel(lease.job_id, { reason: 'twice' })).outcome).toBe('cancel_requested');
    await expect(finish(lease, 'too late')).rejects.toMatchObject({ why: 'cancelled' });
    expect(await notes(db.pool)).toEqual([]);
  });

  test('a result that cannot be stored is reported, and the changes are kept', async () => {
    for (const result of [10n ** 1000n, 'x'.repeat(5_000_000)]) {
      const lease = await heldLease(db.sql);
      await holderOf(lease).finish(db.pool, async () => result);
      expect(await stored(lease.job_id)).toMatchObject({
        state: 'succeeded',
        result: null,
        result_problem: expect.stringMatching(/^The result /) as string,
      });
    }
  });

  test('later reports of the worker change nothing', async () => {
    const lease = await heldLease(db.sql);
    await finish(lease, 'of the transaction');
    const after = await snapshot(db.pool, lease.job_id);
    expect(await callRow(db.sql, 'complete', { ...lease, result: 'of the worker' })).toMatchObject({
      outcome: 'succeeded',
    });
    expect(await callRow(db.sql, 'heartbeat', { ...lease, step: 9 })).toMatchObject({
      outcome: 'lease_lost',
    });
    expect(await snapshot(db.pool, lease.job_id)).toBe(after);
    expect(await stored(lease.job_id)).toMatchObject({ result: 'of the transaction' });
  });
});

/** The end of one attempt: it saves a note, which is also the result of the job. */
async function finish(lease: Claimed, note: string, around: AroundCommit = {}): Promise<void> {
  await holderOf(lease).finish(faultyPool(db.pool, around), async (tx) => {
    await tx.query('insert into notes (note) values ($1)', [note]);
    return note;
  });
}
