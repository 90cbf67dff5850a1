/** The number of queues is limited. The least trusted caller must not use it up, and a full database must not stop a deployment. */
import { expect, onTestFinished, test } from 'vitest';

import { defineJob } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import type { Visitor } from '../../../functions/package/node.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const db = await useDatabase();

const known = defineJob({ type: 'mail.send', queue: 'mails' });

async function post(rights: Omit<Visitor, 'name'>, path: string, body: unknown) {
  const jobs = leasehold({
    jobs: [known],
    database: db.pool,
    logger: new RecordingLog(),
    access: () => ({ name: 'shop', queues: 'all', ...rights }),
  });
  const response = await jobs.fetch(
    new Request(`https://app.test/leasehold/v1${path}`, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify(body),
    }),
  );
  return { status: response.status, body: (await response.json()) as unknown };
}

const job = (type: string, more = {}) => ({ type, payload: null, ...more });

test('a caller who may only add jobs creates no queue that the code does not know', async () => {
  const madeUp = Array.from({ length: 1000 }, (_, at) => job(`!${at}`));
  expect(await post({ scopes: ['enqueue'] }, '/jobs/batch', { jobs: madeUp })).toMatchObject({
    status: 403,
    body: { detail: expect.stringMatching(/no queue "!0".*"operate"/) as string },
  });
  expect((await post({ scopes: ['enqueue'] }, '/jobs', job('mail.snd'))).status).toBe(403);
  const elsewhere = job('mail.send', { queue: 'made up' });
  expect((await post({ scopes: ['enqueue'] }, '/jobs', elsewhere)).status).toBe(403);
  expect((await db.pool.query('select name from leasehold.queues')).rows).toEqual([]);
});

test('the code, the list of a caller and an operator can each name a new queue', async () => {
  expect((await post({ scopes: ['enqueue'] }, '/jobs', job('mail.send'))).status).toBe(201);
  expect((await post({ scopes: ['enqueue'], queues: ['pdf'] }, '/jobs', job('pdf'))).status).toBe(
    201,
  );
  expect((await post({ scopes: ['enqueue', 'operate'] }, '/jobs', job('csv'))).status).toBe(201);
  expect((await post({ scopes: ['enqueue'] }, '/jobs', job('csv'))).status).toBe(201);
});

test('a deployment with new limits and a new cron starts when the limit of queues is reached', async () => {
  await db.pool.query(`select leasehold.configure_queue('junk', '{}');
    update leasehold.installation set max_queues = 1`);
  const nightly = defineJob({ type: 'nightly', cron: '0 3 1 1 *', run: () => undefined });
  const report = defineJob({ type: 'report' });
  const jobs = leasehold({
    jobs: [nightly, report],
    queues: { report: { concurrency: 2 } },
    database: db.pool,
    logger: new RecordingLog(),
  });
  const running = await jobs.start();
  onTestFinished(() => running.stop());
  expect(await jobs.enqueue(report)).toMatchObject({ outcome: 'created' });
  const { rows } = await db.pool.query('select name from leasehold.schedules');
  expect(rows).toEqual([{ name: 'nightly' }]);
  await expect(db.pool.query(`select leasehold.configure_queue('more', '{}')`)).rejects.toThrow(
    'cannot be created',
  );
});
