/** One `publish` adds one job per listener. */
import { uuidv7 } from 'uuidv7';
import { beforeEach, expect, test } from 'vitest';
import { z } from 'zod';

import { processOnce } from '../../../functions/package/inbox.ts';
import { defineEvent, defineJob } from '../../../functions/package/index.ts';
import type { Middleware } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import type { NodeJobs } from '../../../functions/package/node.ts';
import { runOnce } from '../../../functions/package/testing.ts';
import { useApp } from '../../support/app.ts';
import { withCli } from '../../support/with-cli.ts';
import { untilBlocked } from '../../support/locks.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const schema = z.object({ user: z.string(), ref: z.string().default(() => crypto.randomUUID()) });
const signedUp = defineEvent({ type: 'user.signed_up', schema });
const paid = defineEvent({
  type: 'order.paid',
  schema: z.object({ user: z.string() }),
  outbox: { aggregateType: 'user', aggregateId: ({ user }) => user },
});
const unheard = defineEvent({ type: 'unheard' });

const welcome = defineJob({
  type: 'welcome',
  on: [signedUp],
  run: ({ payload, event }) => ({ user: payload.user.toUpperCase(), event }),
});
const sync = defineJob({
  type: 'sync',
  on: [signedUp, paid],
  schema: z.object({ user: z.string().max(10) }),
  priority: 'high',
  orderingKey: ({ user }) => user,
});
const relayer = defineJob({
  type: 'relayer',
  schema: z.enum(['publish', 'transaction', 'finish']),
  run: async ({ payload: way }, context): Promise<void> => {
    const data = { user: way.slice(0, 10) };
    if (way === 'publish') await context.publish(signedUp, data);
    else if (way === 'finish')
      await context.finish(pool, (tx) => context.publish(signedUp, data, { tx }));
    else await context.transaction('tell', pool, (tx) => context.publish(signedUp, data, { tx }));
  },
});
const ALL = [welcome, sync, relayer];

const cli = await withCli(await useApp({ jobs: ALL }));
const { pool } = cli.app.database;
let jobs: NodeJobs;
beforeEach(() => {
  jobs = leasehold({ jobs: ALL, database: pool, logger: new RecordingLog() });
});

async function jobsOf(user: string): Promise<string[]> {
  const text = `select type from leasehold.jobs where payload ->> 'user' = $1 order by type`;
  return (await pool.query<{ type: string }>(text, [user])).rows.map(({ type }) => type);
}

async function outboxOf(id: string): Promise<number | null> {
  return (await pool.query('select from leasehold.outbox_events where id = $1', [id])).rowCount;
}

test('each listener gets a job with the same data and its own options, and the outbox gets nothing', async () => {
  const { id, jobs: added } = await jobs.transaction(pool, (tx) =>
    jobs.publish(signedUp, { user: 'ada' }, { tx }),
  );
  expect(added).toMatchObject([
    { type: 'welcome', outcome: 'created' },
    { type: 'sync', outcome: 'created' },
  ]);
  const [first, second] = await Promise.all(
    added.map((job) => cli.client.api.getJob({ id: job.id })),
  );
  expect(first).toMatchObject({ priority: 'normal', ordering_key: null });
  expect(second).toMatchObject({ priority: 'high', ordering_key: 'ada', payload: first?.payload });
  expect((await cli.client.api.listJobs({ tag: `event:${id}` })).jobs).toHaveLength(2);
  expect(await outboxOf(id)).toBe(0);

  await jobs.runDue();
  expect((await jobs.get(String(first?.id)))?.result).toEqual({
    user: 'ADA',
    event: { type: 'user.signed_up', id },
  });
});

test('a rollback, wrong data, or one listener that rejects the data leaves no job', async () => {
  const failing = jobs.transaction(pool, async (tx) => {
    await jobs.publish(signedUp, { user: 'undone' }, { tx });
    throw new Error('Undo.');
  });
  await expect(failing).rejects.toThrow('Undo.');
  expect(await jobsOf('undone')).toEqual([]);
  await expect(jobs.publish(signedUp, { user: 'a very long name' })).rejects.toThrow('"sync"');
  expect(await jobsOf('a very long name')).toEqual([]);
  // @ts-expect-error -- the data is typed
  await expect(jobs.publish(signedUp, { user: 1 })).rejects.toThrow('"user.signed_up"');
});

