/** The walk of test/jobs/fair-share.test.ts at full size, with a real worker. */
import { afterAll, expect, test } from 'vitest';

import { startWalk } from '../../jobs/support/walk.ts';
import { createTestDatabase } from '../../support/database.ts';

const FOLDERS = 1000;
const timeout = 180_000;

const db = await createTestDatabase({ clock: 'running' });
afterAll(() => db.drop());

test('K.5 a recursive walk of 1,000 folders ends', { timeout }, async () => {
  const { jobs, root } = await startWalk(db, 'walk', FOLDERS);
  expect(await jobs.result(root.id, { timeout: '3 min' })).toBe(FOLDERS);
});
