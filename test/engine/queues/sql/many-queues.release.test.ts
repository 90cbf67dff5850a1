/** More queues than the metrics and the overview can show. */
import { describe, expect, test } from 'vitest';

import { callValue } from '../../../../shared/database/call-sql.ts';
import { enqueueBatch } from '../../../../shared/jobs/enqueue.ts';
import type { Overview } from '../../../../shared/queues/schemas.ts';
import type { Metrics } from '../../../../shared/metrics/metrics.ts';
import { advanceClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { addJob, claimJob, newJob } from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

async function setLimit(name: 'max_queues' | 'max_retention_days', value: number): Promise<void> {
  await db.pool.query(`update leasehold.installation set ${name} = $1`, [value]);
}

describe('leasehold.chosen_queues', () => {
  test('many queues that only receive jobs do not hide the others from metrics and overview', async () => {
    await setLimit('max_queues', 100_000);
    await callValue(db.sql, 'configure_queue', {
      queue: 'z configured',
      settings: { weight: 2 },
      actor: 'test',
    });
    await addJob(db.sql, { queue: 'z served' });
    await claimJob(db.sql, 'z served', 'w', 600);
    await addJob(db.sql, { queue: 'z waits', delay_ms: 60_000 });
    const jobs = Array.from({ length: 1000 }, (_, at) => newJob({ queue: `!${at}` }));
    await enqueueBatch(db.sql, { jobs, actor: 'test' });
    // These jobs have waited longest.
    await advanceClock(db.pool, '61 s');
    const metrics: Metrics = await callValue(db.sql, 'metrics', {});
    expect(metrics.left_out).toBeGreaterThan(0);
    expect(metrics.queues).toHaveLength(1000);
    expect(metrics.queues.map(({ name }) => name)).toEqual(
      expect.arrayContaining(['z configured', 'z served', 'z waits']),
    );
    const overview: Overview = await callValue(db.sql, 'overview', {});
    expect(overview.queues).toHaveLength(200);
    expect(overview.queues.map(({ name }) => name)).toEqual(
      expect.arrayContaining(['z configured', 'z served']),
    );
  });
});
