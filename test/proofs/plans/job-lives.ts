/** Runs a few jobs of every kind from start to end, through the routines that producers and workers call. */
import type pg from 'pg';
import { uuidv7 } from 'uuidv7';
import { expect } from 'vitest';

import { callRow, callSql, callValue } from '../../../shared/database/call-sql.ts';
import type { NewJob } from '../../../shared/jobs/options.ts';
import type { Sql } from '../../../shared/lib/ports.ts';
import { addBatch, claimJob, claimJobs, newJob } from '../../support/sql/lease-core.ts';
import type { ClaimedJob, Lease } from '../../support/sql/lease-core.ts';
import { callStep, sendSignal, wakeParents } from '../../support/sql/step-calls.ts';

/** The queue of all jobs that need no queue settings. No job is due in it after a run. */
const MAIN = 'main';
const owner = 'worker';
const error = { code: 'broken', message: 'It broke.' };

/**
 * @param pool lets leases expire, which is not part of what the caller measures
 * @param run is part of the name of each key, topic, limit and queue besides the main one, so that runs don't meet
 */
export async function runJobsOfEveryKind(sql: Sql, pool: pg.Pool, run: string): Promise<void> {
  const calls = createCalls(sql, pool, run);
  for (const life of [reports, failures, steps, waits, children, cancels, sagas, keys, limits])
    await life(calls);
  await callValue(sql, 'roll_up_stats', { limit: 20 });
}

type Calls = ReturnType<typeof createCalls>;

function createCalls(sql: Sql, pool: pg.Pool, run: string) {
  const toJobs = (jobs: Partial<NewJob>[]) => jobs.map((job) => newJob({ queue: MAIN, ...job }));
  const add = (...jobs: Partial<NewJob>[]) => addBatch(sql, toJobs(jobs));
  const claim = (queue = MAIN) => claimJob(sql, queue, owner, 600);
  return {
    sql,
    run,
    toJobs,
    add,
    claim,
    start: async (job: Partial<NewJob> = {}) => {
      await add(job);
      return await claim(job.queue);
    },
    claimMany: async (count: number, queue = MAIN): Promise<Lease[]> => {
      const args = { queue, owner, claim_id: uuidv7(), limit: 10, lease_seconds: 600 };
      const jobs = await claimJobs(sql, args);
      expect(jobs).toHaveLength(count);
      return jobs.map(({ job_id, fencing_token }) => ({ job_id, fencing_token, owner }));
    },
    complete: async (lease: Lease, outcome = 'succeeded') =>
      expect(await callRow(sql, 'complete', { ...lease, result: 1 })).toMatchObject({ outcome }),
    completeAll: async (leases: Lease[], wait = false) =>
      expect(await callSql(sql, 'complete_batch', { owner, reports: leases, wait })).toMatchObject(
        leases.map(() => ({ outcome: 'succeeded' })),
      ),
    kill: (lease: Lease) => callRow(sql, 'fail', { ...lease, error, class: 'permanent' }),
    expire: ({ job_id }: Lease) =>
      pool.query('update leasehold.job_state set run_at = now() where job_id = $1', [job_id]),
    configure: async (name: string, settings: object) => {
      const queue = `${run} ${name}`;
      await callValue(sql, 'configure_queue', { queue, settings });
      return queue;
    },
    spawn: (lease: Lease, name: string, jobs: Partial<NewJob>[], isCall = false) =>
      callStep(sql, lease, 'spawn', name, toJobs(jobs), isCall),
    join: async (lease: Lease, name: string, onDead: string) =>
      (
        await callStep(sql, lease, 'wait', `${name}/joined`, 'join', null, {
          on_dead_child: onDead,
        })
      ).outcome,
  };
}

