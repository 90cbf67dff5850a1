/** What the API says about the things that the app declares in its code. */
import { expect, test } from 'vitest';

import { declare } from '../../engine/schedules/support/declare.ts';
import { defineJob } from '../../../shared/handlers/define-job.ts';
import { useApp } from '../../support/app.ts';

const app = await useApp({
  jobs: [
    defineJob({ type: 'email.receipt', queue: 'emails', run: () => null }),
    defineJob({ type: 'crm.sync', run: () => null }),
  ],
});

test('a caller sees only the types of its queues', async () => {
  const { body } = await app.call('GET', '/v1/job-types', { queues: ['emails'] });
  expect(body).toEqual({
    types: [{ type: 'email.receipt', queue: 'emails', own_keys: [], own_settings: [] }],
  });
});

test('a schedule says that it comes from the code', async () => {
  const schedule = { name: 'coded', cron: '0 3 * * *', timeZone: 'UTC', queue: 'q', type: 't' };
  await declare(app.deps().sql, { schedules: [schedule], queues: {} }, { seconds: 60 });
  expect((await app.call('GET', '/v1/schedules/coded')).body).toMatchObject({ from_code: true });
});
