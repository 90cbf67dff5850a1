/** The ten daily tasks of an operator, in the order of one afternoon. */
import { afterAll, expect, test } from 'vitest';

import { claim, fail } from '../../shared/client/leases.ts';
import type { Job } from '../../shared/jobs/schemas.ts';
import { waitForStableLog } from '../support/stable-log.ts';
import { createCliHarness } from './support/cli-harness.ts';

const cli = await createCliHarness();
afterAll(() => cli.close());
const { api } = cli.client;

/** Runs a command that must succeed, and returns its output. */
async function run(line: string, ...more: string[]): Promise<string> {
  await waitForStableLog(cli.app.deps().sql);
  const { code, out, err } = await cli.run([...line.split(' '), ...more]);
  if (code !== 0) throw new Error(err);
  return out;
}

async function addDeadJob(customer: string, code: string, queue = 'payments'): Promise<string> {
  const job = { queue, type: 'payment.refund', payload: { customer_id: customer } };
  const { id } = await api.enqueueJob({ ...job, tags: [`of-${customer}`] });
  const claimed = await claim(cli.client, queue);
  if (claimed === undefined) throw new Error('nothing to claim');
  await fail(cli.client, claimed, { error: { code, message: 'Refused.' }, class: 'permanent' });
  return id;
}

/** Adds a job and takes it. Returns its lease. */
async function addRunningJob(queue: string) {
  const { id } = await api.enqueueJob({ queue, type: 'email.send', payload: null });
  const { jobs } = await api.claimFromQueues({ queues: [queue] });
  return { id, fencing_token: jobs[0]?.fencing_token ?? '' };
}

const idsIn = (out: string): string[] => out.match(/^[0-9a-f-]{36}/gm) ?? [];
const declined = await addDeadJob('cus_4711', 'card_declined');
await addDeadJob('cus_1', 'gateway_auth');
await addDeadJob('cus_2', 'gateway_auth');

test("O.2 task 1: see why a customer's job failed", async () => {
  const out = await run('list cus_4711');
  expect(idsIn(out)).toEqual([declined]);
  expect(out).toContain('card_declined: Refused.');
});

test('O.1 task 2: retry all jobs with one error', async () => {
  expect(await run('errors')).toMatch(
    /Refused\. +gateway_auth +payments +payment.refund +2 +0 +·+\S+ /,
  );
  expect(idsIn(await run('list --error gateway_auth'))).toHaveLength(2);
  expect(await run('retry --error gateway_auth --yes --reason renewed')).toBe('Retried 2 jobs.\n');
  expect(idsIn(await run('list --state dead'))).toEqual([declined]);
});

test('task 3: pause a queue', async () => {
  await run('pause payments --reason outage');
  expect(await run('status')).toMatch(/payments +paused/);
});

test('O.2 task 4: find a job by short id, tag or payload value', async () => {
  for (const words of [declined.slice(-8), 'of-cus_4711', 'refund customer_id:cus_4711']) {
    expect(idsIn(await run(`list ${words}`))).toEqual([declined]);
  }
  expect(await run(`get ${declined.slice(-8)}`)).toContain(declined);
});

test('O.3 task 5: see throughput and latency for 24 hours', async () => {
  await api.completeLease(await addRunningJob('emails'));
  expect(await run('stats')).toMatch(/emails +1 +\S+ +0 +0( +\d+ m?s){4}\n/);
  expect(await run('stats --queue emails')).toMatch(/^TYPE.*\nemail.send +1 /);
});

test('task 6: take and finish a job that needs a person', async () => {
  await api.putQueue({ queue: 'reviews', on_exhausted: 'escalate', escalate_after: 1 });
  const lease = await addRunningJob('reviews');
  await api.failLease({ ...lease, error: { code: 'unsure', message: 'Check it.' } });
  expect(await run('list --state needs-a-person')).toContain(`${lease.id}  needs a person`);
  expect(await run('needs-a-person take')).toContain('yours until');
  expect(await run(`needs-a-person complete ${lease.id.slice(-8)}`)).toContain('is now done');
});

test('O.4 task 7: reschedule a job', async () => {
  const [id = ''] = idsIn(await run('enqueue reminder --delay 1h'));
  expect(idsIn(await run('list --state scheduled'))).toEqual([id]);
  expect(await run(`edit ${id.slice(-8)} --delay 3.5h`)).toContain('(in 3 h');
});

test('O.4 task 8: create and change a schedule', async () => {
  await run(
    'schedules put nightly --time-zone UTC --type invoice --payload [1] --cron',
    '0 3 * * *',
  );
  await run('schedules edit nightly --cron', '0 4 * * *');
  expect(await api.getSchedule({ name: 'nightly' })).toMatchObject({
    cron: '0 4 * * *',
    payload: [1],
  });
});

test('O.4 task 9: clone a job with its tags, keys and options, and edit the payload', async () => {
  const kept = {
    queue: 'parcels',
    type: 'parcel.send',
    priority: 'high' as const,
    tags: ['eu'],
    ordering_key: 'o',
    dedup_key: 'd',
    max_attempts: 9,
    max_unknown_attempts: 2,
    retry_budget_seconds: 600,
    schema_version: 3,
    headers: { tenant: 'acme' },
  };
  const { id } = await api.enqueueJob({
    ...kept,
    payload: { kg: 1, to: { zip: '1', name: 'Ada' } },
  });
  expect(await run(`clone ${id}`)).toContain('same dedup key');
  await run(`cancel ${id}`);
  const [copy = ''] = idsIn(await run(`clone ${id.slice(-8)} --set kg=2 --set to.zip=10115`));
  const payload = { kg: 2, to: { zip: '10115', name: 'Ada' } };
  expect(await cli.json<Job>(['get', copy])).toMatchObject({ ...kept, payload });
  const [other = ''] = idsIn(await run(`clone ${id} [7] --dedup-key e`));
  expect(await cli.json<Job>(['get', other])).toMatchObject({ payload: [7], dedup_key: 'e' });
});

test('task 10: see who changed what since yesterday', async () => {
  await run('queues set emails concurrency_limit=12');
  const out = await run('changes --since yesterday');
  expect(out).toMatch(/cli-tests +payments +paused the queue +outage/);
  expect(out).toMatch(/retried 2 jobs +renewed/);
  expect(out).toContain('concurrency_limit none → 12');
  expect(out).toContain('cron 0 3 * * * → 0 4 * * *');
  expect(await run('events --since 2h --type paused')).toContain('outage');
  const later = { now: () => Date.now() + 3 * 86_400_000 };
  for (const command of ['changes', 'events', 'list']) {
    expect(await cli.run([command, '--since', 'yesterday'], later)).toMatchObject({
      code: 0,
      out: '',
    });
  }
});

test.each([
  ['erors', 'errors'],
  ['schedules edti nightly', 'edit'],
  ['retry --eror x', '--error'],
  ['list --queue paymnets', 'payments'],
  ['stats --queue paymnets', 'payments'],
  ['changes --queue paymnets', 'payments'],
  ['queues get paymnets', 'payments'],
  ['schedules get nigthly', 'nightly'],
  ['schedules pause nigthly', 'nightly'],
  ['list --error card_declnied', 'card_declined'],
  ['discard --error card_declnied --yes --reason r', 'card_declined'],
])('"%s" fails and suggests %s', async (line, meant) => {
  await expect(run(line)).rejects.toThrow(new RegExp(`Did you mean "?${meant}`));
});
