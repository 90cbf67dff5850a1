/** Which of several `mapError` hooks decides. */
import { expect, test } from 'vitest';

import { PermanentError } from '../../../shared/jobs/errors.ts';
import { mapError } from '../../../shared/worker/map-error.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const first = new Error('first');
const mapped = new PermanentError('mapped');
const returns = (error: Error) => ({ mapError: () => error });
const throws = (error: Error) => ({ mapError: () => Promise.reject(error) });
const map = (chain: object[], thrown: Error = first, log = new RecordingLog()) =>
  mapError(chain as never, thrown, {} as never, log);

test('the innermost hook that returns another error decides', async () => {
  expect(await map([returns(new Error('outer')), returns(mapped), returns(first)])).toBe(mapped);
});

test('an error that has a class is not mapped again', async () => {
  expect(await map([returns(first)], mapped)).toBe(mapped);
});

test('a hook may throw its answer, and only its bugs are logged', async () => {
  const log = new RecordingLog();
  expect(await map([mapped, new Error('bug'), first].map(throws), first, log)).toBe(mapped);
  expect(log.events).toEqual(['middleware_failed']);
});
