/**
 * A shop on three Citus nodes, with one app per node. Each order is a workflow that writes to a distributed ledger, while shards
 * move and the nodes crash in turn. Afterwards the ledger, the jobs and the outbox must tell the same story about every order.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type pg from 'pg';
import { z } from 'zod';

import { publisher } from '../../functions/extensions/publisher.ts';
import {
  defineEvent,
  defineJob,
  defineLimit,
  PermanentError,
} from '../../functions/package/index.ts';
import { leasehold } from '../../functions/package/node.ts';
import { migrate } from '../../infra/migrate.ts';
import { citusBinaries, LOCK_SHARD, NO_CITUS, startCluster } from '../support/citus.ts';
import type { CitusNode } from '../support/citus.ts';
import { RecordingLog } from '../support/recording-log.ts';
import type { Experiment, Lab } from './experiment.ts';

const TENANTS = 31;
const PRODUCERS = 6;
const DRAIN_MS = 300_000;
const SETTINGS = {
  'citus.recover_2pc_interval': '1s',
  'citus.defer_shard_delete_interval': '1s',
  // A longer commit is more likely to be hit by a crash.
  commit_delay: '5000',
  commit_siblings: '0',
};

const isSoldOut = (order: number) => order % 10 === 3;
const isRolledBack = (order: number) => order % 10 === 7;

type Count = (what: string) => void;

export const citus: Experiment = {
  name: 'citus',
  summary: '2,000 workflows on three Citus nodes, while shards move and nodes crash',
  run: async (lab) => {
    if (citusBinaries() === undefined) {
      lab.print(`  This proof is left out. ${NO_CITUS}`);
      return undefined;
    }
    await using cleanup = new AsyncDisposableStack();
    const nodes = await startCluster(cleanup, 3, SETTINGS);
    const counts = new Map<string, number>();
    const count: Count = (what) => void counts.set(what, (counts.get(what) ?? 0) + 1);
    const shops: ((order: number) => Promise<unknown>)[] = [];
    for (const node of nodes) shops.push(await openShop(cleanup, node, count));

    const [workflows, rounds] = lab.short ? [200, 3] : [2000, 9];
    const confirmed: number[] = [];
    let next = 0;
    for (let round = 0; round < rounds; round += 1) {
      lab.progress(`${confirmed.length} of ${workflows} orders`);
      const state = { isDisturbed: true };
      const produce = async () => {
        const isBehind = () => confirmed.length < (workflows * (round + 1)) / rounds;
        while (state.isDisturbed || isBehind()) {
          const order = next++;
          // A tenant's jobs stay on one node, wherever its rows are.
          await shops[(order % TENANTS) % shops.length]?.(order).then(
            () => confirmed.push(order),
            () => count(isRolledBack(order) ? 'orders rolled back' : 'orders that got an error'),
          );
          await sleep(isBehind() ? 50 : 1000);
        }
      };
      const disturb = async () => {
        await moveShard(nodes[0], round, count);
        await nodes[round % nodes.length]?.crash();
        count('crashes');
        state.isDisturbed = false;
      };
      await Promise.all([disturb(), ...Array.from({ length: PRODUCERS }, produce)]);
    }
    const faults = [...(await drain(nodes, lab)), ...(await judge(nodes, confirmed, count))];
    for (const [what, times] of counts) lab.print(`  ${String(times).padStart(5)} ${what}`);
    return faults;
  },
};

/** Starts the app of one node, and returns the function that places an order. */
async function openShop(
  cleanup: AsyncDisposableStack,
  { url, pool, port }: CitusNode,
  count: Count,
) {
  await migrate({ connectionString: url });
  const schema = z.number();
  const options = {
    schema,
    lease: '10 s',
    backoff: { initial: '500 ms', max: '2 s' },
    maxAttempts: 60,
  } as const;
  const carrier = defineLimit({ name: 'carrier', concurrency: 2 });
  const written = defineEvent({
    type: 'written',
    schema: z.object({ order: z.number(), what: z.string() }),
    outbox: { aggregateType: 'order', aggregateId: ({ order }) => String(order) },
  });
  const write = async (tx: pg.PoolClient, order: number, what: string): Promise<void> => {
    await tx.query('insert into ledger (tenant, order_id, what) values ($1, $2, $3)', [
      order % TENANTS,
      order,
      what,
    ]);
    if (what === 'placed' || what === 'shipped')
      await jobs.publish(written, { order, what }, { tx });
  };
  const release = defineJob({
    type: 'release',
    ...options,
    find: () => true,
    run: ({ payload }, ctx) => ctx.finish(pool, (tx) => write(tx, payload, 'undone')),
  });
  const fulfil = defineJob({
    type: 'fulfil',
    ...options,
    run: async ({ payload: order }, ctx) => {
      const tenant = order % TENANTS;
      await ctx.transaction('book', pool, async (tx) => {
        // This transaction reads before it writes, so the guide tells it to lock its shard. Without the lock, Citus itself can
        // lose the write when the shard moves, which test/engine/transaction/citus.slow.test.ts shows.
        await tx.query(LOCK_SHARD, [tenant]);
        const found = await tx.query('select from ledger where tenant = $1 and order_id = $2', [
          tenant,
          order,
        ]);
        if (found.rowCount === 0) {
          count('attempts that began before their row was visible');
          throw new Error('The order is not visible yet.');
        }
        await write(tx, order, 'booked');
      });
      await ctx.step('hold', () => true, {
        undo: release.job(order),
        limit: carrier.for(`t${tenant}`),
      });
      await ctx.sleep('cool off', '3 s');
      if (isSoldOut(order)) throw new PermanentError('Sold out.');
      await ctx.finish(pool, (tx) => write(tx, order, 'shipped'));
    },
  });
  const jobs = leasehold({
    name: `n${port}`,
    path: `/leasehold/n${port}`,
    database: () => url,
    jobs: [fulfil, release],
    limits: [carrier],
    use: [publisher(async () => undefined)],
    logger: new RecordingLog(),
  });
  cleanup.adopt(await jobs.start(), (running) => running.stop());
  return (order: number) =>
    jobs.transaction(pool, async (tx) => {
      await write(tx, order, 'placed');
      await jobs.enqueue(fulfil, order, { tx });
      if (isRolledBack(order)) throw new Error('The customer has left.');
    });
}

