/** How writes go through many jobs. The database's responses are scripted, so that no test needs thousands of rows. */
import { expect, test } from 'vitest';

import { cancel as cancelInApp } from '../../../functions/app/actions.ts';
import { cancel } from '../../../shared/actions/cancel.ts';
import type { ActionContext } from '../../../shared/actions/context.ts';
import { deleteJobs, reschedule } from '../../../shared/actions/jobs.ts';
import { changeJobs, findMatching } from '../../../shared/actions/select.ts';
import { mergeChanges } from '../../../shared/jobs/changed.ts';
import type { Changed } from '../../../shared/jobs/changed.ts';
import { webIds } from '../../../shared/lib/web-ports.ts';
import { ManualClock } from '../../support/manual-clock.ts';

const [A, B] = [webIds.uuidv7(), webIds.uuidv7()];
const KEY = { queue: 'q', dedup_key: 'k' };
const values = (...all: unknown[]) => all.map((value) => [{ value }]);
const found = (ids: string[], next_cursor: string | null = null) => ({
  ids,
  errors: [],
  next_cursor,
});

/** Each routine gives its responses in order, and then repeats the last. */
function script(routines: Record<string, object[][]>, statementMs = 0) {
  const clock = new ManualClock();
  const changes: Changed[] = [];
  const query = (text: string) => {
    const responses = routines[/leasehold\.(\w+)/.exec(text)?.[1] ?? ''] ?? values(null);
    clock.jump(statementMs);
    return Promise.resolve(responses.length > 1 ? responses.shift() : responses[0]);
  };
  const changed = (change: Changed) => void changes.push(change);
  const context = { sql: { query }, clock, ids: webIds, changed } as unknown as ActionContext;
  return { context, changes };
}

test.each([
  [0, 20],
  [5000, 2],
])('at %i ms a page, a cancel returns a cursor after %i pages', async (ms, pages) => {
  const { context } = script({ cancel_matching: [[{ count: 3, more: true }]] }, ms);
  expect(await cancel(context, { filter: { tag: 't' } })).toMatchObject({
    count: 3 * pages,
    next_cursor: '0',
  });
});

test('cancelled descendants of one job wake the dispatcher, but are not counted', async () => {
  const { context, changes } = script({
    cancel_batch: values({ outcomes: ['already_ended', 'descendants_cancelled'] }),
  });
  expect(await cancel(context, { jobs: [A, B] })).toMatchObject({ count: 0 });
  expect(changes).toEqual([{ dispatch: true }]);
});

test.each(['cancel_requested', 'already_started'])(
  'of the two jobs of a key, a cancel names the one with %s',
  async (outcome) => {
    const { context } = script({
      find_by_keys: [[B, A].map((job_id) => ({ key: 0, job_id }))],
      cancel_batch: values({ outcomes: ['cancelled', outcome] }),
    });
    expect((await cancel(context, { jobs: [KEY] })).results).toEqual([{ id: A, outcome }]);
  },
);

test('a delete reads all pages, and lists the descendants that stay last', async () => {
  const { context } = script({
    job_queues: [[{ job_id: A, queue: 'q' }]],
    delete_jobs: values(
      { deleted: 1, kept: [], next_cursor: A },
      { deleted: 0, kept: [{ id: B, reason: 'shared' }], next_cursor: null },
    ),
  });
  expect(await deleteJobs(context, { jobs: [A], reason: 'r' })).toEqual({
    count: 1,
    results: [
      { id: A, outcome: 'deleted' },
      { id: B, outcome: 'shared' },
    ],
  });
});

test('a reschedule follows its key to a newer job, and wakes the next job of the tenant', async () => {
  const due = new Date('2031-01-01');
  const { context, changes } = script({
    find_by_key: [[{ job_id: A }], [{ job_id: B }]],
    edit_job: values('not_pending', 'edited'),
    get_job: values({ queue: 'q', ordering_key: 't', run_at: due.toISOString() }),
  });
  expect(await reschedule(context, { job: KEY })).toEqual({ id: B, outcome: 'rescheduled' });
  expect(changes).toEqual([{ queues: ['q'], runAt: [due], dispatch: false }]);
});

test('a later page checks no count, and its cursor counts the earlier pages too', async () => {
  const ids = Array.from({ length: 1001 }, (_, n) => `j${n}`);
  const { context } = script({ find_jobs: values(found(ids)) });
  const selection = { filter: { tag: 't' }, cursor: `1000_${A}`, expected_count: 2001 };
  const write = { changes: [], apply: () => Promise.resolve([]) };
  expect((await changeJobs(context, selection, write)).next_cursor).toBe('2000_j999');
});

test('cancelMany adds up the jobs and undos of all its pages', async () => {
  const ids = Array.from({ length: 1001 }, () => webIds.uuidv7());
  const { context } = script({
    find_jobs: values(found(ids), found(ids.slice(1000))),
    cancel_effects: values({ undos: 5, jobs: {} }, { undos: 2, jobs: {} }),
    cancel_batch: values(
      ...[200, 200, 200, 200, 200, 1].map((size) => ({ outcomes: Array(size).fill('cancelled') })),
    ),
  });
  const matching = { where: { state: 'waiting' } } as const;
  expect(await cancelInApp(context, { matching })).toMatchObject({ count: 1001, undos: 7 });
});

test('a search goes past an empty page', async () => {
  const { context } = script({ find_jobs: values(found([], A), found([B])) });
  expect((await findMatching(context, { tag: 't' }, {})).page.ids).toEqual([B]);
});

test('a transaction sends the wake-ups of each of its calls', () => {
  expect(
    mergeChanges([
      { queues: ['a'], relay: true },
      { queues: ['b'], dispatch: true },
    ]),
  ).toMatchObject({ queues: ['a', 'b'], relay: true, dispatch: true });
});
