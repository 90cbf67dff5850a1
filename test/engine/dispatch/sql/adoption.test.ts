import { expect, test } from 'vitest';

import { createStepLab } from '../../../support/sql/step-lab.ts';

const lab = await createStepLab();

test('a check that overlaps the adoption of its database records no rejection', async () => {
  const { pool } = lab.db;
  await pool.query(`select leasehold.check_environment('production')`);
  await lab.overlap(
    (sql) => sql.query(`select leasehold.adopt('preview', false, true)`, []),
    (sql) => sql.query(`select leasehold.check_environment('preview')`, []),
    () => lab.untilBlocked(() => 1),
  );
  const { rows } = await pool.query(
    'select environment as name, rejected from leasehold.installation',
  );
  expect(rows).toEqual([{ name: 'preview', rejected: null }]);
});
