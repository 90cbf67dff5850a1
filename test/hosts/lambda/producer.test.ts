/** A function with a handler of the app's own, which only adds jobs. */
import { expect, onTestFinished, test, vi } from 'vitest';

import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const db = await useDatabase();

test('without the name of the worker, it stores the job and warns, instead of invoking itself', async () => {
  // An earlier file may have called one of our handlers, which the module remembers.
  vi.resetModules();
  const { defineJob } = await import('../../../functions/package/index.ts');
  const { leasehold } = await import('../../../functions/package/lambda.ts');
  vi.stubEnv('AWS_LAMBDA_FUNCTION_NAME', 'nightly');
  vi.stubEnv('LEASEHOLD_WORKER_FUNCTION', '');
  onTestFinished(() => void vi.unstubAllEnvs());
  const logger = new RecordingLog();
  const invoice = defineJob({ type: 'invoice', run: () => undefined });
  const jobs = leasehold({
    name: 'nightly',
    path: '/nightly',
    jobs: [invoice],
    database: db.pool,
    logger,
  });

  expect(await jobs.enqueue(invoice)).toMatchObject({ outcome: 'created' });
  expect(JSON.stringify(logger.lines)).toContain('LEASEHOLD_WORKER_FUNCTION is not set');
});
