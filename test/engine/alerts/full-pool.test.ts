import { expect, test } from 'vitest';

import { watchProblems } from '../../../shared/alerts/alerts.ts';
import { POOL_EXHAUSTED } from '../../../shared/database/pool.ts';
import type { PollFacts } from '../../../shared/dispatch/platform.ts';
import { useApp } from '../../support/app.ts';
import { advanceClock } from '../../support/clock.ts';

const app = await useApp({ clock: 'shared' });

test('a full pool raises an alert only after two minutes without a break', async () => {
  const deps = app.deps();
  const full = { error: new Error(POOL_EXHAUSTED) };
  const idle = { now: new Date(), queues: [] } as unknown as PollFacts;
  const alerts: number[] = [];
  for (const poll of [full, idle, full, full, full]) {
    watchProblems(deps, poll);
    await app.backgroundDone();
    alerts.push((await app.database.select('select 1 from leasehold.alerts')).length);
    await advanceClock(app.database.pool, '70 s');
  }
  expect(alerts).toEqual([0, 0, 0, 0, 1]);
});
