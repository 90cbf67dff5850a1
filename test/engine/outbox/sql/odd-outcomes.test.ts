import { expect, test } from 'vitest';

import { callValue } from '../../../../shared/database/call-sql.ts';
import type { PublishOutcome } from '../../../../shared/outbox/publish.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { appendRounds, relay, sameShard } from '../support/outbox.ts';
import { scriptedPublisher } from '../support/scripted-publisher.ts';

const db = await useDatabase();

const error = { code: 'x', message: 'X.' };
const ODD: readonly unknown[] = [
  {
    outcome: 'failed',
    error: { code: '\u0000', message: `\ud800${'m'.repeat(9000)}` },
    retryAfterMs: 60_000,
  },
  { outcome: 'failed' },
  { outcome: 'failed', error, retryAfterMs: 1e15 },
  { outcome: 'rejected', error: { code: 'c'.repeat(9000), message: '' } },
  { outcome: 'lost', error },
  {},
];

test('any outcome of a publisher is recorded, so the rest of the batch is not sent again', async () => {
  const [good = '', ...odd] = await sameShard(db.pool, ODD.length + 1);
  const ids = await appendRounds(db.sql, [good, ...odd], 1);
  const publisher = scriptedPublisher();
  publisher.script = ({ aggregateId }) =>
    aggregateId === good ? undefined : (ODD[odd.indexOf(aggregateId)] as PublishOutcome);
  expect(await relay(db.sql, publisher)).toMatchObject({ published: 1, quarantined: 1 });
  expect(publisher.sent(good)).toEqual(ids.get(good));
  const [eventId = ''] = ids.get(odd[0] ?? '') ?? [];
  expect(await callValue(db.sql, 'get_outbox_event', { event_id: eventId })).toMatchObject({
    state: 'held',
    last_error: { code: 'unknown', message: expect.stringMatching(/^\ufffdm+…$/) as string },
  });
});
