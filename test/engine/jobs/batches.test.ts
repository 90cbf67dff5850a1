import { uuidv7 } from 'uuidv7';
import { expect, test } from 'vitest';

import { defineEvent, defineJob, unchecked } from '../../../functions/package/index.ts';
import { useApp } from '../../support/app.ts';
import { withJobs } from '../../support/with-jobs.ts';
import { runOnce } from '../../../functions/package/testing.ts';
import { toBatchJson } from '../../../shared/jobs/batch.ts';

const paid = defineEvent({
  type: 'paid',
  schema: unchecked<number>(),
  outbox: { aggregateType: 'order', aggregateId: () => 'one' },
});
const seen = defineEvent({ type: 'seen', schema: unchecked<number>() });
const unheard = defineEvent({ type: 'unheard' });
const bill = defineJob({ type: 'bill', on: [paid], schema: unchecked<number>() });
const count = defineJob({ type: 'count', on: [paid, seen], schema: unchecked<number>() });
const item = defineJob({ type: 'item', schema: unchecked<string>() });
const spawned: string[][] = [];
const parent = defineJob({
  type: 'parent',
  schema: unchecked<{ items: number; bytes: number }>(),
  run: async ({ payload: { items, bytes } }, ctx) => {
    spawned.push(await ctx.spawn('items', Array(items).fill(item.job('.'.repeat(bytes)))));
  },
});
const { app, jobs, work, stored } = withJobs(await useApp({ jobs: [bill, count, item, parent] }));

const countStored = async (type: string) =>
  (await app.database.pool.query('select from leasehold.jobs where type = $1', [type])).rowCount;

test(
  'a spawn of more than 1,000 children returns their ids, also if its response is lost',
  { tags: 'slow' },
  async () => {
    const { id } = await jobs.enqueue(parent, { items: 1001, bytes: 1 });
    app.http.endpoint.faults.next({ kind: 'drop_after_commit' }, { match: /leasehold\.spawn/ });
    await work('parent');
    const { rows } = await app.database.pool.query<{ child_id: string }>(
      'select child_id from leasehold.children where parent_id = $1 order by position',
      [id],
    );
    expect(spawned).toEqual([rows.map((row) => row.child_id)]);
    expect(await countStored('item')).toBe(1001);
  },
);

test('too many jobs get an error that names the limit', () => {
  expect(() => toBatchJson(Array(100_000).fill(0))).not.toThrow();
  expect(() => toBatchJson(Array(100_001).fill(0))).toThrow(
    'one call accepts at most 100,000, not 100001',
  );
});

test('too many bytes get an error that names the limit', { tags: 'slow' }, async () => {
  await expect(runOnce(parent, { items: 34, bytes: 1_000_000 })).rejects.toMatchObject({
    code: 'invalid_step',
    message: expect.stringContaining('32 MiB') as string,
  });
});

test('publish with a list stores all events or none, and is safe to repeat', async () => {
  const events = [paid.event(1, { id: uuidv7() }), unheard.event(), seen.event(2), paid.event(3)];
  await expect(jobs.publish([...events, paid.event(4, { version: 9 })])).rejects.toMatchObject({
    code: 'version_conflict',
  });
  expect(await countStored('count')).toBe(0);

  app.http.endpoint.faults.next({ kind: 'drop_after_commit' }, { match: /append_event/ });
  const published = await jobs.publish(events);
  expect(published).toMatchObject([
    { jobs: [{ type: 'bill' }, { type: 'count' }], outbox: { version: 1 } },
    { jobs: [] },
    { jobs: [{ type: 'count' }] },
    { jobs: [{ type: 'bill' }, { type: 'count' }], outbox: { version: 2 } },
  ]);
  expect(await stored(published[2]?.jobs[0]?.id ?? '')).toMatchObject({ payload: 2 });
  expect(await countStored('count')).toBe(3);
  expect(await jobs.publish([unheard.event()])).toMatchObject([{ jobs: [] }]);
});

test('jobs counts, reads and sets a queue', { tags: 'slow' }, async () => {
  const mail = defineJob({ type: 'mail' });
  expect(await jobs.queues.get(mail)).toBeUndefined();
  expect(await jobs.queues.count(mail)).toMatchObject({ queued: 0, capped: false });
  await jobs.enqueue([mail.job(), mail.job(), mail.job(undefined, { delay: '1 h' })]);
  expect(await jobs.queues.count('mail')).toMatchObject({ queued: 2, scheduled: 1, running: 0 });

  const set = await jobs.queues.configure(mail, {
    concurrency: 5,
    rateLimit: { units: 9, per: '2 s' },
  });
  expect(set.settings).toMatchObject({
    concurrency: 5,
    rateLimit: { units: 9, per: '2000 ms' },
    lease: '30 seconds',
  });
  expect((await jobs.queues.configure('copy', set.settings)).settings).toEqual(set.settings);
  await jobs.queues.pause(mail, { reason: 'down' });
  const paused = await jobs.queues.get('mail');
  expect(paused).toEqual({
    ...set,
    paused: { since: expect.any(Date) as Date, by: 'app', reason: 'down' },
  });
  expect((await jobs.queues.list()).queues).toContainEqual(paused);
  await expect(jobs.queues.configure(mail, { concurrency: 0 })).rejects.toThrow(
    '"concurrency" must be an integer from 1 to 10000.',
  );
});
