import { expect, test } from 'vitest';

import { useApp } from '../../support/app.ts';

const app = await useApp();

test('a caller sees what its token allows, whatever its scope', async () => {
  const answer = await app.call('GET', '/v1/me', { actor: 'ada', scope: 'work', queues: ['q'] });
  expect(answer).toMatchObject({
    status: 200,
    body: { actor: 'ada', scopes: ['work'], queues: ['q'] },
  });
  expect(Date.parse(String(answer.body['expires_at']))).toBeGreaterThan(Date.now());
  expect((await app.call('GET', '/v1/me')).body['queues']).toBeNull();
  expect((await app.call('GET', '/v1/me', { scope: null })).status).toBe(401);
});
