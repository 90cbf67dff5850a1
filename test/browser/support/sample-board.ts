/** An afternoon at a shop: refunds have failed for three hours, images fall behind, and exports are paused. */
import { readFileSync } from 'node:fs';

import { acknowledge, allPublished, claimed } from '../../outbox/support/shard-calls.ts';
import { createAgent } from './agent.ts';
import type { Agent } from './agent.ts';
import type { BoardHarness } from './board-harness.ts';
import { appendEvent, quarantine } from './outbox.ts';

/** Ids of jobs on the sample board. */
export interface SampleBoard {
  readonly running: string;
  readonly delayed: string;
  /** The refund of customer cus_4711, one of 28 dead jobs with the error gateway_auth. */
  readonly dead: string;
  /** Its agent has asked for a person. */
  readonly asked: string;
  /** A job with steps and a retry, which waits for an answer. */
  readonly order: string;
}

const QUEUES = ['payments', 'images', 'emails', 'crm-sync', 'exports'];
const SCHEDULES = [
  ['half-hourly-sync', '*/30 * * * *', 'crm-sync', 'crm.update'],
  ['nightly-invoices', '0 3 * * *', 'payments', 'invoice.create'],
  ['thumbnail-cleanup', '15 22 * * 0', 'images', 'image.cleanup'],
  ['weekly-report', '0 9 * * 1', 'exports', 'report.export'],
  ['newsletter', '0 10 1 * *', 'emails', 'email.newsletter'],
] as const;

export async function fillBoard(harness: BoardHarness, timeZone = 'UTC'): Promise<SampleBoard> {
  const { pool } = harness.deployment.database;
  await addChanges(harness, timeZone);
  await pool.query(readFileSync(new URL('sample-week.sql', import.meta.url), 'utf8'));
  const shop = await createAgent(harness, 'shop');
  const order = await add(shop, 'payments', 'order.return');
  await runOrder(await createAgent(harness, 'refund-agent'));
  const asked = await add(shop, 'crm-sync', 'crm.merge');
  const merge = await (await createAgent(harness, 'crm-agent')).claim('crm-sync');
  await merge.ask('Are these two the same customer?');
  const delayed = await add(shop, 'emails', 'email.reminder', { delay_seconds: 15 * 3600 });
  const running = await addBacklog(harness, shop);
  await addOutbox(harness, shop);
  await pool.query('analyze');
  const { rows } = await pool.query<{ id: string }>(
    `select id from leasehold.jobs where payload ->> 'customer_id' = 'cus_4711'`,
  );
  return { running, delayed, dead: rows[0]?.id ?? '', asked, order };
}

async function add(agent: Agent, queue: string, type: string, more: object = {}): Promise<string> {
  const payload = { customer_id: 'cus_8810', order_id: 'ord_20655' };
  const job = await agent.call('POST', '/v1/jobs', { queue, type, payload, ...more });
  return (job as { readonly id: string }).id;
}

