import assert from 'node:assert/strict';
import { uuidv7 } from 'uuidv7';
import { processInOrder, processOnce } from '../../../../functions/package/inbox.ts';
import { defineEvent, defineJob, unchecked } from '../../../../functions/package/index.ts';
import { publisher } from '../../../../functions/package/relay.ts';
import { runOnce } from '../../../../functions/package/testing.ts';
import { each, range, sumPages } from '../feature.ts';
import type { Feature, Round } from '../feature.ts';
import { addJobs, countEnded, countRows, items, plain, settle } from '../jobs.ts';
import type { Item } from '../jobs.ts';
import { pgBoss, plainSql } from '../peers.ts';

const schema = unchecked<Item>();
const key = ({ index }: Item): string => `key-${index}`;
const placed = defineEvent({ type: 'placed', schema });
const paid = defineEvent({ type: 'paid', schema, key });
const shipped = defineEvent({
  type: 'shipped',
  schema,
  outbox: { aggregateType: 'order', aggregateId: key },
});

const LISTENERS = range(3).map((index) =>
  defineJob({ type: `listener-${index}`, on: [placed], run: () => undefined }),
);
const publishing = defineJob({
  type: 'publishing',
  schema: unchecked<number>(),
  run: (job, ctx) =>
    ctx.publish(items({ n: job.payload, text: '' }).map((item) => placed.event(item))),
});
const waiting = defineJob({
  type: 'plain',
  schema,
  run: async ({ payload }, ctx) =>
    assert.ok(await ctx.waitFor(paid, { key: key(payload), timeout: '1 h' })),
});
const cancellable = defineJob({
  type: 'plain',
  schema,
  cancelOn: [{ event: paid, key }],
  run: () => undefined,
});

let sent = 0;
const withTarget = { jobs: [plain], use: [publisher(async () => void (sent += 1))] };
const publishPaid = (round: Round) =>
  round.jobs.publish(items(round).map((item) => paid.event(item)));
const publishShipped = (round: Round) =>
  round.jobs.publish(items(round).map((item) => shipped.event(item)));
const toEvent = (item: Item) => ({
  aggregate_type: 'order',
  aggregate_id: key(item),
  type: 'shipped',
  payload: { ...item },
});
const countEvents = countRows('leasehold.outbox_events');

async function leaveReceipts(round: Round): Promise<void> {
  const published = await round.jobs.publish(items(round).map((item) => placed.event(item)));
  for (const { id } of published) round.ids.push(id);
  await settle(round);
}

function assertHeard(receipt: { readonly listeners: readonly unknown[] } | undefined): void {
  assert.equal(receipt?.listeners.length, LISTENERS.length);
}

const insertEach = plainSql(({ sql, ...shape }) =>
  each(items(shape), (item) =>
    sql('insert into jobs (key, payload) values ($1, $2)', [key(item), item]),
  ),
);

