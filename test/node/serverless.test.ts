import { afterAll, expect, test } from 'vitest';

import { defineJob } from '../../functions/package/index.ts';
import { leasehold } from '../../functions/package/serverless.ts';
import { createTestDatabase } from '../support/database.ts';
import { RecordingLog } from '../unit/support/recording-log.ts';

const db = await createTestDatabase();
afterAll(() => db.drop());

test.for([
  [{ waitUntil: () => undefined }, 'maxDuration is required with waitUntil'],
  [{ maxDuration: 3 }, 'maxDuration is too short'],
  [{ url: 'example.com' }, 'url must be a URL'],
] as const)('a wrong option is rejected at once: %o', ([options, message]) => {
  expect(() => leasehold({ jobs: [], ...options })).toThrow(message);
});

test('if waitUntil throws, the job still runs, and the log says so once', async () => {
  const job = defineJob({ type: 'mail', run: () => undefined });
  const logger = new RecordingLog();
  const waitUntil = (): never => {
    throw new Error('There is no request.');
  };
  const jobs = leasehold({
    jobs: [job],
    database: db.pool,
    logger,
    waitUntil,
    maxDuration: 60,
    url: false,
  });
  const { id } = await jobs.enqueue(job);
  await expect.poll(() => jobs.get(id), { timeout: 20_000 }).toMatchObject({ state: 'succeeded' });
  expect(logger.events.filter((event) => /fail/.test(event))).toEqual(['wait_until_failed']);
});