async function reports({ sql, run, toJobs, add, start, claim, claimMany, ...c }: Calls) {
  const jobs = toJobs([{}, { tags: [run] }, { expires_in_seconds: 600 }]);
  await addBatch(sql, jobs);
  await addBatch(sql, jobs);
  const claimArgs = { queue: MAIN, owner, claim_id: uuidv7(), limit: 3 };
  await callSql(sql, 'claim', claimArgs);
  const claimed: ClaimedJob[] = await callSql(sql, 'claim', claimArgs);
  const leases = claimed.map((job) => ({ ...job, owner }));
  const chunks = [
    { seq: 1, kind: 'stream', name: 'text', value: 'Hi' },
    { seq: 2, kind: 'log', name: 'info', value: { message: 'Hi' } },
  ];
  const requests = leases.map((lease) => ({ ...lease, step: 1, chunks }));
  await callSql(sql, 'job_queues', { job_ids: leases.map(({ job_id }) => job_id) });
  await callSql(sql, 'heartbeat_batch', { owner, requests });
  await callSql(sql, 'append_output_batch', { owner, requests });
  await c.completeAll(leases);
  await c.completeAll(leases, true);

  const lease = await start({ priority: 'high' });
  await callRow(sql, 'heartbeat', { ...lease, step: 1 });
  await callSql(sql, 'append_output', { ...lease, chunks });
  await callValue(sql, 'check_cancelled', lease);
  await callValue(sql, 'lock_uncancelled', { job_ids: [lease.job_id] });
  const added = { ...toJobs([{}])[0], added_by: lease.job_id, added_as: 'first' };
  await callSql(sql, 'enqueue_batch', { jobs: [added], actor: owner });
  await callRow(sql, 'release', lease);
  const again = await claim();
  await callSql(sql, 'load_concurrent_output', again);
  await callRow(sql, 'complete', { ...again, raise: true });
  await c.complete(await claim());

  await add({}, {}, {}, {});
  const routines = ['snooze', 'decline', 'escalate', 'fail'];
  const ends = (await claimMany(4)).map((one, at) => ({
    ...one,
    routine: routines[at],
    delay_ms: 3_600_000,
    retry_after_ms: 3_600_000,
    question: 'What now?',
    error: { code: 'unknown_type', message: 'No handler.' },
  }));
  await callSql(sql, 'report_batch', { owner, requests: ends });
  await callSql(sql, 'report_batch', { owner, requests: ends });
  // The declined job would be due again in a few seconds.
  await callValue(sql, 'cancel', { job_id: ends[1]?.job_id ?? '', actor: owner });
}

async function failures({ sql, start, claim, complete, kill, expire, configure }: Calls) {
  const queue = await configure('retries', { backoff_initial_ms: 0 });
  await callRow(sql, 'fail', { ...(await start({ queue })), error, class: 'transient' });
  const crashed = await claim(queue);
  await expire(crashed);
  const recovered = await claim(queue);
  await complete(crashed, 'lease_lost');
  await expire(recovered);
  await callValue(sql, 'reap', { queue, limit: 5, actor: owner });
  await kill(await claim(queue));
}

async function steps({ sql, toJobs, add, claim, claimMany, complete, completeAll }: Calls) {
  await add({}, {});
  const leases = await claimMany(2);
  for (const name of ['one', 'two', 'two']) {
    const sent = leases.map((lease) => ({ ...lease, name, state: 'done', result: '1' }));
    await callSql(sql, 'save_steps', { owner, steps: sent });
  }
  await completeAll(leases.slice(1));
  await callRow(sql, 'pause', leases[0] as Lease);
  const lease = await claim();
  await callSql(sql, 'load_steps', lease);
  await callRow(sql, 'save_step', { ...lease, name: 'once', state: 'begun' });
  const seen = { name: 'one', position: 1 };
  await callRow(sql, 'save_step', { ...lease, name: 'once', state: 'done', raise: true, seen });
  for (const iteration of [1, 2]) {
    await callRow(sql, 'save_step', { ...lease, name: 'loop/page', state: 'done' });
    await callRow(sql, 'next_iteration', { ...lease, name: 'loop', iteration, value: '1' });
  }
  await callRow(sql, 'add_as_step', { ...lease, name: 'add', jobs: toJobs([{}]) });
  await callRow(sql, 'fail', { ...lease, error, class: 'permanent', step: 'last' });
  await complete(await claim());
}

