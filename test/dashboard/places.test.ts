import { describe, expect, test } from 'vitest';
import { describe as describeFault } from '../../functions/dashboard/client/problem.ts';
import { jobPath, pathTo, placeOf, queuePath } from '../../functions/dashboard/client/router.ts';
import { rowAfterKey, rowWindow } from '../../functions/dashboard/client/job-list.ts';
import { LeaseholdApiError, toApiError } from '../../shared/client/connection.ts';

describe('addresses of the dashboard', () => {
  test.each([
    ['', '', { page: 'overview', query: {} }],
    ['/', '', { page: 'overview', query: {} }],
    ['/jobs', '?state=dead', { page: 'jobs', query: { state: 'dead' } }],
    ['/jobs/abc', '', { page: 'job', id: 'abc', query: {} }],
    ['/queues/a%2Fb%20c', '', { page: 'queue', id: 'a/b c', query: {} }],
    ['/overview', '', { page: 'unknown', query: {} }],
    ['/elsewhere', '', { page: 'unknown', query: {} }],
    ['/jobs/a/b', '', { page: 'unknown', query: {} }],
    ['/queues/%E0%A4%A', '', { page: 'queue', id: '%E0%A4%A', query: {} }],
  ])('%s%s', (path, search, place) => {
    expect(placeOf(path, search)).toEqual(place);
  });

  test('can be converted back to the same page', () => {
    const path = (text: string): ReturnType<typeof placeOf> => {
      const url = new URL(text, 'http://dashboard.test');
      return placeOf(url.pathname, url.search);
    };
    expect(path(queuePath('a/b?c'))).toMatchObject({ page: 'queue', id: 'a/b?c' });
    expect(path(jobPath('x'))).toMatchObject({ page: 'job', id: 'x' });
    expect(pathTo('overview')).toBe('');
    expect(path(pathTo('jobs', { queue: 'a&b', state: '', tag: undefined }))).toEqual({
      page: 'jobs',
      query: { queue: 'a&b' },
    });
  });
});

describe('the drawn rows of a long list', () => {
  const view = { rows: 10_000, rowHeight: 40, height: 800, extra: 5 };
  test('are the visible ones and a few around them', () => {
    expect(rowWindow({ ...view, scrolled: -200 })).toEqual({ first: 0, end: 25 });
    expect(rowWindow({ ...view, scrolled: 4000 })).toEqual({ first: 95, end: 125 });
    expect(rowWindow({ ...view, scrolled: 400_000 })).toEqual({ first: 9995, end: 10_000 });
    expect(rowWindow({ ...view, rows: 0, scrolled: 0 })).toEqual({ first: 0, end: 0 });
  });

  test.each([
    ['ArrowDown', 4],
    ['j', 4],
    ['k', 2],
    ['PageDown', 9],
    ['PageUp', 0],
    ['Home', 0],
    ['End', 9],
    ['x', undefined],
    ['toString', undefined],
  ])('%s moves from the fourth of ten to %s', (key, row) => {
    expect(rowAfterKey(key, 3, 10, 20)).toBe(row);
  });
});

describe('failed calls', () => {
  test('show the text of a problem, with its remedy', () => {
    const problem = { code: 'forbidden', detail: 'Not allowed.', remedy: 'Read the rule.' };
    expect(describeFault(toApiError(403, new Headers(), JSON.stringify(problem)))).toEqual({
      fields: {},
      what: 'Not allowed.',
      remedy: 'Read the rule.',
    });
  });

  test('a lost connection is not an error of the page', () => {
    const down = new LeaseholdApiError('', { status: 0, code: 'no_response' });
    expect(describeFault(down).what).toBe('The server cannot be reached.');
    expect(describeFault(new RangeError('x')).what).toContain('Something went wrong');
  });
});
