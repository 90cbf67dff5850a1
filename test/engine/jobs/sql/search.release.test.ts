/** The search behind more jobs than one call reads. */

import { expect, test } from 'vitest';

import { useDatabase } from '../../../support/fixture.ts';
import { withSearch } from '../support/with-search.ts';

const db = await useDatabase();
const { addScene, addRows, addBacklog, pages } = withSearch(db);

test('unfinished jobs and whole ids come on the first page, and others by cursor', async () => {
  const { refund, running, dead, retrying } = await addScene();
  await addRows(100_000, 1);
  for (const [filter, id] of [
    [{ state: 'queued' }, refund],
    [{ state: 'scheduled' }, retrying],
    [{ state: 'running' }, running],
    [{ state: 'dead' }, dead],
    [{ fingerprint: 'permanent' }, dead],
    [{ fingerprint: 'transient' }, retrying],
    [{ search: refund }, refund],
  ] as const) {
    expect(await pages(filter)).toEqual([[id]]);
  }
  const found = await pages({ queue: 'billing' });
  expect(found[0]).toEqual([]);
  expect(found.flat()).toEqual([refund]);
});

test('a backlog lists each of its jobs once, newest first', async () => {
  await addScene();
  await addBacklog();
  const ids = (await pages({ state: 'queued' })).flat();
  expect(ids).toHaveLength(5101);
  expect(ids).toEqual([...new Set(ids)].sort().reverse());
});
