/** Dead jobs have given up their dedup key, so several may have had the same one. */
import { expect, test } from 'vitest';

import { defineJob, PermanentError } from '../../../functions/package/index.ts';
import { useApp } from '../../support/app.ts';
import { withJobs } from '../../support/with-jobs.ts';

const sync = defineJob({
  type: 'sync',
  run: () => Promise.reject(new PermanentError('No such account.')),
});
const { jobs, work } = withJobs(await useApp({ jobs: [sync] }));

test('delete reaches every dead job with the key, and no other job', async () => {
  for (const dedupKey of ['ada', 'ada', 'bob']) {
    await jobs.enqueue(sync, undefined, { dedupKey });
    await work('sync');
  }
  await jobs.enqueue(sync, undefined, { dedupKey: 'ada' });
  expect(await jobs.delete({ job: sync, dedupKey: 'ada' })).toMatchObject({
    count: 2,
    outcome: 'deleted',
  });
  expect((await jobs.list(sync)).jobs.map(({ state }) => state)).toEqual(['queued', 'dead']);
});
