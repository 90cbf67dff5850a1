import { expect, test } from 'vitest';

import { RESPONSE_BODY_MS } from '../../../shared/lib/limits.ts';
import { Secret } from '../../../shared/lib/secret.ts';
import type { PublishedEvent } from '../../../shared/outbox/events.ts';
import { createHttpPublisher } from '../../../shared/outbox/publish.ts';
import { ManualClock } from '../../support/manual-clock.ts';

const EVENT: PublishedEvent = {
  id: '01900000-0000-7000-8000-000000000001',
  aggregateType: 'order',
  aggregateId: '7',
  version: 1,
  type: 'order.placed',
  schemaVersion: 1,
  payload: undefined,
  payloadJson: undefined,
  headers: {},
  occurredAt: '2030-01-01T00:00:00Z',
  createdAt: '2030-01-01T00:00:00Z',
  attempt: 1,
};

test.each([
  [200, 'published'],
  [400, 'rejected'],
  [503, 'failed'],
])('the status %i counts, even if the body never ends', async (status, outcome) => {
  const time = new ManualClock();
  const startedAt = time.now();
  const silent = new ReadableStream({
    pull: () => new Promise(() => undefined),
    cancel: () => new Promise(() => undefined),
  });
  const publisher = createHttpPublisher({
    url: new URL('https://events.example.com/'),
    format: 'structured',
    source: '/shop',
    keys: [new Secret(`whsec_${btoa('the event key of these tests, v1')}`)],
    outbound: { fetch: async () => new Response(silent, { status }) },
    clock: time,
    timer: time.timer,
  });
  const published = publisher.publish(EVENT, { signal: new AbortController().signal });
  expect(await time.runUntil(published)).toMatchObject({ outcome });
  expect(time.now() - startedAt).toBeLessThanOrEqual(RESPONSE_BODY_MS);
});