/** Sets up queues and schedules, and changes some of them over several days. */
async function addChanges(harness: BoardHarness, timeZone: string): Promise<void> {
  const sam = await createAgent(harness, 'sam@acme.test');
  const jonas = await createAgent(harness, 'jonas@acme.test');
  // The log refuses updates, so this transaction turns its triggers off.
  const letPass = (time: string): Promise<unknown> =>
    harness.deployment.database.pool.query(`
      set local session_replication_role = replica;
      update leasehold.queue_events set at = at - interval '${time}';
      update leasehold.queues set paused_at = paused_at - interval '${time}', created_at = created_at - interval '${time}'`);
  for (const queue of QUEUES) {
    const settings = { delivery: 'pull', backoff_base_ms: 0, concurrency_limit: 40 };
    await jonas.call('PUT', `/v1/queues/${queue}`, { ...settings, max_run_seconds: 3600 });
  }
  for (const [name, cron, queue, type] of SCHEDULES) {
    const job = { queue, type, payload: { scope: 'all', send_to: 'finance@acme.test' } };
    await jonas.call('PUT', `/v1/schedules/${name}`, { cron, time_zone: timeZone, ...job });
  }
  await letPass('7 days');
  await sam.call('POST', '/v1/queues/emails/pause', { reason: 'The mail provider is down' });
  await letPass('22 minutes');
  await sam.call('POST', '/v1/queues/emails/resume', {});
  await letPass('3 hours');
  await jonas.call('PATCH', '/v1/schedules/weekly-report', { cron: '30 7 * * 1' });
  await letPass('19 hours');
  await sam.call('POST', '/v1/schedules/newsletter/pause', {});
  await letPass('43 minutes');
  await sam.call('POST', '/v1/queues/exports/pause', { reason: 'Warehouse upgrade' });
  await letPass('73 minutes');
  await jonas.call('PUT', '/v1/queues/images', { concurrency_limit: 4 });
  await letPass('24 minutes');
}

async function runOrder(agent: Agent): Promise<void> {
  const received = { signals: ['received'] };
  let job = await agent.claim('payments');
  await job.step('find-order', 'done', { paid: '1,280.00 €' });
  await job.fail('carrier_timeout', 'The carrier did not answer within 10 s');
  job = await agent.claim('payments');
  await job.step('print-label', 'done', { parcel: 'JD0146' });
  await job.wait('warehouse', 'signal', received);
  await agent.call('POST', `/v1/jobs/${job.id}/signals`, { name: 'received' });
  job = await agent.claim('payments');
  await job.wait('warehouse', 'signal', received);
  await job.spawn('notify', 'emails', 2);
  await (await agent.claim('emails')).complete();
  await (await agent.claim('emails')).complete();
  const question = {
    question: 'Only 2 of 3 chairs came back. How much may I refund?',
    choices: ['Refund 856 €', 'Refund 1,280 €', 'No refund'],
  };
  await job.wait('approve', 'question', question, 3 * 86_400_000);
}

/** Adds waiting and running jobs, and returns the id of a running one. */
async function addBacklog(harness: BoardHarness, shop: Agent): Promise<string> {
  for (let at = 0; at < 8; at += 1) {
    await add(shop, 'images', 'image.resize', { payload: { file: `chair-${at}.jpg`, width: 640 } });
    if (at % 4 === 0) await add(shop, 'exports', 'report.export', { payload: { scope: 'stock' } });
  }
  let id = '';
  for (const number of [1, 2, 3, 4]) {
    const job = await (await createAgent(harness, `images-worker-${number}`)).claim('images', 3000);
    await job.progress(`${number} of 6 sizes`);
    id = job.id;
  }
  await harness.deployment.database.pool.query(`
    update leasehold.job_state set run_at = run_at - interval '14 minutes' where queue in ('images', 'exports') and lane = 3;
    update leasehold.job_state set run_at = run_at - interval '18 minutes', stopped_at = stopped_at - interval '18 minutes'
    where lane = 7`);
  return id;
}

async function addOutbox(harness: BoardHarness, shop: Agent): Promise<void> {
  const order = { aggregate_type: 'order', aggregate_id: 'ord_20655' };
  const { sql } = harness.deployment.database;
  for (const type of ['order.created', 'payment.captured', 'order.shipped']) {
    await appendEvent(shop, { ...order, type });
    const batch = await claimed(sql);
    await acknowledge(sql, batch, allPublished(batch));
  }
  const error = { code: 'http_422', message: 'Schema version 4 is unknown' };
  await quarantine(harness, shop, { ...order, type: 'refund.created' }, error);
  for (const type of ['refund.approved', 'order.changed', 'refund.sent']) {
    await appendEvent(shop, { ...order, type });
  }
  await appendEvent(shop, { ...order, aggregate_id: 'ord_20873', type: 'order.created' });
}
