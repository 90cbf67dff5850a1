import { expect, test } from 'vitest';
import { matches, withTyped } from '../../functions/dashboard/client/views/jobs/search.ts';
import { jobRow } from './support.ts';

const NOW = Date.parse('2026-03-01T12:00:00Z');

test.each([
  ['error:timeout tag:tenant:acme', { fingerprint: 'timeout', tag: 'tenant:acme' }],
  ['queue:"my mails" customer_id:7 refund', { queue: 'my mails', search: 'customer_id:7 refund' }],
  ['since:2h', { from: '2026-03-01T10:00:00.000Z' }],
  ['since:yesterday', { from: new Date(2026, 2, new Date(NOW).getDate() - 1).toISOString() }],
  [
    'customer: robinson queue: mails "Re: tea"',
    { queue: 'mails', search: 'customer:robinson "Re: tea"' },
  ],
  ['tag:', {}],
])('typing %s sets filters', (text, filter) => {
  expect(withTyped({}, text, NOW)).toEqual(filter);
});

test.each([
  [{ tag: 'vip', ordering_key: 'k', dedup_key: 'd', state: 'scheduled' }, true],
  [{ tag: 'v' }, false],
  [{ ordering_key: 'other' }, false],
  [{ fingerprint: 'timeout' }, false],
  [{ state: 'queued' }, false],
])('a job from the stream matches %j: %s', (filter, expected) => {
  const job = jobRow('a', {
    tags: ['vip'],
    ordering_key: 'k',
    dedup_key: 'd',
    state: 'scheduled',
    waiting_for: 'time',
    run_at: '2026-03-02T00:00:00Z',
  });
  expect(matches(filter, job, NOW)).toBe(expected);
});
