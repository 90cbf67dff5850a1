/**
 * A day at the shop. Real workers run every job, and people make every change through the API. Only the times are arranged:
 * `replay.sql` spreads what happened over two days, and repeats the jobs that went well.
 *
 * The gateway has rejected a key for three hours. Version 1.5.0 came 50 minutes ago, and can't write some receipts. Videos wait
 * for their limit, and exports are paused.
 */
import { readFileSync } from 'node:fs';
import { text } from 'node:stream/consumers';
import { vi } from 'vitest';

import { signingKey } from '../../../../infra/dev/secrets.ts';
import type { Order, Sale, TradeOrder } from '../../../hosts/acceptance/app/shop.ts';
import { addJobs } from '../../../hosts/support/host.ts';
import { JITTER, setRandom } from '../../../support/clock.ts';
import { startLoopbackServer } from '../../../support/loopback-server.ts';
import { createAgent } from './agent.ts';
import type { ShopHarness } from './dashboard-harness.ts';
import { appendEvent } from './outbox.ts';
import type { ShopProcess } from './shop.ts';

export interface ShopDay {
  readonly jobs: Readonly<Record<JobName, string>>;
  /** The only process that still runs jobs. */
  readonly worker: ShopProcess;
}

export type JobName =
  /** The payment of customer cus_4711, one of 28 that the gateway rejected. */
  | 'dead'
  /** It died of `fetch failed`. */
  | 'unreachable'
  /** It has steps, a retry and children, and waits for an answer. */
  | 'order'
  /** Its handler has asked for a person. */
  | 'asked'
  | 'running'
  | 'delayed'
  // These are due, and can't start.
  | 'paused'
  | 'limited'
  | 'throttled'
  | 'blocked'
  | 'misspelt';

const NAMES = ['ada', 'bruno', 'chen', 'dara', 'emil', 'farah', 'gus'];
const POLLING = { timeout: 25_000, interval: 50 };

/** @param dashboard its own process must have the role `web` */
export async function runShopDay(dashboard: ShopHarness, timeZone = 'UTC'): Promise<ShopDay> {
  const { shop } = dashboard;
  const old = await shop.start({ release: 1 });
  await addAndFinish(dashboard, old, [...usualOrders(), ...failingOrders()]);
  await old.stop();
  const receiver = await startReceiver();
  try {
    const worker = await shop.start({ release: 2, variables: receiver.variables });
    const german = repeat(7, 'email.receipt', { locale: 'de_DE' });
    await addAndFinish(dashboard, worker, [...usualOrders(), ...german]);
    // The replay draws its times, with a seed of its own.
    await setRandom(shop.database.pool, 'real');
    await shop.database.pool.query(readFileSync(new URL('replay.sql', import.meta.url), 'utf8'));
    await setRandom(shop.database.pool, JITTER);
    await makeChanges(dashboard, timeZone);
    await publishEvents(dashboard, worker);
    const jobs = await addOpenJobs(dashboard, worker);
    await shop.database.pool.query('select leasehold.roll_up_stats(50000); analyze');
    return { jobs, worker };
  } finally {
    await receiver.close();
  }
}

/** Moves all that happened to jobs into the past. No worker may run. */
export async function letTimePass({ shop }: ShopHarness, time: string): Promise<void> {
  const ago = (...columns: string[]): string =>
    columns.map((column) => `${column} = ${column} - interval '${time}'`).join(', ');
  await shop.database.pool.query(`
    set local session_replication_role = replica;
    update leasehold.jobs set ${ago('created_at', 'run_at')};
    update leasehold.job_state set ${ago('run_at', 'stopped_at')};
    update leasehold.job_events set ${ago('at', 'since', 'run_at')};
    delete from leasehold.stats;
    delete from leasehold.backlog_stats;
    delete from leasehold.worker_stats;
    update leasehold.maintenance set xact_id = '0', event_id = 0 where kind = 'cursor' and name = 'stats';`);
  await shop.database.pool.query('select leasehold.roll_up_stats(50000)');
}

