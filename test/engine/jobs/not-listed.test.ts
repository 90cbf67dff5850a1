/** A job that the app adds, but has forgotten in `leasehold({ jobs })`. */
import { expect, test } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import type { Job, JobContext } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import type { NodeJobs } from '../../../functions/package/node.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const db = await useDatabase();

const forgotten = defineJob({ type: 'forgotten', run: () => 'done' });
const elsewhere = defineJob({ type: 'elsewhere' });
let inJob: (context: JobContext) => Promise<unknown>;
const parent = defineJob({ type: 'parent', run: (_job, context) => inJob(context) });

type Add = (jobs: NodeJobs, job: Job) => Promise<unknown>;
const fromJob =
  (add: (context: JobContext, job: Job) => Promise<unknown>): Add =>
  async (jobs, job) => {
    inJob = (context) => add(context, job);
    await jobs.enqueue(parent);
    expect(await jobs.runDue()).toMatchObject({ succeeded: 1 });
  };

test.each<[string, Add]>([
  ['enqueue', (jobs, job) => jobs.enqueue(job)],
  ['enqueue of a list', (jobs, job) => jobs.enqueue([job.job()])],
  [
    'transaction',
    (jobs, job) => jobs.transaction(db.pool, (tx) => jobs.enqueue(job, undefined, { tx })),
  ],
  ['ctx.enqueue', fromJob((ctx, job) => ctx.enqueue(job))],
  [
    'ctx.finish',
    fromJob((ctx, job) => ctx.finish(db.pool, (tx) => ctx.enqueue(job, undefined, { tx }))),
  ],
  ['ctx.spawn', fromJob((ctx, job) => ctx.spawn('child', [job.job()]))],
])('%s reports it once, but not a job for another service', async (_name, add) => {
  const log = new RecordingLog();
  const jobs = leasehold({ jobs: [parent, elsewhere], database: db.pool, logger: log });
  for (const job of [elsewhere, forgotten, forgotten]) await add(jobs, job);
  expect(log.lines.filter(({ event }) => event === 'job_not_listed')).toEqual([
    {
      level: 'warn',
      event: 'job_not_listed',
      fields: {
        type: 'forgotten',
        advice: expect.stringContaining('Add it to leasehold({ jobs })') as string,
      },
    },
  ]);
});

test('the job runs when a deployment lists it', async () => {
  const options = { database: db.pool, logger: new RecordingLog() };
  const job = await leasehold({ ...options, jobs: [] }).enqueue(forgotten);
  const mended = leasehold({ ...options, jobs: [forgotten] });
  await mended.runDue();
  expect(await mended.result(job)).toBe('done');
});