/** Moves a shard to the next node. Our own empty table gets its turn too, because a rebalance may move it. */
async function moveShard({ admin }: CitusNode, round: number, count: Count): Promise<void> {
  const move = `select citus_move_shard_placement(shardid, nodename, nodeport, nodename, (
      select n.nodeport from pg_dist_node n order by n.nodeport <= s.nodeport, n.nodeport limit 1))
    from (select * from pg_dist_shard_placement order by shardid desc offset $1::int % 7 limit 1) s`;
  // After a crash, Citus needs a moment to clean up and to replace its connections.
  for (let tries = 1; ; tries += 1) {
    try {
      await admin.query(move, [round]);
      return count('shards moved');
    } catch (error) {
      if (tries === 10) throw error;
      await sleep(1000);
    }
  }
}

async function drain(nodes: readonly CitusNode[], lab: Lab): Promise<string[]> {
  const until = performance.now() + DRAIN_MS;
  for (;;) {
    const { length } = await selectOnAll(
      nodes,
      `select from leasehold.job_state where stop_reason is null
       union all select from leasehold.outbox_pending union all select from pg_prepared_xacts
       union all select where leasehold.has_deferred_work()`,
    );
    const left = `${length} jobs, events or commits have not ended`;
    if (length === 0) return [];
    if (performance.now() > until) return [left];
    lab.progress(left);
    await sleep(1000);
  }
}

/** An order that got an error may have committed or not, but never in part. */
async function judge(nodes: readonly CitusNode[], confirmed: readonly number[], count: Count) {
  const facts = [
    ...(await selectOnAll(nodes.slice(-1), 'select order_id, what from ledger')),
    ...(await selectOnAll(
      nodes,
      `select payload::text::int as order_id, 'job' as what from leasehold.jobs where type = 'fulfil'
       union all select aggregate_id::int, 'event:' || (payload ->> 'what') from leasehold.outbox_events`,
    )),
  ];
  const stories = new Map<number, string[]>(confirmed.map((order) => [order, []]));
  for (const { order_id, what } of facts)
    stories.set(order_id, [...(stories.get(order_id) ?? []), what]);
  return [...stories].flatMap(([order, parts]) => {
    const story = parts.toSorted().join(' ');
    const expected = isSoldOut(order)
      ? 'booked event:placed job placed undone'
      : 'booked event:placed event:shipped job placed shipped';
    count(`workflows: ${story}`);
    return story === expected && !isRolledBack(order) ? [] : [`order ${order} has: ${story}`];
  });
}

async function selectOnAll(nodes: readonly CitusNode[], text: string) {
  const results = await Promise.all(
    nodes.map(({ pool }) => pool.query<{ order_id: number; what: string }>(text)),
  );
  return results.flatMap(({ rows }) => rows);
}