async function waits({ sql, run, start, claim, complete }: Calls) {
  let lease = await start();
  await callStep(sql, lease, 'wait', 'nap', 'sleep', 0);
  await callRow(sql, 'watch_gap', { ...lease, names: ['nap'], delay_ms: 9000 });
  await callValue(sql, 'skip_steps', { ...lease, skipped: { nap: true } });
  lease = await claim();
  const reply = ['reply', 'signal', null, { signals: ['go'] }];
  await callStep(sql, lease, 'wait', ...reply);
  await callValue(sql, 'record_stall', lease);
  await sendSignal(sql, lease.job_id, 'go', uuidv7());
  await sendSignal(sql, lease.job_id, 'unread', uuidv7());
  lease = await claim();
  await callStep(sql, lease, 'wait', ...reply);

  const topic = `paid=${run}`;
  const event = ['paid', 'signal', null, { signals: [topic], topic }];
  await callStep(sql, lease, 'wait', ...event);
  const events = [{ id: uuidv7(), topic, payload: '{}' }];
  await callSql(sql, 'publish_events', { deliveries: {}, jobs: [], keyed: events, actor: owner });
  await wakeParents(sql);
  lease = await claim();
  await callStep(sql, lease, 'wait', ...event);

  const question = { kind: 'question', options: { question: 'Approve?' } };
  await callSql(sql, 'wait', { ...lease, waits: [{ name: 'ask', ...question }], suspend: false });
  const losers = [{ name: 'ask', kind: 'question' }];
  await callRow(sql, 'end_race', { ...lease, name: 'race', winner: 'nap', losers, lost: ['ask'] });
  await callSql(sql, 'wait', { ...lease, waits: [{ name: 'more', ...question }], suspend: false });
  await complete(lease);
}

async function children({ sql, run, start, claim, claimMany, spawn, join, ...c }: Calls) {
  const existing = await start({ dedup_key: run });
  let parent = await start({ ordering_key: `${run} parent` });
  await spawn(parent, 'parts', [{}, {}, {}, { dedup_key: run }]);
  expect(await join(parent, 'parts', 'continue')).toBe('suspended');
  await c.kill(await claim());
  await c.completeAll(await claimMany(2));
  await c.complete(existing);
  await wakeParents(sql);
  parent = await claim();
  expect(await join(parent, 'parts', 'continue')).toBe('saved');
  await callSql(sql, 'load_children', { ...parent, name: 'parts/joined', after: 0 });
  const parsed = [{ position: 2, result: 1 }];
  await callSql(sql, 'save_parsed', { ...parent, name: 'parts/joined', parsed });

  await spawn(parent, 'call', [{}], true);
  await c.kill(await claim());
  expect(await join(parent, 'call', 'fail')).toBe('saved');
  await spawn(parent, 'loop/call', [{}], true);
  const lost = await claim();
  await callRow(sql, 'next_iteration', { ...parent, name: 'loop', iteration: 1, value: '1' });
  await c.complete(lost, 'cancelled');
  await c.complete(parent);
  await callRow(sql, 'continue_cancel', parent);
  await wakeParents(sql);
}

async function cancels({ sql, run, add, start, claim, claimMany, spawn, complete }: Calls) {
  const parent = await start();
  await spawn(parent, 'parts', [{}, {}]);
  const child = await claim();
  await callValue(sql, 'cancel_at_commit', { job_id: parent.job_id, actor: owner });
  await callRow(sql, 'heartbeat', { ...child, step: 1 });
  await claimMany(0);
  await complete(child, 'cancelled');
  await complete(parent, 'cancelled');
  await callRow(sql, 'continue_cancel', parent);

  await add({ cancel_on: [`left=${run}`] });
  await complete(await claim());
  await wakeParents(sql);
}

