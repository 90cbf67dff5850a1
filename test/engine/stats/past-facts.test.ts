/** Charts and lists that look back must not move or lose what happened. */
import { expect, test } from 'vitest';

import type { PastDashboard } from '../../../shared/api/history.ts';
import { callSql } from '../../../shared/database/call-sql.ts';
import { listErrors } from '../../../shared/stats/stats.ts';
import { advanceClock, advanceClockTo } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { addJob, claimJob } from '../../support/sql/lease-core.ts';
import { failAs } from '../../support/sql/job-states.ts';
import { waitForStableLog } from '../../support/stable-log.ts';

const { sql, pool } = await useDatabase({ clock: 'shared' });
const queue = 'small';

test('an error keeps its first time when its job is retried and dies again', async () => {
  const id = await addJob(sql, { queue });
  const die = async () => {
    await failAs(sql, await claimJob(sql, queue), 'permanent');
    await waitForStableLog(sql);
    return (await listErrors(sql, { range: '1h' })).groups[0];
  };
  const first = await die();
  await advanceClock(pool, '5 min');
  await callSql(sql, 'retry', { job_ids: [id], reason: 'Fixed.', actor: 'maria' });
  const second = await die();
  expect(second?.first_at).toBe(first?.first_at);
  expect(second?.last_at).not.toBe(first?.last_at);
});

test('a backlog begins when its jobs were added, not at the start of that minute', async () => {
  await advanceClockTo(pool, `select date_trunc('minute', now()) + interval '95 seconds'`);
  for (let count = 0; count < 3; count++) await addJob(sql, { queue });
  const { rows } = await pool.query(
    `select leasehold.read_backlog(10, date_trunc('minute', now()), 4, null) -> 'series' as series`,
  );
  expect(rows).toEqual([{ series: [0, 0, 0, 3] }]);
});

test('jobs that started at once are no backlog, although the same minute has one later', async () => {
  await advanceClockTo(pool, `select date_trunc('minute', now()) + interval '65 seconds'`);
  for (let count = 0; count < 3; count++) {
    await addJob(sql, { queue });
    await claimJob(sql, queue, 'w', 600);
  }
  await advanceClock(pool, '30 s');
  for (let count = 0; count < 3; count++) await addJob(sql, { queue });
  const { rows } = await pool.query(
    `select leasehold.read_backlog(10, date_trunc('minute', now()), 4, null) -> 'series' as series`,
  );
  expect(rows).toEqual([{ series: [0, 0, 0, 3] }]);
});

test(
  'the past of a small queue is counted behind thousands of newer jobs',
  { tags: 'slow' },
  async () => {
    await addJob(sql, { queue });
    await advanceClock(pool, '1 s');
    await pool.query(
      `select count(*) from generate_series(1, 2100) n, leasehold.enqueue(leasehold.new_job_id(), 'big', 'fill', to_jsonb(n))`,
    );
    await advanceClock(pool, '1 s');
    const { rows } = await pool.query<{ past: PastDashboard }>(
      `select leasehold.dashboard_at(now(), '{"queue": "small"}', 50, null) as past`,
    );
    expect(rows[0]?.past).toMatchObject({ counts: { queued: 1 }, capped: false });
  },
);