function usualOrders(): TradeOrder[] {
  return [
    ...repeat(12, 'email.receipt'),
    ...repeat(1, 'email.receipt', { email: 'hanna@example.net' }),
    ...repeat(9, 'payment.charge'),
    ...repeat(5, 'crm.sync'),
  ];
}

function failingOrders(): TradeOrder[] {
  const oslo = { customer_id: 'cus_4711', options: { tags: ['shop-oslo'] } };
  return [
    ...repeat(3, 'payment.charge', { card: undefined }),
    ...repeat(5, 'payment.charge', { card: { last4: '0002' } }),
    ...repeat(1, 'crm.sync', { region: 'us', options: { orderingKey: 'acc_7' } }),
    ...repeat(27, 'payment.charge', { region: 'us' }),
    ...repeat(1, 'payment.charge', { region: 'us', ...oslo }),
  ];
}

let sales = 0;

/** Each order has its own customer, address and amount. */
function repeat(count: number, type: TradeOrder['type'], more: Partial<TradeOrder> = {}) {
  return Array.from({ length: count }, (): TradeOrder => {
    sales += 1;
    const sale: Sale = {
      customer_id: `cus_${5000 + ((sales * 371) % 4000)}`,
      order_id: `ord_${20_000 + sales}`,
      email: `${NAMES[sales % NAMES.length]}@example.com`,
      cents: 990 + ((sales * 7730) % 60_000),
      locale: 'en-GB',
      region: 'eu',
      card: { last4: '4242' },
    };
    return { type, ...sale, ...more };
  });
}

async function addAndFinish(dashboard: ShopHarness, to: ShopProcess, orders: TradeOrder[]) {
  await addJobs(to, orders);
  await waitUntil(
    dashboard,
    'not exists (select from leasehold.job_state where stop_reason is null)',
  );
}

async function waitUntil({ shop }: ShopHarness, condition: string): Promise<void> {
  await vi.waitFor(async () => {
    const { rowCount } = await shop.database.pool.query(`select where ${condition}`);
    if (rowCount === 0) throw new Error(`This did not come true: ${condition}`);
  }, POLLING);
}

/** Two colleagues add schedules, and change queues and schedules over several days. */
async function makeChanges(dashboard: ShopHarness, timeZone: string): Promise<void> {
  const sam = await createAgent(dashboard, 'sam@acme.test');
  const jonas = await createAgent(dashboard, 'jonas@acme.test');
  // The log rejects updates, so this transaction turns its triggers off.
  const letPass = (time: string): Promise<unknown> =>
    dashboard.shop.database.pool.query(`
      set local session_replication_role = replica;
      update leasehold.queue_events set at = at - interval '${time}';
      update leasehold.queues set paused_at = paused_at - interval '${time}', created_at = created_at - interval '${time}'`);
  for (const [name, cron, queue, type] of [
    ['morning-digest', '0 7 * * 1-5', 'email', 'email.digest'],
    ['weekly-report', '0 9 * * 1', 'report.export', 'report.export'],
    ['newsletter', '0 10 1 * *', 'email', 'email.send'],
  ]) {
    const job = { queue, type, payload: { name } };
    await jonas.call('PUT', `/v1/schedules/${name}`, { cron, time_zone: timeZone, ...job });
  }
  await jonas.call('PUT', '/v1/queues/video.export', { concurrency: 8 });
  await letPass('2 days');
  await sam.call('POST', '/v1/queues/email/pause', { reason: 'The mail provider is down' });
  await letPass('4 minutes');
  await sam.call('POST', '/v1/queues/email/resume', {});
  await letPass('7 hours');
  await jonas.call('PATCH', '/v1/schedules/weekly-report', { cron: '30 7 * * 1' });
  await letPass('19 hours');
  await sam.call('POST', '/v1/schedules/newsletter/pause', {});
  await letPass('43 minutes');
  await sam.call('POST', '/v1/queues/report.export/pause', { reason: 'Warehouse upgrade' });
  await letPass('73 minutes');
  await jonas.call('PUT', '/v1/queues/video.export', { concurrency: 2 });
  await letPass('24 minutes');
}

