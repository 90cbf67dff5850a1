/** Which job and which wait a signal or an event reaches. */
import { uuidv7 } from 'uuidv7';
import { expect, test } from 'vitest';

import { advanceClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { addJob } from '../../../support/sql/lease-core.ts';
import type { Lease } from '../../../support/sql/lease-core.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';

const db = await useDatabase();
const scene = withQueue(db);

const signalStep = (job: Lease, step: string) =>
  scene.value(
    `select outcome from leasehold.signal($1, 'go', p_step => $2, p_autocommit => true)`,
    job.job_id,
    step,
  );
/** Returns the number of new events. */
async function publish(...events: object[]) {
  const count = () => scene.value('select count(*)::int from leasehold.keyed_events');
  const before = Number(await count());
  await scene.value(
    `leasehold.publish_events('{}', '[]', 'shop', p_keyed => $1)`,
    JSON.stringify(events),
  );
  return Number(await count()) - before;
}

test('only signals that the job itself has not taken count towards its 1,000', async () => {
  const [job, other] = [await scene.start(), await scene.start()];
  await db.pool.query(
    `insert into leasehold.signals (job_id, id, name, actor, at, woke, taken)
     select $1, gen_random_uuid(), 'go', 'test', now(), false, i = 1 from generate_series(1, 1000) i`,
    [job.job_id],
  );
  const id = uuidv7();
  expect(await scene.signal(job, { id })).toBe('buffered');
  await expect(scene.signal(job)).rejects.toThrow(/1000 unconsumed signals/);
  expect(await scene.signal(job, { id })).toBe('buffered');
  expect(await scene.signal(other)).toBe('buffered');
});

test('each wait of each job gets one signal that names it, which no other wait takes', async () => {
  const [job, other] = [await scene.start(), await scene.start()];
  expect([
    await signalStep(job, 'a'),
    await signalStep(job, 'a'),
    await signalStep(job, 'b'),
    await signalStep(other, 'a'),
  ]).toEqual(['buffered', 'ended', 'buffered', 'buffered']);
  expect((await scene.waitFor(job, { name: 'a' })).state).toBe('done');
  expect(await signalStep(job, 'a')).toBe('ended');
  expect((await scene.waitFor(job, { name: 'c' })).outcome).toBe('suspended');
  expect(await signalStep(job, 'd')).toBe('buffered');
  expect(await scene.wakes()).toBe(false);
});

test('a signal for one wait is too late after its timeout or its iteration', async () => {
  const job = await scene.start();
  await scene.call('next_iteration', job, 'copy', 1, '1');
  await scene.waitFor(job);
  await advanceClock(db.pool, '6 s');
  expect(await signalStep(job, 'reply')).toBe('ended');
  expect(await signalStep(job, 'copy/0/reply')).toBe('ended');
  expect(await signalStep(job, 'copy/1/reply')).toBe('buffered');
});

test('one signal id can go to two jobs', async () => {
  const [job, other, id] = [await scene.start(), await scene.start(), uuidv7()];
  await scene.waitFor(other);
  expect(await scene.signal(job, { id })).toBe('buffered');
  expect(await scene.signal(other, { id })).toBe('woken');
});

test('a second signal does not cost a due job its place', async () => {
  const job = await scene.start();
  const runAt = () => db.select('select run_at from leasehold.job_state');
  await scene.waitFor(job);
  await scene.signal(job);
  const before = await runAt();
  await advanceClock(db.pool, '1 s');
  await scene.signal(job);
  expect(await runAt()).toEqual(before);
});

test('a signal by key stays with its queue and its key, even if its id was used before', async () => {
  const id = uuidv7();
  for (const [queue, key] of [
    ['a', 'k'],
    ['b', 'k'],
    ['a', 'l'],
  ] as const) {
    const jobId = await addJob(db.sql, { queue, dedup_key: key });
    expect(
      await scene.value(
        `select job_id from leasehold.signal_by_key($1, $2, 'go', null, $3)`,
        queue,
        key,
        id,
      ),
    ).toBe(jobId);
  }
});

test('the history counts each unread signal once, by name', async () => {
  const job = await scene.start();
  const note = () => scene.value('leasehold.note_unread_signals($1)', job.job_id);
  for (const name of ['go', 'a', 'a', 'b']) await scene.signal(job, { name });
  await scene.waitFor(job);
  expect(await note()).toBe(3);
  await scene.signal(job, { name: 'b' });
  expect(await note()).toBe(4);
  expect(
    await db.select(
      `select details from leasehold.job_events where type = 'signals_unread' order by id`,
    ),
  ).toEqual([
    { name: 'a', count: 2 },
    { name: 'b', count: 1 },
    { name: 'b', count: 1 },
  ]);
});

test('a repeated event may differ only in what a schema has filled in', async () => {
  const event = { id: uuidv7(), topic: 'paid=1', payload: '1' };
  expect(await publish(event, event, { ...event, id: uuidv7() })).toBe(2);
  expect(await publish({ ...event, payload: '2', defaults: true })).toBe(0);
  await expect(publish({ ...event, payload: '2' })).rejects.toThrow(/another event/);
  await expect(publish({ ...event, topic: 'paid=2', defaults: true })).rejects.toThrow(
    /another event/,
  );
});

test('an event cancels by any one topic, also a dead job, but not one with a similar long key', async () => {
  const topic = `left=${'k'.repeat(120)}`;
  const dead = await scene.start({ cancel_on: [topic] });
  await scene.kill(dead);
  await addJob(db.sql, { cancel_on: [`${topic}2`] });
  const id = await addJob(db.sql, { cancel_on: ['paid=1', topic] });
  await publish({ id: uuidv7(), topic, payload: '1' });
  const listed = await db.select('select job_id from leasehold.jobs_to_cancel');
  expect(new Set(listed)).toEqual(new Set([dead.job_id, id]));
});

test('a wait for several names takes the oldest signal, and only from its own job', async () => {
  const [job, other, id] = [await scene.start(), await scene.start(), uuidv7()];
  for (const lease of [other, job]) await scene.signal(lease, { id });
  for (const name of 'az') await scene.signal(job, { name });
  await scene.call('wait', job, [
    { name: 'any', kind: 'signal', options: { signals: ['a', 'go', 'z'] } },
  ]);
  expect(await db.select('select name from leasehold.signals where taken')).toEqual(['go']);
});
