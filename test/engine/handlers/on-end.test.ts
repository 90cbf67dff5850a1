/** What `onDead` and `onCancel` learn about the job that has ended. */
import { expect, test } from 'vitest';

import { runOnEnd } from '../../../shared/handlers/on-end.ts';

const echo = (...args: unknown[]) => args.slice(0, 2);
const run = (handler: 'onDead' | 'onCancel', origin: object) =>
  runOnEnd(
    { type: 'mail', onDead: echo, onCancel: echo },
    handler,
    { id: 'own', attempt: 1, maxAttempts: 9 } as never,
    { lease: { origin } } as never,
  );

test.each([
  [{ reason: 'expired', actor: 'leasehold' }, { reason: 'expired' }],
  [
    { reason: 'expired', actor: 'ann' },
    { reason: 'cancelled', message: 'expired' },
  ],
  [{ reason: null, actor: 'leasehold' }, { reason: 'cancelled' }],
  [
    { reason: 'replaced', actor: 'ann', by: 'b' },
    { reason: 'replaced', replacedBy: 'b' },
  ],
])('onCancel gets %j as %j', async (end, expected) => {
  expect(await run('onCancel', { cancelled_job: { id: 'a', ...end } })).toEqual([
    expect.anything(),
    { ...expected, by: end.actor },
  ]);
});

test('onDead gets the attempts of the dead job, and without an error its reason', async () => {
  const dead_job = { id: 'a', attempt: 2, max_attempts: 3, reason: 'lease_expired', error: null };
  expect(await run('onDead', { dead_job })).toMatchObject([
    { id: 'a', type: 'mail', attempt: 2, maxAttempts: 3 },
    { code: 'lease_expired' },
  ]);
});
