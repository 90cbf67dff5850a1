/** A caller can make up a cursor that fits its pattern, but that Postgres can't convert. */
import { expect, test } from 'vitest';

import { useApp } from '../../support/app.ts';

const app = await useApp();

const ID = 'ffffffff-ffff-ffff-ffff-ffffffffffff';

test.for([
  ['/v1/outbox/feed?', '#_1', 19],
  ['/v1/events?', '#_j1', 19],
  ['/v1/events?order=newest&', '#_q1', 19],
  ['/v1/changes?', '#_1', 16],
  ['/v1/dead-jobs?', `#_${ID}`, 17],
  ['/v1/escalations?', `#_${ID}`, 17],
  ['/v1/outbox/events?state=pending&', '#', 19],
  ['/v1/outbox/events?state=quarantined&', `#_${ID}`, 19],
  ['/v1/outbox/events?state=published&', `#_${ID}`, 19],
] as const)('%s reads a leading zero and the largest number', async ([path, shape, digits]) => {
  await app.call('POST', '/v1/outbox/events', {
    body: { aggregate_type: 'order', aggregate_id: '1', type: 'order.placed' },
  });
  const read = (number: string) => app.call('GET', `${path}cursor=${shape.replace('#', number)}`);
  expect((await read('08')).status).toBe(200);
  for (const first of ['8', '9'])
    expect((await read(first.padEnd(digits, '9'))).status).toBeOneOf([200, 400]);
});
