/** Who has the places of a tenant. test/proofs/simulation/fair-share/ proves the bound. */
import { uuidv7 } from 'uuidv7';
import { beforeEach, expect, test } from 'vitest';

import { callRow, callSql } from '../../../../shared/database/call-sql.ts';
import { enqueueBatch } from '../../../../shared/jobs/enqueue.ts';
import type { NewJob } from '../../../../shared/jobs/options.ts';
import type { Sql } from '../../../../shared/lib/ports.ts';
import { advanceClock } from '../../../support/clock.ts';
import { addJob, claimJobs, eventTypes } from '../../../support/sql/lease-core.ts';
import type { Lease } from '../../../support/sql/lease-core.ts';
import { callStep } from '../../../support/sql/step-calls.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';
import { useDatabase } from '../../../support/fixture.ts';

const HOUR = 3_600_000;
const ACME = { ordering_key: 'acme' };

const lab = withQueue(await useDatabase());
const { sql, pool } = lab.db;
beforeEach(async () => {
  await lab.configure({ key_mode: 'fair', key_after_death: 'continue', key_concurrency: 1 });
  await freeKeys(); // ends the round that new settings begin
});

const add = (job: Partial<NewJob> = {}) => addJob(sql, { queue: lab.queue, ...ACME, ...job });
const complete = (lease: Lease) => callRow(sql, 'complete', lease);
const sleep = (lease: Lease) => callStep(sql, lease, 'wait', 'nap', 'sleep', HOUR);
const freeKeys = () => callRow(sql, 'free_keys', { queue: lab.queue, limit: 10, actor: 'tick' });
const edit = (id: string, delay: string) =>
  lab.value(`leasehold.edit_job($1, clock_timestamp() + $2, null, 'maria')`, id, delay);
const lockByDuplicate = (open: Sql) => addJob(open, { queue: lab.queue, dedup_key: 'k' });

async function claimAll() {
  const claim = { queue: lab.queue, owner: 'worker', claim_id: uuidv7(), limit: 25 };
  return (await claimJobs(sql, claim)).map((job) => ({ ...job, owner: claim.owner }));
}

async function addMany(count: number, job: Partial<NewJob> = {}): Promise<void> {
  const one = { queue: lab.queue, type: 't', payload: null, ...ACME, ...job };
  const jobs = Array.from({ length: count }, () => ({ ...one, id: uuidv7() }));
  await enqueueBatch(sql, { jobs, actor: 'test' });
}

const error = { code: 'busy', message: 'Busy.' };
const WAITS = Object.entries<(lease: Lease) => Promise<unknown>>({
  sleep,
  'back off': (lease) => callRow(sql, 'fail', { ...lease, error, retry_after_ms: HOUR }),
  'are snoozed': (lease) => callRow(sql, 'snooze', { ...lease, delay_ms: HOUR }),
  'wait for a signal': (lease) => lab.waitFor(lease),
  'wait for a person': (lease) => lab.ask(lease),
});

test.each(WAITS)('ten jobs that %s do not stop their tenant', async (_, wait) => {
  await lab.configure({ key_concurrency: 10 });
  await addMany(15);
  for (const lease of await claimAll()) await wait(lease);
  await addMany(6);
  const later = await claimAll();
  expect(later.map((job) => job.fencing_token)).toEqual(Array(10).fill(later[0]?.fencing_token));
  for (const lease of later) await complete(lease);
  await complete(await lab.claim());

  await advanceClock(pool, HOUR);
  expect(await claimAll()).toHaveLength(10);
});

test('a delayed job holds no place, and starts on time without another call', async () => {
  const delayed = await add({ delay_ms: HOUR });
  await complete(await lab.start(ACME));
  expect(await claimAll()).toEqual([]);
  await advanceClock(pool, HOUR);
  expect(await claimAll()).toMatchObject([{ job_id: delayed }]);
});

test('a job that backs off after its second crash holds no place', async () => {
  await lab.start(ACME);
  const next = await add();
  await advanceClock(pool, '31 s');
  await lab.claim();
  await advanceClock(pool, '31 s');
  expect(await claimAll()).toMatchObject([{ job_id: next }]);
});

test('when many jobs of a tenant fall due together, another waits only for its places', async () => {
  await lab.configure({ key_concurrency: 3 });
  await addMany(300, { delay_ms: HOUR });
  await advanceClock(pool, '61 min');
  await add({ ordering_key: 'small' });
  const started = [];
  for (let count = 0; count < 5; count += 1) {
    const job = await lab.claim();
    started.push(job.ordering_key);
    await complete(job);
  }
  expect(started).toEqual(['acme', 'acme', 'acme', 'small', 'acme']);
});

