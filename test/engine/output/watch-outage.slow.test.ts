import { expect, test } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { LeaseholdError } from '../../../shared/lib/errors.ts';
import type { Sql } from '../../../shared/lib/ports.ts';
import { useDatabase } from '../../support/fixture.ts';

const db = await useDatabase();

test('jobs.watch waits out an outage, but not at its first read', async () => {
  let failures = 1;
  const sql: Sql = {
    query: async (text, values, options) => {
      if (!text.includes('watch_job') || failures === 0)
        return await db.sql.query(text, values, options);
      failures -= 1;
      throw new LeaseholdError('database_unavailable', 'No response.');
    },
  };
  const job = defineJob({ type: 'job' });
  const jobs = leasehold({ jobs: [job], database: () => sql });
  const { id } = await jobs.enqueue(job);
  await expect(jobs.watch(id).next()).rejects.toThrow('No response.');
  const watching = jobs.watch(id);
  await watching.next();
  await jobs.cancel(id);
  failures = 1;
  expect(await watching.next()).toMatchObject({ value: { state: 'cancelled' } });
  expect(failures).toBe(0);
});
