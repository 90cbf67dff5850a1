/** How the options of a job combine, and what they default to. */
import { expect, test } from 'vitest';

import { getPauseMs, parseBackoff } from '../../../shared/jobs/backoff.ts';
import type { Backoff } from '../../../shared/jobs/backoff.ts';
import { withDefinedOptions } from '../../../shared/jobs/defined-options.ts';

const HOUR = 3_600_000;
const key = () => 'defined';

test.each<[string, Backoff, number, number]>([
  ['stays the same with a plain duration', '10 s', 0, 10_000],
  ['grows by its factor, less its jitter', { initial: '1 s', factor: 3, jitter: 0.5 }, 0, 6750],
  ['is not capped below its initial value', { initial: '120 min', jitter: 0 }, 0, 2 * HOUR],
  ['obeys RetryAfter up to an hour', '1 s', 9 * HOUR, HOUR],
  ['obeys RetryAfter up to a longer max', { initial: '1 s', max: '120 min' }, 9 * HOUR, 2 * HOUR],
])('a pause %s', (_rule, backoff, retryAfterMs, expected) => {
  const settings = parseBackoff(backoff, (option) => new Error(option));
  expect(getPauseMs(settings, 3, 0.5, retryAfterMs)).toBe(expected);
});

test('the dedup or debounce key of a call replaces both of the definition', () => {
  const debounced = { type: 't', debounce: { key, wait: '1 s' } } as const;
  expect(withDefinedOptions(debounced, {}, { dedup_key: 'k' })).toEqual({ dedup_key: 'k' });
  const call = { debounce_key: 'k' };
  expect(withDefinedOptions({ type: 't', dedupKey: key }, {}, call)).toEqual(call);
});
