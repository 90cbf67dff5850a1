/** The walk of test/engine/jobs/fair-share.test.ts at full size, with a real worker. */
import { afterAll, expect, test } from 'vitest';

import { startWalk } from '../../../engine/jobs/support/walk.ts';
import { createTestDatabase } from '../../../support/database.ts';

const FOLDERS = 1000;
const timeout = 180_000;

const db = await createTestDatabase({ clock: 'running' });
afterAll(() => db.drop());

test('a recursive walk of 1,000 folders ends', { timeout }, async () => {
  const { jobs, root } = await startWalk(db, 'walk', FOLDERS);
  expect(await jobs.result(root.id, { timeout: '3 min' })).toBe(FOLDERS);
});

test(
  'after a cancel of its root has returned, no job of the walk starts',
  { timeout },
  async () => {
    const value = async (text: string, ...values: unknown[]) =>
      (await db.pool.query<{ value: string }>(`select (${text}) as value`, values)).rows[0]?.value;
    let starts = 0;
    const underWay = Promise.withResolvers<void>();
    const { jobs, root } = await startWalk(db, 'cancelled', FOLDERS, () => {
      starts += 1;
      if (starts === FOLDERS / 5) underWay.resolve();
    });
    await underWay.promise;
    expect((await jobs.cancel(root.id)).outcome).toBe('cancelled');
    const lastEvent = await value(`nextval('leasehold.job_event_id')`);

    await expect
      .poll(() => value(`select count(*) from leasehold.job_state where queue = 'cancelled'`), {
        timeout,
      })
      .toBe('0');
    const claims = `select count(*) from leasehold.job_events where type = 'claimed' and id > $1`;
    expect(await value(claims, lastEvent)).toBe('0');
  },
);
