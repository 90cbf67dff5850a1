/** a message of one sender has one effect, however often it arrives. */
import { randomBytes, randomUUID } from 'node:crypto';
import { describe, expect, test } from 'vitest';

import { processOnceIn } from '../../../shared/inbox/inbox.ts';
import { receiveSignedEvent } from '../../../shared/inbox/receive.ts';
import type { SignedEventOutcome } from '../../../shared/inbox/receive.ts';
import { signWebhook } from '../../../shared/lib/webhook.ts';
import { createEventRequest } from '../../../shared/outbox/publish.ts';
import type { HttpFormat } from '../../../shared/outbox/publish.ts';
import { publishedEvent } from '../../proofs/brokers/support/published-event.ts';
import { createNotes, notes } from '../transaction/support/notes.ts';
import { useDatabase } from '../../support/fixture.ts';
import { pgDriver } from '../transaction/support/drivers.ts';

const db = await useDatabase();
await createNotes(db.pool);

const NOW = Date.UTC(2026, 10, 30, 12);
const MINUTE = 60_000;
const key = (): string => `whsec_${randomBytes(32).toString('base64')}`;
const SHOP = { name: 'shop', key: key() };
const BANK = { name: 'bank', key: key() };

interface Message {
  readonly header: (name: string) => string | undefined;
  readonly body: string;
}

/** A request as the publisher of an outbox signs and sends it. */
async function sent(
  sender: typeof SHOP,
  { id = randomUUID() as string, at = NOW, format = 'structured' as HttpFormat, version = 1 } = {},
): Promise<Message> {
  const request = await createEventRequest({
    url: new URL('https://consumer.example/events'),
    event: publishedEvent({ id, version }),
    format,
    source: '/orders',
    keys: [sender.key],
    nowMs: at,
    signal: new AbortController().signal,
  });
  return {
    header: (name) => request.headers.get(name) ?? undefined,
    body: await request.text(),
  };
}

async function received(
  sender: typeof SHOP,
  message: Message,
  nowMs = NOW,
): Promise<SignedEventOutcome> {
  return await receiveSignedEvent({ ...message, keys: [sender.key], nowMs });
}

function withHeaders(message: Message, changed: Record<string, string | undefined>): Message {
  return {
    ...message,
    header: (name) => (name in changed ? changed[name] : message.header(name)),
  };
}

describe.each(['structured', 'binary'] as const)('in %s mode', (format) => {
  test('a signed event is accepted with its signed id', async () => {
    const id = randomUUID();
    expect(await received(SHOP, await sent(SHOP, { id, format, version: 7 }))).toMatchObject({
      outcome: 'event',
      event: { id, type: 'order.placed', aggregateType: 'order', aggregateId: '42', version: 7 },
    });
  });

  test('a missing id is answered with 400, and no id is generated', async () => {
    const message = withHeaders(await sent(SHOP, { format }), { 'webhook-id': undefined });
    expect(await received(SHOP, message)).toEqual({
      outcome: 'rejected',
      status: 400,
      reason: 'bad_id',
    });
  });

  test.each([
    ['of 10 KB', 'x'.repeat(10_240)],
    ['that is empty', ''],
    ['with a dot', 'a.b'],
    ['with a space', 'a b'],
    ['with a line break', 'a\nb'],
    ['beyond ASCII', 'ä'],
  ])('an id %s is answered with 400', async (_what, id) => {
    const message = withHeaders(await sent(SHOP, { format }), { 'webhook-id': id });
    expect(await received(SHOP, message)).toEqual({
      outcome: 'rejected',
      status: 400,
      reason: 'bad_id',
    });
  });

  test('a message from ten minutes ago is answered with 401, and so is one from the future', async () => {
    const message = await sent(SHOP, { format });
    expect(await received(SHOP, message, NOW + 10 * MINUTE)).toEqual({
      outcome: 'rejected',
      status: 401,
      reason: 'too_old',
    });
    expect(await received(SHOP, message, NOW - 10 * MINUTE)).toMatchObject({ reason: 'too_new' });
    expect(await received(SHOP, message, NOW + 5 * MINUTE)).toMatchObject({ outcome: 'event' });
  });

  test('the signature of another sender, a changed body and a missing signature are answered with 401', async () => {
    const message = await sent(SHOP, { format });
    const refused = { outcome: 'rejected', status: 401 };
    expect(await received(BANK, message)).toEqual({ ...refused, reason: 'no_match' });
    const changed = { ...message, body: message.body.replace('10', '99') };
    expect(await received(SHOP, changed)).toEqual({ ...refused, reason: 'no_match' });
    const unsigned = withHeaders(message, { 'webhook-signature': undefined });
    expect(await received(SHOP, unsigned)).toEqual({ ...refused, reason: 'missing_headers' });
  });

  test('an event with a different id than the signed one is answered with 400', async () => {
    const message = await sent(SHOP, { format });
    const id = randomUUID();
    const nowMs = NOW;
    const resigned = await signWebhook([SHOP.key], { id, body: message.body, nowMs });
    expect(await received(SHOP, withHeaders(message, { ...resigned }))).toEqual({
      outcome: 'rejected',
      status: 400,
      reason: 'id_mismatch',
    });
  });
});

test('a signed body that is not an event is answered with 400', async () => {
  const body = 'not json';
  const id = randomUUID();
  const signed: Record<string, string> = {
    ...(await signWebhook([SHOP.key], { id, body, nowMs: NOW })),
  };
  const message = { header: (name: string) => signed[name], body };
  expect(await received(SHOP, message)).toEqual({
    outcome: 'rejected',
    status: 400,
    reason: 'bad_event',
  });
});

describe('together with the inbox', () => {
  const driver = pgDriver(db.pool);

  const deliver = async (sender: typeof SHOP, message: Message, nowMs = NOW): Promise<unknown> => {
    const read = await received(sender, message, nowMs);
    if (read.outcome === 'rejected') return read.status;
    const { event } = read;
    const end = await driver.transact(({ transaction, write }) =>
      processOnceIn(transaction, { consumer: 'ledger', sender: sender.name, event }, () =>
        write(`${sender.name} ${event.id}`),
      ),
    );
    return end.outcome;
  };

  test('S4.5 one id has one effect per sender, with new times and signatures or as an old recording', async () => {
    const id = randomUUID();
    expect(await deliver(SHOP, await sent(SHOP, { id }))).toBe('applied');
    const later = await sent(SHOP, { id, at: NOW + MINUTE });
    expect(await deliver(SHOP, later, NOW + MINUTE)).toBe('duplicate');
    expect(await deliver(BANK, await sent(BANK, { id }))).toBe('applied');
    expect(await deliver(BANK, await sent(BANK, { id }))).toBe('duplicate');
    expect(await deliver(SHOP, later, NOW + 11 * MINUTE)).toBe(401);
    expect(await notes(db.pool)).toEqual([`shop ${id}`, `bank ${id}`]);
  });
});
