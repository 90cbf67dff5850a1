/** An app may have two copies of the package: one runs the job, and the handler throws the errors of the other one. */
import { expect, test } from 'vitest';

import { PermanentError } from '../../../shared/jobs/errors.ts';
import { LeaseholdError } from '../../../shared/lib/errors.ts';
import { scriptedRun } from '../../support/scripted-run.ts';

/** Loads a module a second time, with its own classes. */
const secondCopy = async (file: string): Promise<unknown> =>
  await import(/* @vite-ignore */ `../../../shared/${file}?second-copy`);
const errors = (await secondCopy(
  'jobs/errors.ts',
)) as typeof import('../../../shared/jobs/errors.ts');
const others = (await secondCopy(
  'lib/errors.ts',
)) as typeof import('../../../shared/lib/errors.ts');

test('the second copy has its own classes', () => {
  expect(new errors.PermanentError('no', { code: 'card_declined' })).not.toBeInstanceOf(
    PermanentError,
  );
  expect(new others.LeaseholdError('not_found', 'no')).not.toBeInstanceOf(LeaseholdError);
});

test.each([
  [
    'PermanentError',
    new errors.PermanentError('no', { code: 'card_declined' }),
    'fail',
    { failureClass: 'permanent', error: { code: 'card_declined' } },
  ],
  [
    'TransientError',
    new errors.TransientError('later', { code: 'bank_away' }),
    'fail',
    { failureClass: 'transient' },
  ],
  [
    'RetryAfter',
    new errors.RetryAfter('90 s'),
    'fail',
    { failureClass: 'transient', retryAfterMs: 90_000 },
  ],
  ['Snooze', new errors.Snooze('60 s', 'closed'), 'snooze', { delayMs: 60_000, reason: 'closed' }],
  ['Escalate', new errors.Escalate('Which one?'), 'escalate', { question: 'Which one?' }],
  [
    'LeaseholdError',
    new others.LeaseholdError('database_unavailable', 'away'),
    'fail',
    { failureClass: 'transient' },
  ],
] as const)(
  '%s of another copy of the package keeps its meaning',
  async (_name, thrown, call, report) => {
    const run = scriptedRun();
    await run.start(() => Promise.reject(thrown));
    expect(run.calls[call]).toMatchObject([report]);
  },
);
