import { expect, test } from 'vitest';

import type { ApiCaller } from '../../functions/dashboard/client/problem.ts';
import { MAX_REQUESTS, readJobs } from '../../functions/dashboard/client/read-jobs.ts';
import { findJobs, type FoundJobs } from '../../functions/dashboard/client/views/jobs/search.ts';
import { jobRow } from './support.ts';

const { signal } = new AbortController();

/** Serves pages of the given sizes. */
function serve(all: readonly number[], dead: readonly number[] = []): ApiCaller {
  return ((_: string, { cursor = '0', state }: { cursor?: string; state?: 'dead' }) => {
    const [sizes, at] = [state ? dead : all, Number(cursor)];
    const next = at + 1 < sizes.length ? String(at + 1) : null;
    const jobs = Array.from({ length: sizes[at] ?? 0 }, (__, n) =>
      jobRow(`${state} ${at} ${n}`, { state: state ?? 'queued' }),
    );
    return Promise.resolve({ jobs, next_cursor: next, searched_back_to: next });
  }) as ApiCaller;
}

const repeat = (size: number, length: number) => Array.from({ length }, () => size);

test.each([
  ['reads past short pages', [0, 1, 0, 3, 3], 3, [4, '4', false]],
  ['says when it gives up', repeat(0, 99), 3, [0, String(MAX_REQUESTS), true]],
  ['is complete if its last request reaches the end', repeat(0, MAX_REQUESTS), 3, [0, null, false]],
  ['does not give up on full pages', repeat(3, 99), 150, [150, '50', false]],
])('a search %s', async (_, sizes, wanted, expected) => {
  const found = await readJobs(serve(sizes), { limit: 3 }, { signal, wanted });
  expect([found.jobs.length, found.next_cursor, found.gaveUp]).toEqual(expected);
});

test('the search box finds a dead job on a later page, although newer jobs fill the list', async () => {
  const reports: FoundJobs[] = [];
  await findJobs(serve([6, 6], [0, 0, 1]), { search: 'cus_1' }, signal, (found) =>
    reports.push(found),
  );
  expect(reports.find(({ done }) => done)?.jobs[0]?.state).toBe('dead');
});
