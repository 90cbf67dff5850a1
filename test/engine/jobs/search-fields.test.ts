import { expect, test } from 'vitest';

import { defineJob, unchecked } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { useDatabase } from '../../support/fixture.ts';

const { pool } = await useDatabase();
const sync = defineJob({ type: 'sync', schema: unchecked() });
const TENANTS = ['acme', 'Acme', 'acme-labs', 'not acme', 'acme.eu', 'Müller'];

test.each([
  ['tenant:acme', ['Acme', 'acme']],
  ['tenant:acme-labs', ['acme-labs']],
  ['tenant:labs', []],
  ['tenant:müller', ['Müller']],
  ['tenant:muller', []],
  ['muller', ['Müller']],
  ['labs', ['acme-labs']],
])('a field matches its whole value, and a bare word any word: %s', async (search, expected) => {
  const jobs = leasehold({ database: pool, jobs: [sync] });
  const added = await jobs.enqueue(TENANTS.map((tenant) => sync.job({ tenant })));
  const found = (await jobs.list({ search })).jobs;
  const names = found.map((job) => TENANTS[added.findIndex(({ id }) => id === job.id)]);
  expect(new Set(names)).toEqual(new Set(expected));
});
