import { expect, test } from 'vitest';

import { defineJob, defineLimit, unchecked } from '../../../functions/package/index.ts';
import { createLab } from './support/lab.ts';

const { createApp } = await createLab();

test('the limit of a batch gets its list, and a batch that waits for it takes no more', async () => {
  const rows = defineLimit({ name: 'rows', rate: { units: 3, per: '1 min', burst: 3 } });
  const ran: number[][] = [];
  const insert = defineJob({
    type: 'insert',
    schema: unchecked<number>(),
    collect: { size: 3, wait: '1 s' },
    limit: (items) => rows.for('all', { cost: items.length }),
    run: ({ payload }) => ran.push(payload),
  });
  const { jobs, pass } = createApp([insert], [rows]);
  await jobs.enqueue([1, 2, 3, 4, 5].map((n) => insert.job(n)));
  await jobs.runDue();
  await pass('2 s');
  await jobs.enqueue(insert, 6);
  expect(ran).toEqual([[1, 2, 3]]);
  await pass('1 min', 3);
  expect(ran.toSorted(([a = 0], [b = 0]) => a - b)).toEqual([[1, 2, 3], [4, 5], [6]]);
});
