/** Jobs that wait for a limit outlive a change that makes them too large. */
import { expect, onTestFinished, test } from 'vitest';

import { defineJob, defineLimit } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const db = await useDatabase({ clock: 'running' });

function deploy(units: number) {
  const limit = defineLimit({ name: 'api', rate: { units, per: '50 ms' } });
  const job = defineJob({ type: 'ask', limit: () => limit.for('key', { cost: 4 }), run: () => 1 });
  const options = { database: db.pool, version: `v${units}`, logger: new RecordingLog() };
  return { job, jobs: leasehold({ jobs: [job], limits: [limit], ...options }) };
}

test('a deploy that lowers a rate below their cost kills no waiting or delayed job', async () => {
  const old = deploy(8);
  await old.jobs.runDue();
  await old.jobs.enqueue([old.job.job(), old.job.job(), old.job.job()]);
  await old.jobs.enqueue(old.job, undefined, { delay: '300 ms' });
  const running = await deploy(2).jobs.start();
  onTestFinished(() => running.stop());
  await expect
    .poll(() => db.select('select state from leasehold.finished_jobs'), { timeout: 20_000 })
    .toEqual(Array(4).fill('succeeded'));
});
