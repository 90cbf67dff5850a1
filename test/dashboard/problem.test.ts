import { expect, test } from 'vitest';

import { describe } from '../../functions/dashboard/client/problem.ts';
import { LeaseholdApiError } from '../../shared/client/connection.ts';
import { PROBLEMS } from '../../shared/lib/error-codes.ts';
import { invalidRequest } from '../../shared/lib/errors.ts';

const LABELS = {
  queue: { label: 'Queue' },
  backoff_initial_ms: { label: 'First retry within', unit: 'ms' },
  backoff_max_ms: { label: 'Longest wait' },
};

test('each invalid field is named once, by its label, and the others follow apart', () => {
  const { message, problems } = invalidRequest([
    { path: 'backoff_initial_ms', message: 'must not exceed backoff_max_ms' },
    { path: 'max_snoozes', message: 'must be an integer' },
  ]);
  const details = { ...PROBLEMS.invalid_request, code: 'invalid_request', problems };
  expect(describe(new LeaseholdApiError(message, details), LABELS)).toEqual({
    fields: { backoff_initial_ms: 'First retry within (in ms) must not exceed “Longest wait”.' },
    what: 'Max snoozes must be an integer.',
    remedy: '',
  });
});

test('a field that only the message names is found too, and gets advice that a form can follow', () => {
  const message = 'queue: differs from the definition of "pay". Leave this field out.';
  const error = new LeaseholdApiError(message, { status: 403, code: 'forbidden' });
  expect(describe(error, LABELS).fields).toEqual({
    queue: 'Queue differs from the definition of "pay". Choose the queue of that type.',
  });
});
