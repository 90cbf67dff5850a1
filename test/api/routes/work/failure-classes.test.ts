import { describe, expect, test } from 'vitest';

import {
  Escalate,
  PermanentError,
  RetryAfter,
  Snooze,
  TransientError,
} from '../../../../shared/jobs/errors.ts';
import { advanceAllClocksTo } from '../../../support/clock.ts';
import { useScriptedWork } from '../../support/scripted-work.ts';

const scripted = await useScriptedWork();

/** Runs the job until it has ended, and skips the time between attempts. Returns the outcomes. */
async function runUntilEnded(): Promise<unknown[]> {
  const found: unknown[] = [];
  for (;;) {
    await advanceAllClocksTo(scripted.app.database.pool, 'select run_at from leasehold.job_state');
    const { outcome } = (await scripted.work()).body;
    found.push(outcome);
    if (outcome !== 'retrying' && outcome !== 'snoozed') return found;
  }
}

describe('S1.8 the class of an error decides how often a job is tried', () => {
  test.each([
    ['an error without a class: all attempts', new Error('x'), 15, 'attempts_used_up'],
    ['transient: all attempts', new TransientError('x', { code: 'away' }), 15, 'attempts_used_up'],
    [
      'an error with a retry time from the called service: all attempts',
      new RetryAfter('1 s'),
      15,
      'attempts_used_up',
    ],
    [
      'permanent: one attempt',
      new PermanentError('x', { code: 'declined' }),
      1,
      'permanent_failure',
    ],
  ])('%s', async (_name, thrown, attempts, reason) => {
    scripted.behaviours.set('fails', () => Promise.reject(thrown));
    const id = await scripted.enqueue('fails');
    const found = await runUntilEnded();
    expect(found).toHaveLength(attempts);
    expect(found.at(-1)).toBe('dead');
    expect(await scripted.job(id)).toMatchObject({ state: 'dead', dead: { reason } });
  });
});

/** One of our errors, with properties that its handler has changed. */
const withProperties = (error: Error, properties: object): Error =>
  Object.assign(error, properties);
const hostile: PropertyDescriptor = {
  get: () => {
    throw new Error('trap');
  },
};

test.each([
  ['a snooze without a reason', new Snooze('5 s'), 'snoozed'],
  ['a snooze without a valid time', withProperties(new Snooze('5 s'), { after: NaN }), 'retrying'],
  [
    'a snooze that cannot be read',
    Object.defineProperty(new Snooze('5 s'), 'after', hostile),
    'retrying',
  ],
  [
    'a long code',
    withProperties(new TransientError('y', { code: 'x' }), { code: 'c'.repeat(9000) }),
    'retrying',
  ],
  [
    'U+0000 as code',
    withProperties(new TransientError('y', { code: 'x' }), { code: '\u0000' }),
    'retrying',
  ],
  [
    'an unknown class',
    withProperties(new TransientError('y', { code: 'x' }), { failureClass: 'bad' }),
    'retrying',
  ],
  [
    'an invalid retry time',
    withProperties(new RetryAfter('1 s'), { retryAfter: 'soon' }),
    'retrying',
  ],
  [
    'a question that is not text',
    withProperties(new Escalate('x'), { question: undefined }),
    'escalated',
  ],
])('%s is still reported', async (_name, thrown, outcome) => {
  scripted.behaviours.set('bends', () => Promise.reject(thrown));
  const id = await scripted.enqueue('bends');
  expect((await scripted.work()).body).toMatchObject({ outcome });
  expect(await scripted.job(id)).toMatchObject({ attempts: [{ attempt: 1 }] });
});

test('a queue with a handler cannot be changed to pull', async () => {
  const rejected = await scripted.app.call('PUT', '/v1/queues/scripted', {
    body: { delivery: 'pull' },
    scope: 'operate',
  });
  expect(rejected).toMatchObject({ status: 400, body: { problems: [{ path: 'delivery' }] } });
  const answer = await scripted.app.call('PUT', '/v1/queues/scripted', {
    body: { delivery: 'handler' },
    scope: 'operate',
  });
  expect(answer.status).toBe(200);
});
