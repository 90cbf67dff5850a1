import { uuidv7 } from 'uuidv7';
import { describe, expect, test } from 'vitest';
import { callRow } from '../../../../shared/database/call-sql.ts';
import { advanceClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';

const db = await useDatabase();

const begin = (key: string, more: { actor?: string; fingerprint?: string; seed?: string } = {}) =>
  callRow(db.sql, 'begin_request', {
    actor: 'shop',
    key,
    fingerprint: 'f',
    seed: uuidv7(),
    ...more,
  });
const response = { status: 201, headers: { location: '/v1/jobs/1' }, body: '{"id":"1"}' };

describe('leasehold.begin_request and leasehold.end_request', () => {
  test('the first call is new, and a repeat gets the stored response', async () => {
    expect(await begin('a')).toMatchObject({ outcome: 'new' });
    await callRow(db.sql, 'end_request', { actor: 'shop', key: 'a', ...response });
    expect(await begin('a')).toMatchObject({ outcome: 'replay', ...response });
    await callRow(db.sql, 'end_request', { actor: 'shop', key: 'a', ...response, status: 500 });
    expect(await begin('a')).toMatchObject({ outcome: 'replay', ...response });
  });

  test('another request with the same key is a mismatch, but each actor has its own keys', async () => {
    await begin('b');
    expect(await begin('b', { fingerprint: 'other' })).toMatchObject({ outcome: 'mismatch' });
    await callRow(db.sql, 'end_request', { actor: 'shop', key: 'b', ...response });
    expect(await begin('b', { fingerprint: 'other' })).toMatchObject({ outcome: 'mismatch' });
    expect(await begin('b', { actor: 'someone else' })).toMatchObject({ outcome: 'new' });
  });

  test('others are in flight while the first call runs; if it never ends, one of them takes over', async () => {
    const first = await begin('c');
    expect(await begin('c')).toMatchObject({ outcome: 'in_flight' });
    await advanceClock(db.pool, '59 s');
    expect(await begin('c')).toMatchObject({ outcome: 'in_flight' });
    await advanceClock(db.pool, '2 s');
    expect(await begin('c')).toEqual(first);
    expect(await begin('c')).toMatchObject({ outcome: 'in_flight' });
  });

  test('repeating the first call after a lost response is still new', async () => {
    const seed = uuidv7();
    const first = await begin('d', { seed });
    expect(await begin('d', { seed })).toEqual(first);
  });

  test('an error of the service frees the key at once', async () => {
    await begin('e');
    await callRow(db.sql, 'end_request', { actor: 'shop', key: 'e', status: null });
    expect(await begin('e')).toMatchObject({ outcome: 'new' });
  });

  test('of ten calls at the same time, one is new', async () => {
    const outcomes = (await Promise.all(Array.from({ length: 10 }, () => begin('f')))).map(
      (one) => one.outcome,
    );
    expect(outcomes.filter((one) => one === 'new')).toHaveLength(1);
    expect(outcomes.filter((one) => one === 'in_flight')).toHaveLength(9);
  });

  test('a key is 1 to 255 characters', async () => {
    for (const key of ['', 'k'.repeat(256)])
      await expect(begin(key)).rejects.toThrow(/idempotency_key: must be 1 to/);
    expect(await begin('k'.repeat(255))).toMatchObject({ outcome: 'new' });
  });
});
