import { expect, test } from 'vitest';

import { callValue } from '../../../../shared/database/call-sql.ts';
import type { Overview } from '../../../../shared/queues/schemas.ts';
import type { Metrics } from '../../../../shared/metrics/metrics.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { addJob } from '../../../support/sql/lease-core.ts';

const MOST_EVENTS = 10_000;
const APART_MS = 10;

const db = await useDatabase();

/** Adds this many completions of one job, a few milliseconds apart, the last one now. */
async function addCompletions(jobId: string, count: number): Promise<void> {
  await db.pool.query(
    `insert into leasehold.job_events (job_id, at, type, actor, fencing_token)
     select $1, now() - (($2::int - n) * $3::int) * interval '1 millisecond', 'completed', 'test', n
     from generate_series(1, $2::int) n`,
    [jobId, count, APART_MS],
  );
}

test('S1.19 metrics count the newest 10,000 events, and say how much time these cover', async () => {
  const jobId = await addJob(db.sql, { queue: 'busy' });
  await addCompletions(jobId, MOST_EVENTS - 1);
  const all: Metrics = await callValue(db.sql, 'metrics', {});
  expect(all.recent.queues['busy']?.transitions).toMatchObject({ completed: MOST_EVENTS - 1 });

  await addCompletions(jobId, MOST_EVENTS);
  const newest: Metrics = await callValue(db.sql, 'metrics', {});
  expect(newest.recent.queues['busy']?.transitions).toEqual({ completed: MOST_EVENTS });
  const coveredMs = Date.parse(newest.at) - Date.parse(newest.recent.from);
  expect(coveredMs).toBeGreaterThanOrEqual((MOST_EVENTS - 1) * APART_MS);
  expect(coveredMs).toBeLessThan((MOST_EVENTS - 1) * APART_MS + 60_000);
});

test('S1.19 with more than 100 queues each is counted less far, and with more than 1,000 some are left out', async () => {
  await db.pool.query('update leasehold.installation set max_queues = 2000');
  await addJob(db.sql, { queue: 'busy' });
  const queues = async (count: number): Promise<void> => {
    await db.pool.query(
      `insert into leasehold.queues (name)
       select 'q' || lpad(n::text, 5, '0') from generate_series(1, $1::int) n on conflict do nothing`,
      [count - 1], // and the busy one
    );
  };
  await queues(100);
  expect(await callValue<'metrics', Metrics>(db.sql, 'metrics', {})).toMatchObject({
    counted_up_to: 1000,
    left_out: 0,
  });
  await queues(125);
  expect(await callValue<'metrics', Metrics>(db.sql, 'metrics', {})).toMatchObject({
    counted_up_to: 800,
    left_out: 0,
  });
  await queues(1000);
  expect(await callValue<'metrics', Metrics>(db.sql, 'metrics', {})).toMatchObject({
    counted_up_to: 100,
    left_out: 0,
  });
  await queues(1001);
  const metrics: Metrics = await callValue(db.sql, 'metrics', {});
  expect(metrics.left_out).toBe(1);
  expect(metrics.queues).toHaveLength(1000);

  // The overview shows 200 queues. The one with waiting jobs comes first.
  const overview: Overview = await callValue(db.sql, 'overview', {});
  expect(overview.queues).toHaveLength(200);
  expect(overview.queues[0]?.name).toBe('busy');
  expect(overview.left_out).toBe(801);
});
