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

test('a job or a schedule is rejected for a queue of the app in which its type never runs', async () => {
  const job = { type: 'crm.sync', queue: 'emails', payload: null };
  const schedule = { ...job, cron: '0 3 * * *', time_zone: 'UTC' };
  const rejected = { status: 400, body: { problems: [{ path: 'queue' }] } };
  expect(await app.call('POST', '/v1/jobs', { body: job })).toMatchObject(rejected);
  expect(await app.call('PUT', '/v1/schedules/sync', { body: schedule })).toMatchObject(rejected);
  const elsewhere = { ...job, queue: 'partners' };
  expect((await app.call('POST', '/v1/jobs', { body: elsewhere })).status).toBe(201);

  // Jobs in the queue of an earlier version follow their type.
  await app.database.pool.query(
    `insert into leasehold.code_versions (app, hash, types, schedules, queues, first_seen_at, started_at, seen_at)
    values ('', 1, '{"crm.sync": "emails"}', '{}', '{}', now(), now(), now())`,
  );
  expect((await app.call('POST', '/v1/jobs', { body: job })).status).toBe(201);
});
