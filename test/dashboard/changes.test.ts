import { describe, expect, test } from 'vitest';
import {
  changeMemory,
  EMPTY_LIST,
  waitingJobs,
  withChanges,
  withPage,
  type ListKind,
} from '../../functions/dashboard/client/job-list.ts';
import { jobRow, logEvent } from './support.ts';

const ids = (list: { readonly rows: readonly { readonly id: string }[] }): string =>
  list.rows.map(({ id }) => id).join('');

describe('changes from the stream', () => {
  test('an event counts once, even if it comes again with its cursor', () => {
    const memory = changeMemory();
    expect(memory.take({ events: [logEvent('j1')], jobs: [] })).toHaveLength(1);
    const again = memory.take({
      events: [logEvent('j1', { cursor: '9_j1' }), logEvent('j2')],
      jobs: [],
    });
    expect(again.map(({ id }) => id)).toEqual(['j2']);
  });

  test('an older response does not undo a newer change', () => {
    const memory = changeMemory();
    memory.take({ events: [], jobs: [jobRow('a', { state: 'running' })] });
    const mark = memory.mark();
    expect(memory.changedSince(mark)).toEqual([]);
    memory.take({ events: [], jobs: [jobRow('a', { state: 'succeeded' }), jobRow('b')] });
    expect(memory.changedSince(mark).map(({ id, state }) => `${id} ${state}`)).toEqual([
      'a succeeded',
      'b queued',
    ]);
  });

  test('the oldest changes are dropped first, and the latest state of a job is kept', () => {
    const memory = changeMemory(2);
    memory.take({ events: [logEvent('j1')], jobs: [jobRow('a')] });
    memory.take({ events: [logEvent('j2')], jobs: [jobRow('b')] });
    memory.take({ events: [logEvent('j3')], jobs: [jobRow('a'), jobRow('c')] });
    expect(memory.changedSince(0).map(({ id }) => id)).toEqual(['a', 'c']);
    expect(memory.take({ events: [logEvent('j1')], jobs: [] })).toHaveLength(1);
  });
});

describe('a list of jobs', () => {
  const queued: ListKind = {
    holds: ({ state, queue }) => state === 'queued' && queue === 'emails',
    order: (left, right) => right.id.localeCompare(left.id),
  };
  const page = (
    text: string,
    next: string | null,
  ): { rows: ReturnType<typeof jobRow>[]; next: string | null } => ({
    rows: text.split('').map((id) => jobRow(id)),
    next,
  });

  test('shows the newest jobs first, page after page', () => {
    const first = withPage(queued, EMPTY_LIST, page('zyx', 'x'));
    expect(ids(withPage(queued, first, page('wv', null)))).toBe('zyxwv');
  });

  test('adds new jobs in the right place and removes jobs that no longer match', () => {
    const list = withPage(queued, EMPTY_LIST, page('yvt', null));
    const changed = withChanges(queued, list, [
      jobRow('z'),
      jobRow('w'),
      jobRow('s'),
      jobRow('v', { state: 'running' }),
      jobRow('u', { queue: 'other' }),
    ]);
    expect(ids(changed)).toBe('zywts');
  });

  test('shows the current state of a changed job', () => {
    const list = withPage(queued, EMPTY_LIST, page('yv', null));
    const changed = withChanges(queued, list, [jobRow('v', { type: 'email.goodbye' })]);
    expect(changed.rows.map(({ type }) => type)).toEqual(['email.welcome', 'email.goodbye']);
  });

  test('leaves jobs that belong after the loaded part to the next page', () => {
    const list = withPage(queued, EMPTY_LIST, page('yv', 'v'));
    expect(ids(withChanges(queued, list, [jobRow('a'), jobRow('w')]))).toBe('ywv');
  });

  test('is not replaced when a change does not affect it', () => {
    const list = withPage(queued, EMPTY_LIST, page('yv', null));
    expect(withChanges(queued, list, [jobRow('z', { queue: 'other' })])).toBe(list);
  });

  test('shows the jobs that have been dead for the longest time first, when it lists dead jobs', () => {
    const kind = waitingJobs((job) => job.dead?.since, undefined);
    const dead = (id: string, since: string): ReturnType<typeof jobRow> =>
      jobRow(id, {
        dead: {
          reason: 'x',
          error: null,
          since,
          owner: null,
          note: null,
          blocks_ordering_key: false,
          settled: false,
        },
      });
    const list = withPage(kind, EMPTY_LIST, { rows: [dead('b', '1'), dead('a', '3')], next: null });
    expect(ids(withChanges(kind, list, [dead('c', '2'), dead('d', '4')]))).toBe('bcad');
    expect(ids(withChanges(kind, list, [jobRow('b')]))).toBe('a');
  });
});
