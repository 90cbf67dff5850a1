import { expect, test } from 'vitest';
import { z } from 'zod';

import { defineJob } from '../../../shared/handlers/define-job.ts';
import { PermanentError } from '../../../shared/jobs/errors.ts';
import { useDatabase } from '../../support/fixture.ts';
import { createFunctionHost } from './support/function-host.ts';

const db = await useDatabase({ clock: 'shared' });

test('a change of the queue settings starts the jobs that waited for their ordering key', async () => {
  const payloads = new Set<unknown>();
  const job = defineJob({
    queue: 'orders',
    type: 'order.bill',
    schema: z.string(),
    run: ({ payload }) => {
      if (payload === 'broken') throw new PermanentError('No.', { code: 'broken' });
      payloads.add(payload);
    },
  });
  const host = createFunctionHost(db, { jobs: [job], sweepMs: null });
  const keys = Array.from({ length: 8 }, (_, i) => `customer-${i}`);
  const jobs = ['broken', 'next'].flatMap((payload) =>
    keys.map((key) => ({
      queue: 'orders',
      type: 'order.bill',
      payload: payload === 'next' ? key : payload,
      ordering_key: key,
    })),
  );
  expect(await host.call('POST', '/v1/jobs/batch', { body: { jobs } })).toMatchObject({
    status: 201,
  });
  await host.pass(60_000, { cron: false });
  expect(payloads.size).toBe(0);
  await host.call('PUT', '/v1/queues/orders', { body: { key_after_death: 'continue' } });
  await host.pass(60_000, { cron: false });
  expect(payloads).toEqual(new Set(keys));
});
