import { expect, test } from 'vitest';

import type { OnError } from '../../../shared/handlers/context.ts';
import { Escalate, PermanentError, Snooze } from '../../../shared/jobs/errors.ts';
import { JOB_ID, scriptedRun } from '../../support/scripted-run.ts';

/** Runs a job that throws this. Returns how it ended, and the calls of `onError`. */
async function runThrowing(thrown: unknown) {
  const run = scriptedRun();
  const calls: unknown[] = [];
  const onError = (...call: unknown[]): void => void calls.push(call);
  const { outcome } = await run.start(() => Promise.reject(thrown as Error), { onError });
  return { outcome, calls };
}

test.each([
  ['an error that is retried', new Error('boom'), 'retrying'],
  ['a permanent error', new PermanentError('No.', { code: 'card_declined' }), 'retrying'],
  ['something else than an error', null, 'retrying'],
])('`onError` gets %s, with its job', async (_name, thrown, outcome) => {
  const job = { id: JOB_ID, type: 't', queue: 'q', attempt: 2, maxAttempts: 5, willRetry: true };
  expect(await runThrowing(thrown)).toEqual({ outcome, calls: [[thrown, job]] });
});

test.each([
  ['a job that waits', new Snooze('1 min'), 'snoozed'],
  ['a job that asks a person', new Escalate('Which address?'), 'escalated'],
])('`onError` is not called for %s', async (_name, thrown, outcome) => {
  expect(await runThrowing(thrown)).toEqual({ outcome, calls: [] });
});

test.each<[string, OnError]>([
  [
    'throws',
    () => {
      throw new Error('The tracker is away.');
    },
  ],
  ['rejects', () => Promise.reject(new Error('The tracker is away.'))],
])('an error tracker that %s changes nothing', async (_how, onError) => {
  const run = scriptedRun();
  const ended = await run.start(() => Promise.reject(new Error('boom')), { onError });
  expect(ended).toMatchObject({ outcome: 'retrying' });
  expect(run.calls.fail).toMatchObject([{ error: { message: 'boom' } }]);
  expect(run.log.events).toContain('on_error_failed');
});
