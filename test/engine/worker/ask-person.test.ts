import { expect, test } from 'vitest';

import { Escalate } from '../../../shared/jobs/errors.ts';
import { LeaseholdError } from '../../../shared/lib/errors.ts';
import { MAX_NOTE_CHARS } from '../../../shared/lib/limits.ts';
import { JOB_ID, scriptedRun } from '../../support/scripted-run.ts';

const ask = (question: string) => () => {
  throw new Escalate(question);
};

test('asking a person ends the attempt with the question, not as a failure', async () => {
  const run = scriptedRun();
  expect(await run.start(ask('Which one?'))).toEqual({
    outcome: 'escalated',
    code: 'asked_for_human',
  });
  expect(run.calls.escalate).toEqual([
    { jobId: JOB_ID, owner: 'worker-1', fencingToken: '7', question: 'Which one?' },
  ]);
  expect(run.calls.fail).toEqual([]);
});

test('a question is shortened and can be stored', async () => {
  const run = scriptedRun();
  await run.start(ask(`a\u0000${'b'.repeat(2 * MAX_NOTE_CHARS)}`));
  const [long] = run.calls.escalate.map(({ question }) => question);
  expect(long?.length).toBeLessThanOrEqual(MAX_NOTE_CHARS);
  expect(long).not.toContain('\u0000');
});

test('the report can return cancelled, lease_lost or unknown, like any other', async () => {
  const run = scriptedRun();
  run.script.escalate = async () => ({ outcome: 'cancelled', moreDue: true });
  expect(await run.start(ask('x'))).toEqual({ outcome: 'cancelled', moreDue: true });
  run.script.escalate = async () => ({ outcome: 'lease_lost' });
  expect(await run.start(ask('x'))).toEqual({ outcome: 'lease_lost' });
  run.script.escalate = run.script.heartbeat = async () => {
    throw new LeaseholdError('database_unavailable', 'x');
  };
  const ended = run.start(ask('x'));
  await run.time.advance(60_000);
  expect(await ended).toEqual({ outcome: 'unknown' });
});
