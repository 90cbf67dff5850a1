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
  ['since:30 min refund', { from: '2026-03-01T11:30:00.000Z', search: 'refund' }],
  ['queue: mails 30 days', { queue: 'mails', search: '30 days' }],
  ['no_route: The carrier…', { search: 'no_route:"The carrier"' }],
  ['crates: 6, customer: Tom Robinson', { search: 'crates:6 customer:"Tom Robinson"' }],
  ['{"type": "tea", "to": {"n": 1}}', { search: '"type":"tea" "n":1' }],
  ['robinson, <tom@old.invalid> "a,"', { search: 'robinson tom@old.invalid "a,"' }],
  ['https://a.example/x?y=1', { search: 'https://a.example/x?y=1' }],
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