export const EVENTS: readonly Feature[] = [
  {
    name: 'publish-to-listeners',
    size: 200,
    app: { jobs: LISTENERS },
    code: (round) => round.jobs.publish(items(round).map((item) => placed.event(item))),
    kit: async ({ n }) => (await runOnce(publishing, n)).enqueued.length,
    count: async (round) => (await countRows('leasehold.jobs')(round)) / LISTENERS.length,
    peer: pgBoss(
      'created',
      (boss, round) => () =>
        each(LISTENERS, () =>
          boss.insert(
            'plain',
            items(round).map((data) => ({ data })),
          ),
        ),
      LISTENERS.length,
    ),
  },
  {
    name: 'publish-one',
    size: 20,
    app: { jobs: LISTENERS },
    // `clearJobs` has forgotten the listeners, and a worker stores them again.
    prepare: (round) => round.work(),
    code: (round) => each(items(round), (item) => round.jobs.publish(placed, item)),
    http: (round) =>
      each(items(round), (item) =>
        round.api.publishEvent({ type: 'placed', payload: { ...item } }),
      ),
    sql: (round) =>
      each(items(round), (item) =>
        round.sql(`select from leasehold.publish_event(leasehold.new_job_id(), 'placed', $1)`, [
          item,
        ]),
      ),
    cli: (round) => each(items(round), (item) => round.cli(['publish', 'placed', '-'], item)),
    // SQL only stores a delivery, from which the app adds the job.
    count: async ({ jobs }) => {
      await jobs.runDue();
      return (await jobs.count({ type: 'listener-0' })).succeeded;
    },
    peer: insertEach,
  },
  {
    name: 'receipt-get',
    size: 20,
    app: { jobs: LISTENERS },
    prepare: leaveReceipts,
    code: ({ jobs, ids }) => each(ids, async (id) => assertHeard(await jobs.events.get(id))),
    http: ({ api, ids }) =>
      each(ids, async (id) => assertHeard(await api.getPublishedEvent({ id }))),
    sql: ({ sql, ids }) =>
      each(ids, async (id) => {
        const [row] = await sql<{ listeners: [] }>(
          `select leasehold.get_published_event($1) -> 'listeners' as listeners`,
          [id],
        );
        assertHeard(row);
      }),
    cli: ({ cli, ids }) => each(ids, async (id) => assertHeard(await cli(['get', id]))),
  },
  {
    name: 'receipt-list',
    size: 200,
    app: { jobs: LISTENERS },
    prepare: leaveReceipts,
    code: ({ jobs }) =>
      sumPages<string>(async (cursor) => {
        const page = await jobs.events.list({ limit: 200, cursor });
        return [page.events.length, page.nextCursor];
      }),
    http: ({ api }) =>
      sumPages<string>(async (cursor) => {
        const page = await api.listPublishedEvents({ limit: 200, cursor });
        return [page.events.length, page.next_cursor];
      }),
    sql: ({ sql }) =>
      sumPages<string>(async (cursor) => {
        const [page] = await sql<{ events: unknown[]; cursor: string | null }>(
          `select p -> 'events' as events, p ->> 'next_cursor' as cursor
           from leasehold.list_published_events('{}', 200, $1) p`,
          [cursor ?? null],
        );
        return [page?.events.length ?? 0, page?.cursor];
      }),
    cli: async ({ cli }) => (await cli<{ events: unknown[] }>(['events', '--all'])).events.length,
  },
  {
    name: 'publish-to-waits',
    size: 100,
    app: { jobs: [waiting], suspendGrace: '0 s' },
    prepare: async (round) => {
      await addJobs(round);
      await round.jobs.runDue();
    },
    code: async (round) => {
      await publishPaid(round);
      await round.work();
    },
    count: countEnded('succeeded'),
  },
  {
    name: 'publish-to-cancel',
    size: 100,
    app: { jobs: [cancellable] },
    prepare: (round) =>
      round.jobs.enqueue(items(round).map((item) => cancellable.job(item, { delay: '1 h' }))),
    code: async (round) => {
      await publishPaid(round);
      await round.work();
    },
    count: countEnded('cancelled'),
  },
  {
    name: 'outbox-add-one',
    size: 20,
    app: withTarget,
    code: (round) => each(items(round), (item) => round.jobs.publish(shipped, item)),
    http: (round) => each(items(round), (item) => round.api.appendEvent(toEvent(item))),
    sql: (round) =>
      each(items(round), (item) =>
        round.sql(
          `select from leasehold.append_event(leasehold.new_job_id(), 'order', $1, 'shipped', $2)`,
          [key(item), item],
        ),
      ),
    cli: (round) =>
      each(items(round), (item) =>
        round.cli(['api', 'append-event', '--body', '-'], toEvent(item)),
      ),
    count: countEvents,
    peer: insertEach,
  },
  {
    name: 'outbox-add-list',
    size: 300,
    app: withTarget,
    code: publishShipped,
    count: countEvents,
    peer: pgBoss(
      'created',
      (boss, round) => () =>
        boss.insert(
          'plain',
          items(round).map((data) => ({ data })),
        ),
    ),
  },
  {
    name: 'outbox-relay',
    size: 300,
    app: withTarget,
    prepare: publishShipped,
    code: async ({ jobs }) => {
      sent = 0;
      await jobs.runDue();
      return sent;
    },
  },
  {
    name: 'inbox',
    size: 30,
    code: ({ pool, n }) =>
      each(range(n), () =>
        processOnce(
          pool,
          { consumer: 'stock', sender: 'shop', event: { id: uuidv7() } },
          async () => undefined,
        ),
      ),
    sql: ({ sql, n }) =>
      each(range(n), () =>
        sql(`select from leasehold.accept_event('stock', $1, p_sender => 'shop')`, [uuidv7()]),
      ),
    count: countRows('leasehold.inbox_events'),
    peer: insertEach,
  },
  {
    name: 'inbox-out-of-order',
    size: 30,
    code: async ({ pool, n }) => {
      let applied = 0;
      await each(range(n), (index) => {
        const event = {
          id: uuidv7(),
          aggregateType: 'order',
          aggregateId: '1',
          version: n - index,
        };
        return processInOrder(
          pool,
          { consumer: 'stock', sender: 'shop', event },
          async () => void (applied += 1),
        );
      });
      return applied;
    },
  },
];
