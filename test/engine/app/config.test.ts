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
    LEASEHOLD_SAFETY_SWEEP_MINUTES: '',
  });
  expect(config).toMatchObject({ insertPokes: true, safetySweepMs: 3_600_000 });
  expect(Object.isFrozen(config)).toBe(true);
});

test('needs no settings, because an app can pass its own database and sign-in', () => {
  expect(parseConfig({})).toMatchObject({ authSecret: undefined });
});

test('reports all invalid settings at once', () => {
  const wrong = {
    LEASEHOLD_AUTH_SECRET: 'short',
    LEASEHOLD_SAFETY_SWEEP_MINUTES: 'yes',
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

describe('settings of the wake-up timer', () => {
  test('is on by default, and checks the database once per hour', () => {
    expect(parseConfig(GOOD)).toMatchObject({ timedWakes: true, safetySweepMs: 3_600_000 });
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