test.each([true, false])(
  'a signal wakes a job that has no place (autocommit: %s)',
  async (autocommit) => {
    const waiting = await lab.start(ACME);
    await lab.waitFor(waiting, { forever: true });
    await add({ delay_ms: HOUR });
    const signal = { job_id: waiting.job_id, name: 'go', autocommit };
    expect(await callRow(sql, 'signal', signal)).toMatchObject({ outcome: 'woken' });
    await lab.wakes();
    expect(await claimAll()).toMatchObject([{ job_id: waiting.job_id }]);
  },
);

test('a woken job waits for a place', async () => {
  const waiting = await lab.start(ACME);
  await lab.waitFor(waiting, { forever: true });
  const running = await lab.start(ACME);
  await lab.signal(waiting);
  expect(await claimAll()).toEqual([]);
  await complete(running);
  expect(await claimAll()).toMatchObject([{ job_id: waiting.job_id }]);
});

test('a job spawns a child for its own tenant, whose end wakes it without a place', async () => {
  const parent = await lab.start(ACME);
  await add({ delay_ms: HOUR });
  await lab.spawn(parent, [ACME]);
  await lab.join(parent);
  await complete(await lab.claim());
  expect(await lab.wakes()).toBe(true);
  expect(await claimAll()).toMatchObject([{ job_id: parent.job_id }]);
});

test('an edit of the due time moves the place', async () => {
  const [first, second] = [await add(), await add()];
  await edit(first, '2 hours');
  expect(await lab.value(`leasehold.has_due($1)`, lab.queue)).toBe(true);
  await edit(second, '1 hour');
  await edit(first, '0');
  expect(await claimAll()).toMatchObject([{ job_id: first }]);
});

test('a job that waits for the one that it replaces holds up no other', async () => {
  const replacing = { ...ACME, dedup_key: 'report', on_duplicate: 'replace' } as const;
  await sleep(await lab.start(replacing));
  await add(replacing);
  const other = await add();
  expect(await claimAll()).toMatchObject([{ job_id: other }]);
});

test('a debounced job whose longest wait is over keeps its turn in its tenant', async () => {
  const debounced = { debounce_key: 'k', debounce_seconds: 1, max_wait_seconds: 2 };
  const running = await lab.start(ACME);
  await add(debounced);
  await advanceClock(pool, '3 s');
  await add();
  const last = await add(debounced);
  await complete(running);
  expect(await claimAll()).toMatchObject([{ job_id: last }]);
});

test('a job that an open transaction has locked holds up no other, and gets its turn later', async () => {
  const running = await lab.start(ACME);
  const [locked, next] = [await add({ dedup_key: 'k' }), await add()];
  await lab.inTransaction(async (open) => {
    await lockByDuplicate(open);
    await complete(running);
    const passing = await lab.claim();
    expect(passing.job_id).toBe(next);
    await complete(passing);
  });
  await freeKeys();
  expect(await claimAll()).toMatchObject([{ job_id: locked }]);
});

test('a place that an open transaction has locked is taken back after it', async () => {
  await add({ dedup_key: 'k', delay_ms: HOUR });
  const next = await lab.inTransaction(async (open) => {
    await lockByDuplicate(open);
    return await add();
  });
  expect(await freeKeys()).toEqual({ freed: 1, state: 'done' });
  expect(await claimAll()).toMatchObject([{ job_id: next }]);
});

test('in strict order a sleeping job holds up its key, until the queue becomes fair', async () => {
  await lab.configure({ key_mode: 'ordered' });
  await sleep(await lab.start(ACME));
  const next = await add();
  expect(await claimAll()).toEqual([]);
  await lab.configure({ key_mode: 'fair' });
  await freeKeys();
  expect(await claimAll()).toMatchObject([{ job_id: next }]);
});

test(
  'a sleeping job without a place shows as sleeping, and its history does not grow',
  { tags: 'slow' },
  async () => {
    const sleeping = await lab.start(ACME);
    await sleep(sleeping);
    const history = await eventTypes(pool, sleeping.job_id);
    await complete(await lab.start(ACME));
    await lab.start(ACME);
    expect(await eventTypes(pool, sleeping.job_id)).toEqual(history);
    expect(await lab.value('leasehold.get_job($1)', sleeping.job_id)).toMatchObject({
      waiting_for: 'sleep',
      wait_reason: null,
    });

    const due = await add();
    expect(await lab.value('leasehold.get_job($1)', due)).toMatchObject({
      waiting_for: 'ordering_key',
    });
    expect(
      await callSql(sql, 'blocked_keys', { queue: lab.queue, after: null, limit: 9 }),
    ).toMatchObject([{ waiting: 1 }]);
    expect(
      await lab.value(
        'select to_jsonb(c) from leasehold.queue_counts($1, clock_timestamp(), 9) c',
        lab.queue,
      ),
    ).toMatchObject({ waiting: 1, parked: 1 });
  },
);
