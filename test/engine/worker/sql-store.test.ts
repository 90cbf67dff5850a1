/** Which writes of a step need the dispatcher. */
import { expect, test } from 'vitest';

import type { Changed } from '../../../shared/jobs/changed.ts';
import { createSqlStore } from '../../../shared/worker/sql-store.ts';

const spawn = (...jobs: object[]) => ({
  routine: 'spawn',
  jobs: jobs.map((job) => ({ queue: 'here', ...job })),
});
const race = (kind: string) => ({ routine: 'end_race', losers: [{ kind: 'sleep' }, { kind }] });

test.each<[string, boolean, object]>([
  ['one child that is due', false, spawn({})],
  ['two children', true, spawn({}, {})],
  ['a child of another app', true, spawn({ queue: 'there' })],
  ['a delayed child', true, spawn({ delay_ms: 1 })],
  ['a child with a start time', true, spawn({ run_at: '2031-01-01' })],
  ['a debounced child', true, spawn({ debounce_key: 'k' })],
  ['a race that a step has lost', false, race('step')],
  ['a race that a join has lost', true, race('join')],
  ['a race that a loop has lost', true, race('loop')],
])('the dispatcher runs after %s: %s', async (_what, expected, write) => {
  const changes: Changed[] = [];
  const deps = {
    sql: { query: () => Promise.resolve([{ outcome: 'saved' }]) },
    config: {},
    feed: { changed: () => undefined },
    handlers: { serves: (queue: string) => queue === 'here', definition: () => ({}) },
  };
  const wake = (changed: Changed) => changes.push(changed);
  await createSqlStore(deps as never, { wake } as never).steps?.write({} as never, write as never);
  expect(changes.some(({ dispatch }) => dispatch)).toBe(expected);
});
