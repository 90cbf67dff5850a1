import { expect, onTestFinished, test } from 'vitest';

import { startCaller } from '../behaviour/support/caller.ts';
import { startWorkerdForm } from '../behaviour/support/workerd-form.ts';
import { createTestDatabase } from '../support/database.ts';

test('a Worker is production by default, and runs no job in a database of another environment', async () => {
  const database = await createTestDatabase({ clock: 'running' });
  await database.pool.query(`select leasehold.adopt('staging', false)`);
  const worker = await startCaller((variables) => startWorkerdForm(variables, database), {});
  onTestFinished(() => worker.form.close());
  const id = await worker.enqueue({
    queue: 'reports',
    type: 'report.csv',
    payload: { rows: [{ city: 'Oslo' }] },
  });
  expect((await worker.poke('reports')).body).toMatchObject({ code: 'environment_mismatch' });
  expect(await worker.job(id)).toMatchObject({ state: 'pending' });

  await database.pool.query(`select leasehold.adopt('production', false)`);
  await worker.poke('reports');
  await worker.reaches(id, 'succeeded');
});
