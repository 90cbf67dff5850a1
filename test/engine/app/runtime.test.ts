import { expect, test } from 'vitest';

import { createCore } from '../../../functions/app/leasehold.ts';
import type { Runtime } from '../../../functions/app/leasehold.ts';
import type { LeaseholdOptions } from '../../../functions/app/options.ts';
import { openNeon } from '../../../shared/database/neon.ts';
import type { Env } from '../../../shared/handlers/context.ts';
import { defineJob } from '../../../shared/handlers/define-job.ts';
import { defined } from '../../../shared/lib/collections.ts';
import { guardLogger } from '../../../shared/lib/guard-logger.ts';
import { RecordingLog } from '../../support/recording-log.ts';
import { scriptedRun } from '../../support/scripted-run.ts';

const DATABASE_URL = 'postgres://app:secret@ep-x.eu.aws.neon.tech/app';

function createRuntime(options: Partial<LeaseholdOptions>, env: Env = { DATABASE_URL }): Runtime {
  const unused = (): Promise<never> => Promise.reject(new Error('not used here'));
  const core = createCore(
    { jobs: [], ...options },
    { mount: undefined, options: [], getInvocation: unused },
  );
  return core.createRuntime({ env, sql: { query: unused } });
}

test('two jobs cannot have the same type, even in different queues', () => {
  const jobs = ['a', 'b'].map((queue) => defineJob({ type: 'email.welcome', queue }));
  expect(() => createRuntime({ jobs })).toThrow(
    'Two jobs have the type "email.welcome". Job types must be unique within an app.',
  );
});

test('without a database, the error says how to get one', () => {
  expect(() => openNeon(undefined, new RecordingLog())).toThrow(
    'DATABASE_URL is not set. Set it, or pass `database` to leasehold(). `npx leasehold dev -- <your command>` sets it on this machine, but a SAM function gets only the variables that its template lists.',
  );
});

test('the log of the app gets every line', () => {
  const log = new RecordingLog();
  createRuntime({ logger: log }).ports.log.info('drained');
  expect(log.events).toEqual(['drained']);
});

test.each([
  ['under `leasehold dev`', 'postgres://app:secret@localhost/app', ['Error: no stamps']],
  ['with a real database, because messages can contain secrets', DATABASE_URL, []],
])('the log shows what a job threw, or not: %s', async (_name, url, shown) => {
  const log = new RecordingLog();
  const job = defineJob({ type: 'email.welcome', run: () => undefined });
  const { handlers } = createRuntime(
    { logger: log, jobs: [job] },
    { DATABASE_URL: url, LEASEHOLD_DEV: '1' },
  );
  const run = scriptedRun();
  const onError = handlers.getQueue('email.welcome')?.hooks?.onError;
  await run.start(() => Promise.reject(new Error('no stamps')), defined({ onError }));
  expect(log.lines.map(({ fields }) => fields['error'])).toEqual(shown);
});

test('a line that the logger of the app cannot write goes to ours', () => {
  const [theirs, ours] = [new RecordingLog(), new RecordingLog()];
  const log = guardLogger(theirs, ours);
  log.info('drained', { queues: 1 });
  theirs.warn = () => {
    throw new Error('The disk is full.');
  };
  log.warn('wake_failed', { queue: 'q' });
  expect(theirs.lines).toEqual([{ level: 'info', event: 'drained', fields: { queues: 1 } }]);
  expect(ours.lines).toEqual([{ level: 'warn', event: 'wake_failed', fields: { queue: 'q' } }]);
});

test('a line that an async logger rejects goes to ours, and does not end the process', async () => {
  const ours = new RecordingLog();
  const reject = (): unknown => Promise.reject(new Error('The log service is down.'));
  guardLogger({ info: reject, warn: reject, error: reject }, ours).warn('wake_failed');
  await expect.poll(() => ours.events).toEqual(['wake_failed']);
});
