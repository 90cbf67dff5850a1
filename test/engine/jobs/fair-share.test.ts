/** `fairShare` from the definition of a job to its handler. test/proofs/simulation/fair-share/ proves the bound. */
import { expect, onTestFinished, test } from 'vitest';
import { z } from 'zod';

import { leasehold } from '../../../functions/package/node.ts';
import type { NodeOptions } from '../../../functions/package/node.ts';
import { callValue } from '../../../shared/database/call-sql.ts';
import { defineJob } from '../../../shared/handlers/define-job.ts';
import { PermanentError } from '../../../shared/jobs/errors.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { startWalk } from './support/walk.ts';

const db = await useDatabase({ clock: 'running' });

const app = { database: db.pool, logger: new RecordingLog() };
const fairJob = (type: string) =>
  defineJob({ type, schema: z.object({ tenant: z.string() }), fairShare: ({ tenant }) => tenant });

/** Stores the settings of the queues, as each start does. */
async function declare(options: NodeOptions): Promise<void> {
  await (await leasehold(options).start()).stop();
}

test(
  'a small tenant waits for ten jobs of a large one, and a dead job stops neither',
  { tags: 'slow' },
  async () => {
    const started: string[] = [];
    const report = fairJob('report').implement(({ payload }) => {
      if (started.push(payload.tenant) === 1)
        throw new PermanentError('Broken.', { code: 'broken' });
    });
    const options = { ...app, jobs: [report], queues: { report: { concurrency: 1 } } };
    await declare(options);
    const jobs = leasehold(options);
    await jobs.enqueue(Array.from({ length: 30 }, () => report.job({ tenant: 'large' })));
    await jobs.enqueue(report, { tenant: 'small' });

    const running = await jobs.start();
    onTestFinished(() => running.stop());
    await expect.poll(() => started, { timeout: 25_000 }).toHaveLength(31);
    expect(started.indexOf('small')).toBe(10);
  },
);

test('a recursive walk through the folders of one tenant ends', { tags: 'slow' }, async () => {
  const { jobs, root } = await startWalk(db, 'walk', 40);
  expect(await jobs.result(root.id)).toBe(40);
});

test('keyConcurrency sets the places, and an app that only adds jobs leaves them alone', async () => {
  const job = fairJob('wide');
  const queues = { wide: { keyConcurrency: 40 } };
  await declare({ ...app, jobs: [job.implement(() => null)], queues });
  await declare({ ...app, jobs: [job] });
  expect(await callValue(db.sql, 'queue_document', { queue: 'wide' })).toMatchObject({
    key_mode: 'fair',
    key_concurrency: 40,
    key_after_death: 'continue',
  });
});

test('a job with fair share refuses an ordering key, because it keeps no order', async () => {
  const job = fairJob('ordered');
  const jobs = leasehold({ ...app, jobs: [job] });
  await expect(jobs.enqueue(job, { tenant: 'a' }, { orderingKey: 'k' })).rejects.toThrow(
    'not both',
  );
});

test('a queue cannot mix jobs with and without fair share', () => {
  const jobs = [
    fairJob('mixed').implement(() => null),
    defineJob({ type: 'other', queue: 'mixed' }),
  ];
  expect(() => leasehold({ ...app, jobs })).toThrow('Only some jobs in queue "mixed" have');
});
