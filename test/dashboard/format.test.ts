import { describe, expect, test, vi } from 'vitest';
import {
  clockTime,
  compareCounts,
  counted,
  duration,
  localInput,
  parseLocalInput,
  stepTitle,
  plural,
  relative,
  wholeNumber,
  words,
} from '../../functions/dashboard/client/parts/format.ts';
import { describeAttempts, describeStop } from '../../shared/jobs/states.ts';
import { span } from '../../shared/lib/durations.ts';

const NOW = Date.parse('2030-05-17T12:00:00Z');
const ago = (seconds: number): string => new Date(NOW - seconds * 1000).toISOString();

describe('times on the dashboard', () => {
  test.each([
    [-5, '0 s'],
    [0, '0 s'],
    [59.9, '59 s'],
    [60, '1 min'],
    [75, '1 min 15 s'],
    [600, '10 min'],
    [3599, '59 min'],
    [18_720, '5 h 12 min'],
    [7200, '2 h'],
    [273_600, '3 d 4 h'],
  ])('%d seconds are shown as %s', (seconds, text) => {
    expect(span(seconds)).toBe(text);
  });

  test('are relative to now, in the past and in the future', () => {
    expect(relative(ago(75), NOW)).toBe('1 min 15 s ago');
    expect(relative(ago(-300), NOW)).toBe('in 5 min');
    expect(relative(ago(0.4), NOW)).toBe('now');
  });

  test('use a suitable unit for the duration of an attempt', () => {
    expect(duration(ago(0.24), ago(0))).toBe('240 ms');
    expect(duration(ago(3.4), ago(0))).toBe('3.4 s');
    expect(duration(ago(100), ago(0))).toBe('1 min 40 s');
    expect(duration(ago(0), ago(5))).toBe('0 ms');
  });

  test('include the day if it is not today, and the year if it is another year', () => {
    const local = (text: string): number => new Date(text).getTime();
    const now = local('2030-05-17T14:03:22');
    const at = (text: string): string => new Date(local(text)).toISOString();
    expect(clockTime(at('2030-05-17T09:08:07'), now)).toBe('09:08:07');
    expect(clockTime(at('2030-03-12T14:03:00'), now)).toBe('12 Mar 14:03');
    expect(clockTime(at('2029-03-12T14:03:00'), now)).toBe('12 Mar 2029 14:03');
    expect(localInput(now)).toBe('2030-05-17T14:03:22');
  });
});

describe('counts and names', () => {
  test('have separators, and show when there are more', () => {
    expect(wholeNumber(1_234_567)).toBe('1,234,567');
    expect(counted({ count: 1000, capped: true })).toBe('1,000+');
    expect(plural(1, 'job')).toBe('1 job');
    expect(plural(2, 'job')).toBe('2 jobs');
    expect(plural(1, 'job', 'jobs', true)).toBe('1+ jobs');
    expect(words('attempts_used_up')).toBe('attempts used up');
  });
});

test.each([
  ['2030-10-27T00:30Z', '2030-10-27T02:45', '2030-10-27T00:45Z'],
  ['2030-10-27T01:30Z', '2030-10-27T02:45', '2030-10-27T01:45Z'],
  ['2030-10-27T01:30Z', '2030-10-26T02:45', '2030-10-26T00:45Z'],
  ['2030-10-27T01:30Z', '', ''],
])('in Berlin, an input that showed %s and now has "%s" means "%s"', (shown, text, meant) => {
  vi.stubEnv('TZ', 'Europe/Berlin');
  expect(parseLocalInput(text, Date.parse(shown))).toBe(Date.parse(meant));
});

test('a join gets a name for people, but a step that is called "joined" keeps its own', () => {
  const own = ['joined', 'pages/7/joined'];
  expect(['mails/joined', ...own].map(stepTitle)).toEqual(['Wait for mails', ...own]);
  expect(['quote/settled', 'pages/7/settled'].map(stepTitle)).toEqual([
    'Wait for late requests from quote',
    'pages/7/settled',
  ]);
});

test.each([
  ['attempts_used_up', 15, '15 of 15: attempts used up'],
  ['attempts_used_up', 1, '1: a step used up its own attempts'],
  ['unknown_failures_used_up', 3, '3: reached its error limit (maxErrors)'],
  ['lease_expired', 2, '2: crashed, with no retries left'],
])('the count of attempts agrees with the reason %s after %i', (reason, attempt, text) => {
  const job = { state: 'dead', attempt, max_attempts: 15 };
  expect(`${describeAttempts(job)}: ${describeStop(reason, job)}`).toBe(text);
  expect(describeAttempts({ ...job, state: 'running' })).toBe(`${attempt} of 15`);
});

test.each([
  [0, '100% fewer than yesterday'],
  [5, 'Same as yesterday'],
  [10, '100% more than yesterday'],
  [854, 'Up from 5 yesterday'],
])('%i jobs today, after 5 yesterday, is shown as "%s"', (count, text) => {
  expect(compareCounts(count, 5, 'yesterday')).toBe(text);
});
