/**
 * Each statement of a claim has its own snapshot, and producers don't wait for claims. So an aggregate's events must stay in order
 * wherever a producer's commit falls. The gaps last microseconds, so these tests stop a claim in each of them in turn.
 */
// @module-tag slow
import type pg from 'pg';
import { beforeAll, expect, onTestFinished, test } from 'vitest';

import { useDatabase } from '../../../support/fixture.ts';
import { untilBlocked } from '../../../support/locks.ts';
import { append, makeHoldsDue, relay, sameShard } from '../support/outbox.ts';
import { scriptedPublisher } from '../support/scripted-publisher.ts';
import type { ScriptedPublisher } from '../support/scripted-publisher.ts';
import { acknowledge, allPublished, claim, claimed } from '../support/shard-calls.ts';

const db = await useDatabase({ changesSchema: true });

beforeAll(async () => {
  // Each gap takes the lock with its number, so a producer that holds that lock stops the claim there until it commits. Gaps only
  // count once the claim has locked its shard, because the search for one starts at random.
  await db.pool.query(`
    create sequence public.gaps;
    create function public.gap() returns void language sql as $$
      select pg_advisory_xact_lock_shared(nextval('public.gaps')) where pg_current_xact_id_if_assigned() is not null
    $$`);
  const routines = await db.select<string>(
    `select pg_get_functiondef(p.oid) from pg_proc p
     where p.pronamespace = 'leasehold'::regnamespace and p.provolatile = 'v'
       and (p.proname = 'claim_events' or 'leasehold.outbox_shards'::regtype = any (p.proargtypes))`,
  );
  for (const routine of routines) {
    const addGaps = (body: string) => body.replaceAll(';\n', '; perform public.gap();\n');
    await db.pool.query(routine.replace(/(?<=\nbegin\n).*/s, addGaps));
  }
});

/** An aggregate, two others of its shard, and a producer whose transaction is open. */
interface Scene {
  readonly order: string;
  readonly neighbour: string;
  readonly rejected: string;
  readonly producer: pg.PoolClient;
  readonly publisher: ScriptedPublisher;
}

async function begin(): Promise<pg.PoolClient> {
  const client = await db.pool.connect();
  onTestFinished(() => client.release(true));
  await client.query('begin');
  return client;
}

const appendIn = (client: pg.PoolClient, order: string) =>
  client.query(`select leasehold.append_event(leasehold.new_job_id(), 'order', $1, 'changed')`, [
    order,
  ]);

async function holdWithTwoWaiting({ order, producer, publisher }: Scene): Promise<void> {
  await append(db.sql, { aggregateId: order });
  await append(db.sql, { aggregateId: order });
  const batch = await claimed(db.sql);
  const error = { code: 'http_502', message: 'No.' };
  const id = batch.events[0]?.id ?? '';
  await acknowledge(db.sql, batch, [
    { id, outcome: 'failed', attempt: 1, error, retry_after_ms: 1 },
  ]);
  await relay(db.sql, publisher);
  await appendIn(producer, order);
}

async function moveWatermarkPastEvent(scene: Scene): Promise<void> {
  await appendIn(scene.producer, scene.order);
  for (let round = 0; round < 2; round += 1) {
    await append(db.sql, { aggregateId: scene.neighbour });
    await relay(db.sql, scene.publisher);
  }
}

async function addEventOnEachSide(scene: Scene): Promise<void> {
  await moveWatermarkPastEvent(scene);
  await appendIn(scene.producer, scene.order);
}

async function quarantineAnother({ rejected }: Scene): Promise<void> {
  const publisher = scriptedPublisher();
  publisher.script = () => ({ outcome: 'rejected', error: { code: 'http_422', message: 'No.' } });
  await append(db.sql, { aggregateId: rejected });
  await relay(db.sql, publisher);
}

const CASES: readonly [string, number[], (scene: Scene) => Promise<unknown>][] = [
  ['an event of an aggregate that is on hold', [1, 2, 3], holdWithTwoWaiting],
  [
    'an event of an aggregate whose retry is due',
    [1, 2, 3],
    (scene) => holdWithTwoWaiting(scene).then(() => makeHoldsDue(db.pool)),
  ],
  ['an event below the watermark', [1], moveWatermarkPastEvent],
  ['an event on each side of the watermark', [1, 2], addEventOnEachSide],
  [
    'an event on each side of the watermark, while another aggregate is on hold',
    [1, 2],
    (scene) => quarantineAnother(scene).then(() => addEventOnEachSide(scene)),
  ],
];

test.each(CASES)(
  'S4.4 events are sent in order, at whichever point of a claim a producer commits %s',
  async (_, versions, prepare) => {
    const [neighbour = '', rejected = '', ...orders] = await sameShard(db.pool, 200);
    const producer = await begin();
    let gap = 0;
    for (let hasStopped = true; hasStopped; await producer.query('begin')) {
      gap += 1;
      const publisher = scriptedPublisher();
      const order = orders[gap] ?? '';
      await prepare({ order, neighbour, rejected, producer, publisher });
      await append(db.sql, { aggregateId: neighbour });

      await producer.query(`select pg_advisory_xact_lock(nextval('public.gaps') + $1)`, [gap]);
      let waiting = 1;
      const claiming = claimed(db.sql).finally(() => (waiting = 0));
      await untilBlocked(db.pool, () => waiting);
      hasStopped = waiting === 1;
      await producer.query('commit');

      const batch = await claiming;
      await acknowledge(db.sql, batch, allPublished(batch));
      await makeHoldsDue(db.pool);
      await relay(db.sql, publisher);
      const sent = [...batch.events, ...publisher.published].filter(
        ({ aggregateId }) => aggregateId === order,
      );
      expect({ gap, sent: sent.map(({ version }) => version) }).toEqual({ gap, sent: versions });
    }
    await producer.query('rollback');
    expect(gap).toBeGreaterThan(10);
  },
);

test('S4.4 two claims in one transaction do not hide the event of a producer that is still open', async () => {
  const [order = '', neighbour = ''] = await sameShard(db.pool, 2);
  // A snapshot only lists open transactions that are older than one that has ended, and here the producer is not.
  const [earlier, producer, reader] = [await begin(), await begin(), await begin()];
  await earlier.query('select pg_current_xact_id()');
  await appendIn(producer, order);
  await appendIn(earlier, neighbour);
  await earlier.query('commit');
  const claimId = crypto.randomUUID();
  await reader.query(`select from leasehold.claim_events('relay-a', $1)`, [claimId]);
  await reader.query(
    `select from leasehold.claim_events('relay-a', $1) c, leasehold.acknowledge_events(c.shard, 'relay-a', c.fencing_token,
       jsonb_build_array(jsonb_build_object('id', c.event_id, 'outcome', 'published')))`,
    [claimId],
  );
  await reader.query('commit');
  await producer.query('commit');
  expect((await claim(db.sql))?.events).toMatchObject([{ aggregateId: order, version: 1 }]);
});
