import { Webhook } from 'standardwebhooks';
import { describe, expect, test } from 'vitest';

import { SIGNATURE_TOLERANCE_SECONDS } from '../../../shared/lib/limits.ts';
import { decodeWebhookKey, signWebhook, verifyWebhook } from '../../../shared/lib/webhook.ts';
import type { SignedHeaders, VerifyOutcome } from '../../../shared/lib/webhook.ts';

/** The example from the Standard Webhooks specification. */
const KEY = 'whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw';
const OTHER_KEY = `whsec_${btoa('another key of thirty-two bytes!')}`;
const MESSAGE = {
  id: 'msg_p5jXN8AQM9LWM0D4loKWxJek',
  body: '{"test": 2432232314}',
  nowMs: 1_614_265_330_000,
};

function verify(
  headers: Partial<SignedHeaders>,
  keys: readonly string[] = [KEY],
  message: { readonly body: string; readonly nowMs: number } = MESSAGE,
): Promise<VerifyOutcome> {
  const byName = new Map(Object.entries(headers));
  return verifyWebhook(keys, { ...message, headers: (name) => byName.get(name) });
}

test('signs the example of the specification correctly', async () => {
  expect(await signWebhook([KEY], MESSAGE)).toEqual({
    'webhook-id': MESSAGE.id,
    'webhook-timestamp': '1614265330',
    'webhook-signature': 'v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=',
  });
});

/** The same message, signed by the reference implementation. */
const signed: SignedHeaders = {
  'webhook-id': MESSAGE.id,
  'webhook-timestamp': '1614265330',
  'webhook-signature': new Webhook(KEY).sign(MESSAGE.id, new Date(MESSAGE.nowMs), MESSAGE.body),
};

describe('verifying a signature', () => {
  test('accepts either of the two current keys', async () => {
    expect(await verify(signed, [OTHER_KEY, KEY])).toEqual({ outcome: 'verified', id: MESSAGE.id });
    expect((await verify(signed, [KEY, OTHER_KEY])).outcome).toBe('verified');
    expect(await verify(signed, [OTHER_KEY])).toEqual({ outcome: 'rejected', reason: 'no_match' });
  });

  test('accepts one valid signature among several', async () => {
    const list = `v1a,abc v1,nonsense ${signed['webhook-signature']}`;
    expect((await verify({ ...signed, 'webhook-signature': list })).outcome).toBe('verified');
  });

  test.each<[string, Partial<SignedHeaders>, string]>([
    ['another body', signed, 'no_match'],
    ['no headers', {}, 'missing_headers'],
    ['another id', { ...signed, 'webhook-id': 'msg_2' }, 'no_match'],
    ['an id with a dot', { ...signed, 'webhook-id': 'a.1' }, 'malformed_headers'],
    ['a time with letters', { ...signed, 'webhook-timestamp': '1614265330x' }, 'malformed_headers'],
    ['another time', { ...signed, 'webhook-timestamp': '1614265331' }, 'no_match'],
    ['another version', { ...signed, 'webhook-signature': 'v2,abc' }, 'no_match'],
  ])('refuses %s', async (name, headers, reason) => {
    const body = name === 'another body' ? '{"test": 1}' : MESSAGE.body;
    expect(await verify(headers, [KEY], { ...MESSAGE, body })).toEqual({
      outcome: 'rejected',
      reason,
    });
  });

  test.each([
    [SIGNATURE_TOLERANCE_SECONDS, 'verified'],
    [-SIGNATURE_TOLERANCE_SECONDS, 'verified'],
    [SIGNATURE_TOLERANCE_SECONDS + 1, 'too_old'],
    [-SIGNATURE_TOLERANCE_SECONDS - 1, 'too_new'],
  ])('%i seconds later: %s', async (seconds, expected) => {
    const outcome = await verify(signed, [KEY], {
      ...MESSAGE,
      nowMs: MESSAGE.nowMs + seconds * 1000,
    });
    expect('reason' in outcome ? outcome.reason : outcome.outcome).toBe(expected);
  });
});

test.each([
  '',
  'MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw',
  'whsec_',
  'whsec_short',
  'whsec_!!!!',
  'whsec_YWJj',
])('%j is not a key', (key) => {
  expect(decodeWebhookKey(key)).toBeUndefined();
});
