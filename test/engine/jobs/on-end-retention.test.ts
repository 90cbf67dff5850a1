import { expect, test } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import type { Duration } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { callRow } from '../../../shared/database/call-sql.ts';
import { advanceAllClocks, NO_GRACE } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const db = await useDatabase();

test('retention keeps a job until its onCancel has finished', async () => {
  const job = defineJob({
    type: 'order',
    run: (_job, ctx) => ctx.waitFor('packed'),
    onCancel: (_job, _why, ctx) => ctx.sleep('rest', '30 days'),
  });
  const jobs = leasehold({
    database: db.pool,
    logger: new RecordingLog(),
    jobs: [job],
    ...NO_GRACE,
  });
  const { id } = await jobs.enqueue(job);
  await jobs.runDue();
  await jobs.cancel(id);
  const retain = async (after: Duration) => {
    await jobs.runDue();
    await advanceAllClocks(db.pool, after);
    await callRow(db.sql, 'retain', { limit: 1000, key_hours: 1 });
    return (await jobs.get(id))?.state;
  };
  expect(await retain('31 days')).toBe('cancelled');
  expect(await retain('2 days')).toBeUndefined();
});
