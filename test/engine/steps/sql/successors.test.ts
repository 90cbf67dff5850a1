/** An event cancels a chain of jobs, also while one of them adds the next. */
import { uuidv7 } from 'uuidv7';
import { expect, test } from 'vitest';

import { useDatabase } from '../../../support/fixture.ts';
import type { Lease } from '../../../support/sql/lease-core.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';

const db = await useDatabase();
const scene = withQueue(db);

type Query = [text: string, values: unknown[]];
const cancel_on = ['stop=1'];
const newEvent = () => ({ id: uuidv7(), topic: 'stop=1', payload: '1' });
const stop = (): Query => [
  `select leasehold.publish_events('{}', '[]', 'shop', p_keyed => $1)`,
  [JSON.stringify([newEvent()])],
];
const add = (job: Lease, next: object, events: object[] = []): Query => [
  `select leasehold.add_as_step(job_id, owner, fencing_token, 'again', $2, $3) from leasehold.job_state where job_id = $1`,
  [
    job.job_id,
    JSON.stringify([{ queue: 'chain', type: 'tick', cancel_on, ...next }]),
    JSON.stringify(events),
  ],
];
const continueCancel = () => db.pool.query('select leasehold.continue_cancel()');
const claim = () =>
  db.select(`select job_id from leasehold.claim('chain', 'w', gen_random_uuid(), 30, 10)`);
const endOf = (id: string) =>
  scene.value('select (select state from leasehold.finished_jobs where job_id = $1)', id);

async function beforeCommitOf(query: Query, meanwhile: () => Promise<unknown>) {
  const client = await db.pool.connect();
  try {
    await client.query('begin');
    await client.query(...query);
    await meanwhile();
  } finally {
    await client.query('commit');
    client.release();
  }
}

test('an event cancels a successor that commits after it', async () => {
  const [job, id] = [await scene.start({ cancel_on }), uuidv7()];
  await beforeCommitOf(add(job, { id }), async () => {
    await db.pool.query(...stop());
    await continueCancel();
  });
  await continueCancel();
  expect(await endOf(id)).toBe('cancelled');
});

test('a successor that the publisher has missed does not start before the dispatcher comes', async () => {
  const [job, id] = [await scene.start({ cancel_on }), uuidv7()];
  await beforeCommitOf(stop(), () => db.pool.query(...add(job, { id })));
  expect(await claim()).not.toContain(id);
  await continueCancel();
  expect(await endOf(id)).toBe('cancelled');
});

test('an event catches up with a chain that has moved on during its transaction', async () => {
  const [job, second, id] = [await scene.start({ cancel_on }), uuidv7(), uuidv7()];
  await beforeCommitOf(stop(), async () => {
    await db.pool.query(...add(job, { id: second }));
    await claim();
    await db.pool.query(...add({ ...job, job_id: second }, { id }));
    await db.pool.query(
      'select leasehold.complete(job_id, owner, fencing_token) from leasehold.job_state where job_id = any ($1)',
      [[job.job_id, second]],
    );
  });
  await continueCancel();
  expect([await endOf(second), await endOf(id)]).toEqual(['succeeded', 'cancelled']);
});

test('an event spares a successor with another key', async () => {
  const [job, id] = [await scene.start({ cancel_on }), uuidv7()];
  await beforeCommitOf(stop(), () => db.pool.query(...add(job, { id, cancel_on: ['stop=2'] })));
  await continueCancel();
  expect(await claim()).toContain(id);
});

test('an event spares the successor that it starts itself', async () => {
  const [job, id, keyed] = [await scene.start({ cancel_on }), uuidv7(), newEvent()];
  const origin = { event: { type: 'stop', id: keyed.id } };
  await db.pool.query(...add(job, { id, origin }, [{ id: keyed.id, jobs: 1, keyed }]));
  await continueCancel();
  expect(await claim()).toContain(id);
});
