/** An app without `onAlert` still tells of its problems, in its log. */
import { expect, test } from 'vitest';

import { defineJob, PermanentError } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { advanceAllClocks } from '../../support/clock.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const db = await useDatabase();

test('a problem is logged when it begins and when it ends, by one process and without its data', async () => {
  const charge = defineJob({
    type: 'charge',
    run: () => Promise.reject(new PermanentError('ada@example.com', { code: 'ada' })),
  });
  const log = new RecordingLog();
  const startProcess = () => leasehold({ jobs: [charge], database: db.pool, logger: log });
  const pass = async (time) => {
    await advanceAllClocks(db.pool, time);
    for (const _process of [1, 2]) await startProcess().runDue();
    return log.lines.filter(({ event }) => event.startsWith('problem'));
  };
  const { id } = await startProcess().enqueue(charge);
  await startProcess().runDue();
  const fields = { kind: 'dead', severity: 'warning', queue: 'charge', since: expect.any(String) };
  const begun = {
    level: 'warn',
    event: 'problem',
    fields: { ...fields, count: 1, advice: 'Retry or cancel the dead jobs' },
  };
  expect(await pass('1 min')).toEqual([begun]);
  expect(await pass('2 hours')).toEqual([begun]);

  await startProcess().cancel(id, { state: 'dead' });
  const ended = { level: 'info', event: 'problem_ended', fields };
  expect(await pass('1 min')).toEqual([begun, ended]);
  expect(await db.select('select from leasehold.jobs')).toHaveLength(1);
});

test('an app that calls runDue now and then logs no problem for the time in between', async () => {
  const mail = defineJob({ type: 'mail', cron: '* * * * *', run: () => undefined });
  const log = new RecordingLog();
  const jobs = leasehold({ jobs: [mail], database: db.pool, logger: log });
  for (const _run of [1, 2, 3]) {
    await jobs.enqueue(mail);
    await advanceAllClocks(db.pool, '10 min');
    await jobs.runDue();
  }
  expect(log.events).not.toContain('problem');
});

test('a server that starts logs no problem for the backlog that it is about to run', async () => {
  const mail = defineJob({ type: 'mail', run: () => undefined });
  const log = new RecordingLog();
  const jobs = leasehold({ jobs: [mail], database: db.pool, logger: log });
  await jobs.enqueue(mail);
  await advanceAllClocks(db.pool, '10 min');
  // While this lock is held, no claim gets the job.
  const tx = await db.pool.connect();
  await tx.query('begin; select from leasehold.job_state for update');
  const running = await jobs.start();
  const ticks = `select from leasehold.maintenance where kind = 'run' and name = 'tick'`;
  await expect.poll(() => db.select(ticks)).toHaveLength(1);
  await tx.query('rollback').finally(() => tx.release());
  await running.stop();
  expect(log.events).not.toContain('problem');
});
