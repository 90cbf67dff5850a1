import { expect, test } from 'vitest';
import { z } from 'zod';

import { callValue } from '../../../../shared/database/call-sql.ts';
import { defineJob } from '../../../../shared/handlers/define-job.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { createTestApp } from '../../../support/app.ts';

const db = await useDatabase();

test.each([
  ['its own length, if it has one', '7 s', 7],
  ['the length of its queue, if it has none', undefined, 12],
] as const)('a handler gets a lease of %s', async (_, lease, expected) => {
  const leases: number[] = [];
  const handler = defineJob({
    queue: 'leased',
    type: 'look',
    schema: z.unknown(),
    ...(lease === undefined ? {} : { lease }),
    run: async () => {
      const { rows } = await app.database.pool.query<{ seconds: number }>(
        'select lease_seconds as seconds from leasehold.job_state where lane = 0',
      );
      leases.push(...rows.map(({ seconds }) => seconds));
    },
  });
  const app = createTestApp(db, { jobs: [handler] });
  await callValue(app.database.sql, 'configure_queue', {
    queue: 'leased',
    settings: { lease_seconds: 12 },
    actor: 'test',
  });
  await app.call('POST', '/v1/jobs', { body: { queue: 'leased', type: 'look', payload: null } });
  await app.call('POST', '/v1/work', { body: { queue: 'leased' } });
  expect(leases).toEqual([expected]);
});