/** Another service, which takes all events but those about refunds. */
async function startReceiver() {
  const server = await startLoopbackServer();
  server.serve((request, response) => {
    void text(request).then((body) => {
      const isRefund = `${JSON.stringify(request.headers)}${body}`.includes('refund.');
      response.writeHead(isRefund ? 422 : 204).end();
    });
  });
  const variables = {
    EVENTS_URL: server.url('/events'),
    EVENTS_KEY: signingKey(),
  };
  return { variables, close: () => server.close() };
}

async function publishEvents(dashboard: ShopHarness, worker: ShopProcess): Promise<void> {
  const shop = await createAgent({ ...dashboard, api: `${worker.url}/dashboard` }, 'shop');
  for (const type of ['order.created', 'order.shipped', 'refund.created', 'order.closed']) {
    await appendEvent(shop, { aggregate_type: 'order', aggregate_id: 'ord_20655', type });
  }
  await waitUntil(
    dashboard,
    'exists (select from leasehold.outbox_holds where quarantined_at is not null)',
  );
}

async function addOpenJobs(dashboard: ShopHarness, worker: ShopProcess): Promise<ShopDay['jobs']> {
  const sam = await createAgent({ ...dashboard, api: `${worker.url}/dashboard` }, 'sam@acme.test');
  const add = async (orders: readonly (Order | TradeOrder)[]): Promise<string> =>
    (await addJobs(worker, orders)).at(-1) ?? '';
  const find = async (condition: string): Promise<string> => {
    const query = `select j.id from leasehold.jobs j join leasehold.job_state s on s.job_id = j.id where ${condition}`;
    await waitUntil(dashboard, `exists (${query})`);
    return (await dashboard.shop.database.pool.query<{ id: string }>(query)).rows[0]?.id ?? '';
  };
  const videos = (...names: string[]) =>
    names.map((name): Order => ({ type: 'video.export', name, ms: 825_000 }));

  const order = await add(repeat(1, 'order.return', { customer_id: 'cus_8810', cents: 128_000 }));
  await find(`j.id = '${order}' and s.waits_for is not null`);
  await sam.call('POST', '/v1/jobs/signal', { job: order, name: 'received' });
  await waitUntil(dashboard, `exists (select from leasehold.steps where name = 'approve')`);
  await add(repeat(1, 'crm.merge', { customer_id: 'cus_8810' }));
  await add([...videos('spring-sale.mp4', 'oak-chair.mp4'), ...repeat(2, 'sms.send')]);
  await waitUntil(
    dashboard,
    `4 = (select count(*) from leasehold.job_events e join leasehold.jobs j on j.id = e.job_id
      where e.type = 'claimed' and j.type in ('video.export', 'sms.send'))`,
  );
  const typo = await sam.call('POST', '/v1/jobs', {
    queue: 'crm.sync',
    type: 'crm.snyc',
    payload: { all: true },
  });
  const reminder = { delay: '15 h', tags: ['reminder'] } as const;
  return {
    order,
    dead: await find(`j.payload ->> 'customer_id' = 'cus_4711'`),
    unreachable: await find(`j.ordering_key = 'acc_7'`),
    asked: await find(`j.type = 'crm.merge' and s.stop_reason is not null`),
    running: await find(`j.type = 'video.export'`),
    delayed: await add(repeat(1, 'email.receipt', { options: reminder })),
    paused: await add(repeat(2, 'report.export')),
    limited: await add(videos('showroom.mp4', 'assembly.mp4', 'care-guide.mp4')),
    throttled: await add(repeat(1, 'sms.send')),
    blocked: await add(repeat(1, 'crm.sync', { options: { orderingKey: 'acc_7' } })),
    misspelt: (typo as { readonly id: string }).id,
  };
}