test('a repeat with the same id adds nothing twice, also while the first is not committed', async () => {
  const id = uuidv7();
  const { again } = await jobs.transaction(pool, async (tx) => {
    await jobs.publish(signedUp, { user: 'twice' }, { id, tx });
    const repeat = jobs.publish(signedUp, { user: 'twice' }, { id, tx: null });
    await untilBlocked(pool);
    return { again: repeat };
  });
  expect((await again).jobs).toMatchObject([{ outcome: 'exists' }, { outcome: 'exists' }]);
  expect(await jobsOf('twice')).toEqual(['sync', 'welcome']);
  await expect(jobs.publish(signedUp, { user: 'other' }, { id })).rejects.toMatchObject({
    code: 'event_id_conflict',
  });
});

test('an event with `outbox` goes there together with its jobs, or not at all', async () => {
  const { id, ...first } = await jobs.publish(paid, { user: 'payer' });
  expect(first).toMatchObject({
    jobs: [{ type: 'sync' }],
    outbox: { outcome: 'appended', version: 1 },
  });
  expect(await outboxOf(id)).toBe(1);
  expect((await jobs.publish(paid, { user: 'payer' }, { id })).outbox?.outcome).toBe('exists');
  await expect(jobs.publish(paid, { user: 'payer' }, { version: 9 })).rejects.toMatchObject({
    code: 'version_conflict',
  });
  expect(await jobsOf('payer')).toEqual(['sync']);
});

test('an event without listeners adds nothing', async () => {
  expect((await jobs.publish(unheard)).jobs).toEqual([]);
});

test.each(['publish', 'transaction', 'finish'] as const)(
  'a job publishes with ctx.%s',
  { tags: 'slow' },
  async (way) => {
    await jobs.enqueue(relayer, way);
    await jobs.runDue();
    expect(await jobsOf(way.slice(0, 10))).toEqual(['sync', 'welcome']);
  },
);

test('an event in the transaction of the inbox reaches all listeners', async () => {
  await processOnce(pool, { consumer: 'c', sender: 'shop', event: { id: uuidv7() } }, (tx) =>
    jobs.publish(signedUp, { user: 'inbox' }, { tx }),
  );
  expect(await jobsOf('inbox')).toEqual(['sync', 'welcome']);
});

test('the jobs of listeners pass the middleware, and their dates stay dates', async () => {
  const happened = defineEvent({ type: 'happened', schema: z.object({ at: z.date() }) });
  const note = defineJob({
    type: 'note',
    on: [happened],
    run: ({ payload, headers }) => [payload.at.getTime(), headers['tenant']],
  });
  const use = [
    {
      enqueue: (job, next) => {
        job.headers['tenant'] = 'acme';
        return next();
      },
    } satisfies Middleware,
  ];
  const app = leasehold({ jobs: [note], use, database: pool, logger: new RecordingLog() });
  const published = await app.publish(happened, { at: new Date(7) });
  await app.runDue();
  expect((await app.get(String(published.jobs[0]?.id)))?.result).toEqual([7, 'acme']);
});

test('runOnce shows what a job publishes', async () => {
  expect((await runOnce(relayer, 'publish')).enqueued).toMatchObject([
    { type: 'user.signed_up', payload: { user: 'publish' }, isEvent: true },
  ]);
});

test('a listener takes the schema of its event, or has one that the event fits', async () => {
  // @ts-expect-error -- the payload has the type of the event's data
  await expect(jobs.enqueue(welcome, { user: 1 })).rejects.toThrow('payload.user');
  // @ts-expect-error -- the events have different schemas, and the job has none
  expect(() => defineJob({ type: 'both', on: [signedUp, paid] })).toThrow('needs a schema');
  const user = z.object({ user: z.string() });
  defineJob({ type: 'both', schema: user, on: [signedUp, paid] });
  const [one, two] = [
    defineEvent({ type: '1', schema: user }),
    defineEvent({ type: '2', schema: user }),
  ];
  defineJob({ type: 'same', on: [one, two], run: ({ payload }) => payload.user });
  const bare = defineEvent({ type: 'bare' });
  defineJob({ type: 'bare', on: [bare, defineEvent({ type: 'other' })] });
  // @ts-expect-error -- only one of the events has data
  expect(() => defineJob({ type: 'half', on: [one, bare] })).toThrow('needs a schema');
  const optional = defineEvent({ type: '3', schema: user.extend({ note: z.string().optional() }) });
  // @ts-expect-error -- an optional field is a difference too
  expect(() => defineJob({ type: 'near', on: [one, optional] })).toThrow('needs a schema');
  const more = z.object({ user: z.string(), cents: z.number() });
  // @ts-expect-error -- the event has no `cents`
  defineJob({ type: 'more', schema: more, on: [paid] });
});

test('publish rejects an option that only jobs have', async () => {
  // @ts-expect-error -- an event has no delay
  const publishing = jobs.publish(signedUp, { user: 'late' }, { delay: '1 hour' });
  await expect(publishing).rejects.toThrow('"delay" is not an option of publish');
});
