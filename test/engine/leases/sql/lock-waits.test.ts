/** A call arrives while its lease is valid, and waits for a lock until the lease has expired. */
import { describe, expect, test } from 'vitest';

import { callRow, callSql } from '../../../../shared/database/call-sql.ts';
import { advanceClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { untilBlocked } from '../../../support/locks.ts';
import { addJob, claimJob } from '../../../support/sql/lease-core.ts';
import type { Lease } from '../../../support/sql/lease-core.ts';

const db = await useDatabase();
const { pool, sql } = db;

const error = { code: 'unknown_type', message: 'No.' };
const chunks = [{ seq: 1, kind: 'log', name: 'info', value: { message: 'Hello.' } }];
const CALLS = {
  heartbeat: (lease) => callRow(sql, 'heartbeat', { ...lease, step: 1 }),
  fail: (lease) => callRow(sql, 'fail', { ...lease, error }),
  decline: (lease) => callRow(sql, 'decline', { ...lease, error }),
  snooze: (lease) => callRow(sql, 'snooze', { ...lease, delay_ms: 1000 }),
  release: (lease) => callRow(sql, 'release', lease),
  append_output: (lease) => callRow(sql, 'append_output', { ...lease, chunks }),
  save_step: (lease) => callRow(sql, 'save_step', { ...lease, name: 'a', state: 'done' }),
} satisfies Record<string, (lease: Lease) => Promise<unknown>>;

/** Makes the call 25 seconds into a lease of 30, and lets it wait 10 seconds for the lock. */
async function callLate(
  lock: string,
  call: () => Promise<unknown>,
  meanwhile?: () => Promise<unknown>,
) {
  await advanceClock(pool, '25 s');
  const other = await pool.connect();
  let answer: Promise<unknown>;
  try {
    await other.query(`begin; ${lock}`);
    answer = call();
    await untilBlocked(pool);
    await advanceClock(pool, '10 s');
    await meanwhile?.();
  } finally {
    await other.query('rollback');
    other.release();
  }
  return await answer;
}

async function claimOneOfTwo(): Promise<Lease> {
  await callSql(sql, 'configure_queue', {
    queue: 'emails',
    settings: { concurrency: 1 },
    actor: 'test',
  });
  await addJob(sql);
  await addJob(sql);
  return await claimJob(sql, 'emails', 'first', 30);
}

const getHolders = () =>
  db.select('select owner from leasehold.job_state where owner is not null and run_at > now()');

describe('a lease that expires while a call waits', () => {
  test.for(Object.entries(CALLS))(
    'S1.3 is lost for %s, and its slot stays with the next job',
    async ([, call]) => {
      const lease = await claimOneOfTwo();
      const lock = `select from leasehold.job_state where owner = 'first' for update`;
      const answer = await callLate(
        lock,
        () => call(lease),
        () => claimJob(sql, 'emails', 'second'),
      );
      expect(answer).toMatchObject({ outcome: 'lease_lost' });
      expect(await getHolders()).toEqual(['second']);
    },
  );

  test.for([
    ['heartbeat', 'job_state'],
    ['save_step', 'steps'],
  ] as const)(
    'S1.3 is not renewed by a %s that had already locked the job',
    async ([name, table]) => {
      const lease = await claimOneOfTwo();
      await callLate(`lock leasehold.${table} in share mode`, () => CALLS[name](lease));
      expect(await getHolders()).toEqual([]);
    },
  );
});
