/** Most tests rely on the test clock, so it has its own. */
import { expect, test } from 'vitest';

import { callSql } from '../../../shared/database/call-sql.ts';
import { addBatch, addJob, claimJob, newJob } from '../../support/sql/lease-core.ts';
import {
  advanceAllClocks,
  advanceClock,
  JITTER,
  readClock,
  resumeClock,
  setRandom,
} from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';

const db = await useDatabase();

async function select<Value>(expression: string): Promise<Value | undefined> {
  return (await db.select<Value>(`select ${expression}`))[0];
}

test(
  'a lease outlasts its length in real time, and ends when the test moves the clock',
  { tags: 'slow' },
  async () => {
    await addJob(db.sql);
    await callSql(db.sql, 'configure_queue', {
      queue: 'emails',
      settings: { lease_seconds: 1 },
      actor: 'test',
    });
    const lease = { ...(await claimJob(db.sql)), step: '1' };
    await select('pg_sleep(1.1)');
    expect(await callSql(db.sql, 'heartbeat', lease)).toMatchObject([{ outcome: 'held' }]);
    await advanceClock(db.pool, '1 s');
    expect(await callSql(db.sql, 'heartbeat', lease)).toMatchObject([{ outcome: 'lease_lost' }]);
  },
);

test('all jobs of a large batch are due at once', async () => {
  await addBatch(
    db.sql,
    Array.from({ length: 1000 }, () => newJob({ queue: 'batch' })),
  );
  expect(
    await select(`(select max(run_at) <= now() from leasehold.job_state where queue = 'batch')`),
  ).toBe(true);
});

test('each clock of Postgres, and the default of a column, shows the moved time', async () => {
  const start = `timestamptz '${new Date().toISOString()}'`;
  await advanceAllClocks(db.pool, '3 days');
  const jobId = await addJob(db.sql);
  for (const time of [
    'now()',
    'transaction_timestamp()',
    'statement_timestamp()',
    'clock_timestamp()',
    `(select at from leasehold.job_events where job_id = '${jobId}')`,
  ]) {
    const isMoved = await select(`${time} > ${start} + interval '71 hours'`);
    expect([time, isMoved]).toEqual([time, true]);
  }
});

test('a paused clock keeps the order of statements, and goes on from where it stood', async () => {
  const before = await select<string>('clock_timestamp()::text');
  await select('pg_sleep(0.001)');
  expect(await select(`clock_timestamp() > '${before}'`)).toBe(true);
  const paused = await readClock(db.pool);
  await resumeClock(db.pool);
  await select('pg_sleep(0.1)');
  const passedMs = (await readClock(db.pool)) - paused;
  expect(passedMs).toBeGreaterThanOrEqual(99);
  expect(passedMs).toBeLessThan(3_600_000);
});

test('the jitter is fixed, unless the test asks for chance', async () => {
  const draws = 'array(select distinct random() from generate_series(1, 20))';
  expect(await select(draws)).toEqual([JITTER]);
  await setRandom(db.pool, 'real');
  expect(await select(draws)).toHaveLength(20);
});