async function sagas({ sql, run, start, claim, complete, kill }: Calls) {
  const queue = `${run} undos`;
  for (const end of [complete, kill]) {
    const lease = await start();
    const job = { id: uuidv7(), queue, type: 'refund' };
    await callRow(sql, 'begin_undo', { ...lease, name: 'charge', key: run, job, settle_ms: 0 });
    await callRow(sql, 'save_step', { ...lease, name: 'charge', state: 'done' });
    await end(lease);
  }
  await wakeParents(sql);
  await complete(await claim(queue));
  await wakeParents(sql);
}

async function keys({ run, add, start, claim, claimMany, complete, completeAll, ...c }: Calls) {
  await add({ ordering_key: run }, { ordering_key: run }, { ordering_key: run });
  await complete(await claim());
  const slot = { served: [MAIN], slots: 1000, launch_id: uuidv7(), few: 32, seed: 1 };
  await callSql(c.sql, 'pass_slot', { ...slot, is_early: false, key: null });
  const chain = { launch_id: uuidv7(), is_early: true, key: null, queue: MAIN };
  await callSql(c.sql, 'pass_slot', { ...slot, ...chain });
  await completeAll(await claimMany(1));
  await complete(await claim());

  const running = await start({ dedup_key: run });
  await add({ dedup_key: run }, { dedup_key: run, on_duplicate: 'replace' });
  await complete(running);
  await callValue(c.sql, 'may_be_replaced', running);
  await callSql(c.sql, 'claim_after_report', { queue: `${run} none`, owner, claim_id: uuidv7() });
  const debounced = { debounce_key: run, debounce_seconds: 3600 };
  await add({ unique_key: run }, { unique_key: run }, debounced, debounced);
  await completeAll(await claimMany(2));

  const fair = { key_mode: 'fair', key_concurrency: 1, key_after_death: 'continue' };
  const queue = await c.configure('tenants', fair);
  await add(...['a', 'a', 'b', 'b'].map((ordering_key) => ({ queue, ordering_key })));
  await completeAll(await claimMany(2, queue));
  for (const lease of await claimMany(2, queue)) await complete(lease);
}

async function limits({ sql, run, add, claim, claimMany, complete, completeAll, ...c }: Calls) {
  const settings = { concurrency: 2, rate_limit_units: 100, rate_limit_per_ms: 60_000 };
  const queue = await c.configure('limited', settings);
  await add({ queue }, { queue }, { queue });
  await completeAll(await claimMany(2, queue));
  const slots = { max_concurrency: 5, served: [queue] };
  const claimArgs = { queue, owner, claim_id: uuidv7(), launch_id: uuidv7(), slots };
  await completeAll((await claimJobs(sql, claimArgs)).map((job) => ({ ...job, owner })));

  await sql.query(
    `insert into leasehold.limits (id, units, per_ms, burst, concurrency) values ($1, 100, 1000, 100, 1)`,
    [run],
  );
  const uses = [{ key_id: `${run}:k`, cost: 1 }];
  const toRequests = (leases: Lease[]) => leases.map((one) => ({ ...one, step: '', limits: uses }));
  await add({}, {});
  let requests = toRequests(await claimMany(2));
  expect(await callSql(sql, 'acquire_limits', { owner, requests })).toMatchObject([
    { outcome: 'acquired' },
    { outcome: 'suspended' },
  ]);
  const limited = { ...c.toJobs([{}])[0], limits: uses };
  await callSql(sql, 'enqueue_batch', { jobs: [limited], actor: owner });
  for (let left = 2; left >= 0; left -= 1) {
    await callSql(sql, 'release_limits', { requests: requests.slice(0, 1) });
    await complete(requests[0] as Lease);
    if (left === 0) return;
    requests = toRequests([await claim()]);
    await callSql(sql, 'acquire_limits', { owner, requests });
  }
}
