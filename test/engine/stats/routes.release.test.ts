/** The roll-up of more events than one pass takes. */
import { expect, test } from 'vitest';

import { tick } from '../../../shared/dispatch/dispatcher.ts';
import { runTask } from '../../../shared/dispatch/tasks.ts';
import { MAX_ROLL_UP_CALLS_PER_PASS, MAX_ROLL_UP_EVENTS } from '../../../shared/stats/roll-up.ts';
import { useApp } from '../../support/app.ts';
import { addJob } from '../../support/sql/lease-core.ts';
import { waitForStableLog } from '../../support/stable-log.ts';
import { addCompletions } from './support/history.ts';

const app = await useApp({ clock: 'shared' });
const { sql, pool } = app.database;

test('the tick rolls up, and asks for another pass only while it is behind', async () => {
  const count = MAX_ROLL_UP_CALLS_PER_PASS * MAX_ROLL_UP_EVENTS + 1;
  await addCompletions(pool, await addJob(sql, { queue: 'flood' }), count);
  await waitForStableLog(sql);
  await tick(app.deps());
  await app.backgroundDone();
  expect(app.launched.splice(0)).toEqual([{ task: 'maintenance' }]);
  await runTask(app.deps(), { task: 'maintenance' });
  const { rows } = await pool.query(
    `select distinct done::int from leasehold.stats where queue = 'flood'`,
  );
  expect(rows).toEqual([{ done: count }]);
  expect(app.launched).toEqual([]);
});
