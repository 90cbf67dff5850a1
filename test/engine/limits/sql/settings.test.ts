/** Changing a limit destroys no work, and no colleague's change. */
import { beforeEach, expect, test } from 'vitest';

import { advanceClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import type { Lease } from '../../../support/sql/lease-core.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';

const db = await useDatabase();
const scene = withQueue(db);

beforeEach(async () => {
  await db.pool.query(`insert into leasehold.limits (id, units, per_ms, burst, concurrency)
    values ('api', 10, 1000, 10, 5)`);
});

const acquire = ({ job_id, fencing_token, owner }: Lease, cost: number) =>
  scene.value(
    `select coalesce(notice ->> 'code', outcome) from leasehold.acquire_limits($1, $2)`,
    owner,
    JSON.stringify([{ job_id, fencing_token, step: '', limits: [{ key_id: 'api:a', cost }] }]),
  );
const set = (values: object, isPartial = false) =>
  scene.value(
    `leasehold.set_limit('api', 'a', $1, p_is_partial => $2) -> 'own'`,
    values,
    isPartial,
  );

test('half a unit per second lets one job start every two seconds', async () => {
  await set({ units: 0.5, per_ms: 1000 });
  await advanceClock(db.pool, '1 s');
  expect(await acquire(await scene.start(), 1)).toBe('acquired');
  await advanceClock(db.pool, '1 s');
  expect(await acquire(await scene.start(), 1)).toBe('suspended');
});

test.for<[string, () => unknown, () => unknown]>([
  ['an override', () => undefined, () => set({ units: 2, per_ms: 1000 })],
  ['a reset', () => set({ units: 50, per_ms: 1000 }), () => set({})],
])('%s that leaves a job too large only rejects later jobs', async ([name, before, change]) => {
  const cost = name === 'a reset' ? 40 : 8;
  await before();
  const old = await scene.start();
  await advanceClock(db.pool, '1 s');
  await change();
  await advanceClock(db.pool, '1 s');
  expect(await acquire(await scene.start(), cost)).toBe('never_fits');
  expect(await acquire(old, cost)).toBe('acquired');
  expect(await scene.value(`leasehold.get_limit('api', 'a') -> 'debt'`)).toBeGreaterThan(0);
});

test('a partial change keeps the other overrides, and completes a rate', async () => {
  await set({ concurrency: 2 }, true);
  expect(await set({ units: 4 }, true)).toEqual({
    units: 4,
    per_ms: 1000,
    burst: 10,
    concurrency: 2,
  });
  expect(await set({ concurrency: null }, true)).toMatchObject({ units: 4, concurrency: null });
});
