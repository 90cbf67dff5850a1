import { expect, test } from 'vitest';

import { watchJob } from '../../../functions/app/watch.ts';
import { useApp } from '../../support/app.ts';
import { addJob } from '../../support/sql/lease-core.ts';

const app = await useApp();

test('the watchers of one job share all reads but their first', async () => {
  const deps = app.deps();
  const id = await addJob(deps.sql);
  let reads = 0;
  const query = (text: string, values: unknown[]) => {
    // One statement carries a list of reads.
    if (text.includes('watch_job')) reads += JSON.parse(String(values[0])).length;
    return deps.sql.query(text, values as never);
  };
  const ports = { ...deps, sql: { ...deps.sql, query }, platform: { sharesPromises: true } };
  const watchers = Array.from({ length: 50 }, () => watchJob(ports as never, id));
  const readStates = async () =>
    new Set(await Promise.all(watchers.map(async (one) => (await one.next()).value?.state)));
  expect([await readStates(), reads]).toEqual([new Set(['queued']), 50]);

  await deps.sql.query(`select leasehold.cancel($1, 'test')`, [id]);
  expect([await readStates(), reads]).toEqual([new Set(['cancelled']), 51]);
});
