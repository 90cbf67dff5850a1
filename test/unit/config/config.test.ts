import { inspect } from 'node:util';
import { describe, expect, test } from 'vitest';

import { parseConfig } from '../../../shared/lib/config.ts';
import { LeaseholdError } from '../../../shared/lib/errors.ts';
import { MAX_SAFETY_SWEEP_MINUTES } from '../../../shared/lib/limits.ts';

const GOOD = {
  LEASEHOLD_AUTH_SECRET: 'a-secret-that-has-thirty-two-bytes',
};

function faults(record: Record<string, unknown>): LeaseholdError {
  try {
    parseConfig(record);
  } catch (error) {
    if (error instanceof LeaseholdError) return error;
  }
  throw new Error('was accepted');
}

test('has defaults, and ignores other variables', () => {
  const config = parseConfig({
    ...GOOD,
    BUCKET: { get: () => undefined },
    PATH: '/bin',
    LEASEHOLD_INSERT_POKES: '',
  });
  expect(config).toMatchObject({ insertPokes: true });
  expect(Object.isFrozen(config)).toBe(true);
});

test('needs no settings, because an app can pass its own database and sign-in', () => {
  expect(parseConfig({})).toMatchObject({ authSecret: undefined });
});

test('reports all invalid settings at once', () => {
  const wrong = {
    LEASEHOLD_AUTH_SECRET: 'short',
    LEASEHOLD_INSERT_POKES: 'yes',
  };
  const { code, problems } = faults(wrong);
  expect(code).toBe('config_invalid');
  expect(problems.map(({ path }) => path)).toEqual(Object.keys(wrong));
});

describe('secrets are never shown', () => {
  test.each([['LEASEHOLD_AUTH_SECRET', 'hunter2']])('in the error about %s (%s)', (name, value) => {
    const error = faults({ ...GOOD, [name]: value });
    expect(inspect(error, { depth: 10, showHidden: true })).not.toContain('hunter2');
  });

  test('in the config itself', () => {
    const config = parseConfig(GOOD);
    const shown = inspect(config, { depth: 10, showHidden: true }) + JSON.stringify(config);
    for (const secret of Object.values(GOOD)) expect(shown).not.toContain(secret);
    expect(String(config.authSecret)).toBe('[redacted]');
  });
});

describe('B.1 settings of the wake clock', () => {
  test('is on by default, and checks the database once per hour', () => {
    expect(parseConfig(GOOD)).toMatchObject({ timedWakes: true, safetySweepMs: 3_600_000 });
    expect(parseConfig({ ...GOOD, LEASEHOLD_TIMED_WAKES: 'off' }).timedWakes).toBe(false);
  });

  test.each([
    ['1', 60_000],
    [String(MAX_SAFETY_SWEEP_MINUTES), MAX_SAFETY_SWEEP_MINUTES * 60_000],
    ['off', undefined],
  ])('LEASEHOLD_SAFETY_SWEEP_MINUTES %s is %s ms', (text, milliseconds) => {
    const config = parseConfig({ ...GOOD, LEASEHOLD_SAFETY_SWEEP_MINUTES: text });
    expect(config.safetySweepMs).toBe(milliseconds);
  });

  test.each(['0', '-1', '1.5', '060', 'on', 'never', ' 5', String(MAX_SAFETY_SWEEP_MINUTES + 1)])(
    'LEASEHOLD_SAFETY_SWEEP_MINUTES %j is refused',
    (text) => {
      expect(faults({ ...GOOD, LEASEHOLD_SAFETY_SWEEP_MINUTES: text }).problems).toMatchObject([
        { path: 'LEASEHOLD_SAFETY_SWEEP_MINUTES' },
      ]);
    },
  );
});

describe('how long events are stored', () => {
  test('has defaults, and takes numbers also as text, up to their limits', () => {
    expect(parseConfig({}).outbox).toEqual({ payloadDays: 30, eventDays: 90, inboxDays: 90 });
    const { outbox } = parseConfig({
      LEASEHOLD_OUTBOX_PAYLOAD_DAYS: 1,
      LEASEHOLD_OUTBOX_EVENT_DAYS: '36500',
      LEASEHOLD_INBOX_DAYS: '1',
    });
    expect(outbox).toEqual({ payloadDays: 1, eventDays: 36_500, inboxDays: 1 });
  });

  test.each([
    ['LEASEHOLD_OUTBOX_PAYLOAD_DAYS', '0'],
    ['LEASEHOLD_OUTBOX_EVENT_DAYS', '1'],
    ['LEASEHOLD_OUTBOX_EVENT_DAYS', '20'],
    ['LEASEHOLD_INBOX_DAYS', '36501'],
  ])('%s must not be %s', (name, value) => {
    expect(faults({ [name]: value }).problems.map(({ path }) => path)).toEqual([name]);
  });
});
