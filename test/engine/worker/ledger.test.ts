/** What a worker learns from its claims, calls and reports. */
import { assert, expect, test } from 'vitest';

import { Ledger } from '../../../shared/worker/ledger.ts';
import type { LedgerOptions } from '../../../shared/worker/ledger.ts';
import { ManualClock } from '../../support/manual-clock.ts';

const JOB = { attempt: 1, max_attempts: 3, ordering_key: null, recovered: false };

function beginClaim(options: Partial<LedgerOptions> = {}) {
  const time = new ManualClock();
  const ledger = new Ledger(time, { concurrency: 4, getQueue: () => ({}) as never, ...options });
  ledger.wake('a', { weight: 4, is_limited: false });
  const claim = ledger.beginClaim();
  assert(claim);
  const end = (...jobs: object[]) =>
    ledger.endClaim(claim, { jobs, sentAt: time.now() } as never, jobs.length);
  return { time, ledger, queue: claim.queue, end };
}

test('an empty claim is repeated only if a wake-up came meanwhile', () => {
  for (const isWoken of [true, false]) {
    const { ledger, end } = beginClaim();
    if (isWoken) ledger.wake('a');
    end();
    expect(ledger.beginClaim() !== undefined).toBe(isWoken);
  }
});

test('a queue pays for shared slots by its weight, and keeps its turn if it gets none', () => {
  const paid = [[JOB], []].map((jobs) => {
    const { queue, end } = beginClaim({ mode: 'shared' });
    end(...jobs);
    return queue.virtualTime;
  });
  expect(paid).toEqual([0.25, 0]);
});

test('one last attempt or one child marks its whole claim', () => {
  const marks = [{ stops_at_crash: true }, { origin: { parent_id: 'p' } }, {}].map((fields) => {
    const { queue, end } = beginClaim();
    end(JOB, { ...JOB, ...fields });
    return queue.lastJobs;
  });
  expect(marks).toEqual(['last_attempts', 'children', 'plain']);
});

test('a report wakes its queue only if the job may have held back another', () => {
  const wakes = [{ ordering_key: 'k' }, { recovered: true }, {}].map((fields) => {
    const { ledger, queue, end } = beginClaim();
    end({ ...JOB, ...fields });
    ledger.beginReport(queue);
    return ledger.endReport(queue, { ...JOB, ...fields } as never);
  });
  expect(wakes).toEqual([true, true, false]);
});

test('the time of calls is averaged, and measured again after the queue was idle', () => {
  const { ledger, queue, end } = beginClaim();
  end(JOB, JOB);
  ledger.endCall(queue, 10);
  ledger.endCall(queue, 30);
  expect(queue.callMs).toBe(20);
  ledger.wake('a');
  expect(queue.callMs).toBeUndefined();
});
