/** On 27 March 2027, Greenland's clocks jump from 23:00 to midnight, which is 01:00 UTC. */
import { expect, test } from 'vitest';

import { slotTimes } from '../../../shared/schedules/slots.ts';

const FROM = Date.parse('2027-03-26T12:00Z');
const UNTIL = Date.parse('2027-03-29T12:00Z');

test.each([
  ['30 23 * * *', 'America/Nuuk', '27T01:30 28T01:00 29T00:30'],
  ['0,30 23 * * *', 'America/Nuuk', '27T01:00 27T01:30 28T01:00 29T00:00 29T00:30'],
  ['0 0,23 * * *', 'America/Nuuk', '27T01:00 27T02:00 28T01:00 29T00:00 29T01:00'],
  ['30 0,23 * * *', 'America/Nuuk', '27T01:30 27T02:30 28T01:00 28T01:30 29T00:30 29T01:30'],
  ['30 23 * * SAT', 'America/Nuuk', '28T01:00'],
  ['30 23 * * SUN', 'America/Nuuk', '29T00:30'],
  // An interval follows elapsed time.
  ['*/30 23 * * *', 'America/Nuuk', '27T01:00 27T01:30 29T00:00 29T00:30'],
  ['30 23 * * *', 'Europe/Oslo', '26T22:30 27T22:30 28T21:30'],
])('%s in %s fires at %s', (cron, zone, expected) => {
  const times = slotTimes(cron, zone);
  const forwards: number[] = [];
  for (let at = times.nextAfter(FROM)!; at <= UNTIL; at = times.nextAfter(at)!) forwards.push(at);
  expect(forwards.map((at) => new Date(at).toISOString().slice(8, 16)).join(' ')).toBe(expected);
  expect(times.between(FROM, UNTIL, 100)).toEqual(forwards);
});
