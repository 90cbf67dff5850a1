import { expect, test } from 'vitest';

import { listChanges } from '../../../shared/api/history.ts';
import { callValue } from '../../../shared/database/call-sql.ts';
import { advanceClock } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { addJob } from '../../support/sql/lease-core.ts';

const { sql, pool } = await useDatabase();

test('an action on many jobs is one change per queue, and pages neither split nor repeat it', async () => {
  const ids: string[] = [];
  for (const queue of 'ababa') ids.push(await addJob(sql, { queue }));
  const [first = '', second = ''] = ids;
  for (const job_id of ids)
    await callValue(sql, 'edit_job', { job_id, run_at: null, priority: 'high', actor: 'maria' });
  await callValue(sql, 'cancel', { job_id: first, actor: 'maria' });
  await advanceClock(pool, '1 min');
  await callValue(sql, 'cancel', { job_id: second, actor: 'maria' });

  const pages: string[][] = [];
  let cursor: string | null = null;
  do {
    const page = await listChanges(sql, { filter: { actor: 'maria' }, limit: 1, cursor });
    pages.push(
      page.changes.map(({ type, count, queue }) => `${type} ${count} ${queue}`).toSorted(),
    );
    cursor = page.next_cursor;
  } while (cursor !== null);
  expect(pages).toEqual([['cancelled 1 b'], ['cancelled 1 a'], ['edited 2 b', 'edited 3 a'], []]);
});
