/** The payload that takes the most space in the database. */
import { expect, test } from 'vitest';

import { MAX_PAYLOAD_BYTES } from '../../../shared/lib/limits.ts';
import { useApp } from '../../support/app.ts';

const app = await useApp();

const JOB = { queue: 'emails', type: 'email.send', payload: { to: 'ada@example.com' } };

test('a payload at the size limit is stored, whatever it contains', async () => {
  // Each number has two characters as text and twelve bytes as jsonb. Nothing grows more.
  const zeros = Array.from({ length: MAX_PAYLOAD_BYTES / 2 - 1 }, () => 0);
  const { status, body } = await app.call('POST', '/v1/jobs', { body: { ...JOB, payload: zeros } });
  expect(status).toBe(201);
  expect((await app.call('GET', `/v1/jobs/${String(body['id'])}`)).body['payload']).toEqual(zeros);
});
