/** Where a wait list meets the rest of the engine. */
// @module-tag slow
import { expect, onTestFinished, test } from 'vitest';

import {
  defineJob,
  defineLimit,
  PermanentError,
  RetryAfter,
} from '../../../functions/package/index.ts';
import { runOnCancelOnce, runOnDeadOnce } from '../../../functions/package/testing.ts';
import { advanceClock } from '../../support/clock.ts';
import { untilBlocked } from '../../support/locks.ts';
import { withLimits } from './support/with-limits.ts';
import { useDatabase } from '../../support/fixture.ts';
import { addJob, claimJob, expireLease } from '../../support/sql/lease-core.ts';
import type { Lease } from '../../support/sql/lease-core.ts';

const { db, select, createApp } = withLimits(await useDatabase());
const api = defineLimit({ name: 'api', rate: { units: 1, per: '1 h' } });
const plan = defineLimit({ name: 'plan', concurrency: 1 });
const run = () => 1;
const lose = () => Promise.reject(new Error('No answer.'));
const plain = defineJob({ type: 'plain', limit: api, run });
const saga = defineJob({
  type: 'saga',
  async run(_, ctx) {
    await ctx.step('book', run, { undo: plain.job() });
    throw new PermanentError('No.');
  },
});
const flow = defineJob({ type: 'flow', run: (_, ctx) => ctx.step('call', run, { limit: api }) });
const endless = defineJob({ type: 'endless', run: (_, ctx) => ctx.waitFor('reply') });

/** An app whose `api` has no room for an hour. */
async function createSpent() {
  const app = createApp([plain, saga, flow, endless], [api]);
  await app.jobs.enqueue(plain);
  await app.pass('0 s');
  return app;
}

const declareLimits = () => createApp([plain], [api, plan]).pass('0 s');
const toRequests = (
  { job_id, fencing_token }: Lease,
  { step = 'call', key = 'plan:', cost = 1 } = {},
) => JSON.stringify([{ job_id, fencing_token, step, limits: [{ key_id: key, cost }] }]);
const acquire = (lease: Lease, use?: Parameters<typeof toRequests>[1]) =>
  select(
    'select outcome from leasehold.acquire_limits($1, $2)',
    lease.owner,
    toRequests(lease, use),
  );
const release = (lease: Lease) => select('select leasehold.release_limits($1)', toRequests(lease));

async function startJob(leaseSeconds?: number) {
  await addJob(db.sql);
  return claimJob(db.sql, 'emails', 'worker-a', leaseSeconds);
}

async function begin() {
  const client = await db.pool.connect();
  onTestFinished(() => client.query('rollback').then(() => client.release()));
  await client.query('begin');
  return client;
}

test('a release ends although another transaction holds the job', { tags: 'slow' }, async () => {
  const { jobs, pass } = await createSpent();
  const { id } = await jobs.enqueue(flow);
  await pass('0 s');
  await select('update leasehold.job_state set run_at = clock_timestamp()');
  await select(`select leasehold.claim(p_queue => 'flow', p_owner => 'w', p_claim_id => $1)`, id);
  const client = await begin();
  const held = await client.query(`select from leasehold.job_state where owner = 'w' for update`);
  expect(held.rowCount).toBe(1);
  const limits = [{ key_id: 'api:', cost: 1 }];
  const requests = JSON.stringify([{ job_id: id, fencing_token: 1, step: 'other', limits }]);
  expect(await select('select leasehold.release_limits($1)', requests)).toEqual([null]);
});

test('a stale attempt cannot release the permit of its successor', async () => {
  await declareLimits();
  await addJob(db.sql);
  const stale = await claimJob(db.sql);
  expect(await acquire(stale)).toEqual(['acquired']);
  await expireLease(db.pool, stale.job_id);
  const successor = await claimJob(db.sql);
  expect(await acquire(successor)).toEqual(['acquired']);

  await release(stale);
  await addJob(db.sql);
  const other = await claimJob(db.sql);
  expect(await acquire(other)).toEqual(['waiting']);
  await release(successor);
  expect(await acquire(other)).toEqual(['acquired']);
});

test('a correction of a cost waits for its key, and ends only its own acquisition', async () => {
  const roomy = defineLimit({ name: 'api', rate: { units: 2, per: '1 h', burst: 2 } });
  await createApp([endless], [roomy]).pass('0 s');
  const [mine, other] = [await startJob(), await startJob()];
  for (const lease of [mine, other])
    expect(await acquire(lease, { key: 'api:' })).toEqual(['acquired']);
  const client = await begin();
  await client.query(`select leasehold.lock_limits('{api:}')`);
  let hasEnded = false;
  const requests = toRequests(mine, { key: 'api:', cost: 2 });
  const released = select('select leasehold.release_limits($1)', requests).finally(
    () => (hasEnded = true),
  );
  await Promise.race([released, untilBlocked(db.pool, () => Number(!hasEnded))]);
  expect(hasEnded).toBe(false);
  await client.query('commit');
  await released;
  expect(await select('select round(debt) from leasehold.limit_keys')).toEqual([3]);
  expect(await select('select job_id from leasehold.permits')).toEqual([other.job_id]);
});

test('a job whose lease ends while it asks for a limit joins no list', async () => {
  await declareLimits();
  const [holder, late] = [await startJob(60), await startJob(30)];
  await acquire(holder);
  const client = await begin();
  // This stops the call after its first check of the lease.
  await client.query('lock table leasehold.permits');
  const outcome = acquire(late, { step: '' });
  await untilBlocked(db.pool);
  await expireLease(db.pool, late.job_id);
  await client.query('commit');
  expect(await outcome).toEqual(['lease_lost']);
  expect(await select('select job_id from leasehold.tickets')).toEqual([]);
});

test('a step that has never failed keeps its start time when its turn comes', async () => {
  await declareLimits();
  const [holder, next] = [await startJob(), await startJob()];
  await acquire(holder);
  await acquire(next);
  const started = await select('select started_at from leasehold.steps');
  expect(started).toHaveLength(1);
  await advanceClock(db.pool, '10 s');
  await release(holder);
  expect(
    await select('select started_at from leasehold.steps where until <= clock_timestamp()'),
  ).toEqual(started);
});

test('a promotion asks for the dispatcher if its key is locked', async () => {
  await declareLimits();
  const isDue = `select (leasehold.promote_keys('{plan:}') ->> 'at')::timestamptz <= clock_timestamp()`;
  expect(await select(isDue)).toEqual([null]);
  const client = await begin();
  await client.query(`select leasehold.lock_limits('{plan:}')`);
  expect(await select(isDue)).toEqual([true]);
});

test.for([
  { turns: 7, flows: 7 },
  { turns: 8, flows: 7 },
  { turns: 9, flows: 8 },
])(
  'new flows get all but the eighth turn of a key: $flows of $turns',
  { tags: 'slow' },
  async ({ turns, flows }) => {
    const wide = defineLimit({ name: 'wide', concurrency: turns });
    const other = defineJob({ type: 'other', limit: wide.for('a'), run });
    const { jobs, pass } = createApp([other], [wide]);
    await pass('0 s');
    await jobs.enqueue(other);
    const types = Array.from({ length: 9 }, (_, index) =>
      defineJob({ type: `type${index}`, limit: wide.for('b'), run }),
    );
    await jobs.enqueue(types.flatMap((type) => [type.job(), type.job()]));
    const promoted = await select(
      `select type from leasehold.tickets where key_id = 'wide:b' and due_at is not null`,
    );
    expect(promoted).toHaveLength(turns);
    expect(new Set(promoted).size).toBe(flows);
  },
);

test('a flow that moves to another list keeps its room only in the keys that sort before that one', async () => {
  const job = defineJob({
    type: 'three',
    limit: [plan.for('a'), plan.for('b'), plan.for('c')],
    run,
  });
  const { jobs, pass } = createApp([job], [plan]);
  await pass('0 s');
  await jobs.enqueue([job.job(), job.job()]);
  const reserved = `select key_id from leasehold.permits where state = 'reserved' order by 1`;
  expect(await select(reserved)).toEqual(['plan:a', 'plan:b', 'plan:c']);
  await select(`select leasehold.move_flow(f, t, 'plan:b', 1)
    from leasehold.limit_flows f join leasehold.tickets t on t.flow_id = f.id where t.due_at is not null`);
  expect(await select(reserved)).toEqual(['plan:a']);
});

test('a job that is parked behind the one that it replaces takes no place in the list', async () => {
  const { jobs, pass } = createApp([plain], [api]);
  await pass('0 s');
  const options = { dedupKey: 'one', onDuplicate: 'replace' } as const;
  await jobs.enqueue(plain, undefined, options);
  await acquire(await claimJob(db.sql, 'plain'), { step: '', key: 'api:' });
  await jobs.enqueue(plain, undefined, options);
  const other = await jobs.enqueue(plain);
  expect(await select('select job_id from leasehold.tickets')).toEqual([other.id]);
});

test('after ten minutes, maintenance deletes the ticket and the permit of an ended job, and of no other', async () => {
  const pair = defineLimit({ name: 'pair', concurrency: 2 });
  const job = defineJob({ type: 'paired', limit: pair, run });
  const { jobs, pass } = createApp([job], [pair]);
  await pass('0 s');
  await jobs.enqueue(job);
  const ended = await claimJob(db.sql, 'paired');
  const live = await jobs.enqueue(job);
  await select(
    'select leasehold.complete($1, $2, $3)',
    ended.job_id,
    ended.owner,
    ended.fencing_token,
  );
  const retain = async () => {
    await select('select leasehold.retain_limits(100, clock_timestamp())');
    return select(
      'select job_id from leasehold.tickets union all select job_id from leasehold.permits',
    );
  };
  await advanceClock(db.pool, '9 min');
  expect(await retain()).toHaveLength(4);
  await advanceClock(db.pool, '2 min');
  expect(await retain()).toEqual([live.id, live.id]);
});

test.for([plain, flow, endless])('a duplicate of $type has no time in a year', async (job) => {
  const { jobs, pass } = await createSpent();
  const add = () => jobs.enqueue([job.job(undefined, { dedupKey: 'one' })]);
  const [first] = await add();
  await pass('0 s');
  expect(await add()).toMatchObject([{ id: first?.id, runAt: first?.runAt }]);
});

test('an undo is not stuck while it waits for its limit', async () => {
  const { jobs, pass } = await createSpent();
  await jobs.enqueue(saga);
  await pass('10 min', 2);
  expect(await select('select type from leasehold.tickets')).toEqual(['plain']);
  expect(await select('select leasehold.stuck_undos()')).toEqual([]);
});

test('the end of a job needs the dispatcher for an undo in a list, and for no other list', async () => {
  const { jobs, pass } = await createSpent();
  const needs = `select needs_dispatcher from leasehold.wake_successors('[]', 100)`;
  await jobs.enqueue(plain);
  await pass('0 s');
  expect(await select(needs)).toEqual([false]);
  await jobs.enqueue(saga);
  await pass('0 s');
  expect(await select(needs)).toEqual([true]);
});

test.for([plain, flow])('the ticket of $type moves with it, and gets its turn', async (job) => {
  const { jobs, pass } = await createSpent();
  await jobs.enqueue([job.job()]);
  await pass('0 s');
  expect(await select(`select leasehold.move_jobs($1, $1, 'new')`, job.type)).toEqual([1]);
  await jobs.queues.pause(job);
  await pass('1 h');
  const turns = 'select queue from leasehold.tickets where due_at is not null and not is_probe';
  expect(await select(turns)).toEqual(['new']);
});

test('a job is rejected if its function returns a limit that is not declared', async () => {
  const job = defineJob({ type: 'undeclared', limit: () => plan, run });
  const { jobs } = createApp([job], [api]);
  await expect(jobs.enqueue(job)).rejects.toThrow('"plan" is not declared');
});

test.for([
  ['its own', ['plan:']],
  ['that of its step', ['api:']],
] as const)(
  'a RetryAfter pauses one key, if the job throws %s',
  { tags: 'slow' },
  async ([whose, paused]) => {
    const busy = defineJob({
      type: 'busy',
      limit: plan,
      async run(_, ctx) {
        const refuse = () => Promise.reject(new RetryAfter('1 min'));
        if (whose !== 'its own') await ctx.step('call', refuse, { limit: api });
        const fail = () => Promise.reject(new Error('Down.'));
        await ctx.step('last', fail, { limit: api, maxAttempts: 1 }).catch(refuse);
      },
    });
    const { jobs, pass } = createApp([busy], [api, plan]);
    await jobs.enqueue(busy);
    await pass('0 s');
    const keys = 'select id from leasehold.limit_keys where paused_until is not null order by 1';
    expect(await select(keys)).toEqual(paused);
  },
);

test('in the test kit too, onDead and onCancel take no limit of their job', async () => {
  const limit = api.for('', { cost: 2 });
  const job = defineJob({ type: 'huge', limit, run, onDead: run, onCancel: run });
  await expect(runOnDeadOnce(job, undefined, new Error('No.'))).resolves.toBeDefined();
  await expect(runOnCancelOnce(job, undefined)).resolves.toBeDefined();
});

test('a limit and a pull queue exclude each other, whichever comes first', async () => {
  const makePull = `select leasehold.configure_queue($1, '{"delivery": "pull"}')`;
  const { jobs } = await createSpent();
  await expect(select(makePull, 'plain')).rejects.toThrow('would bypass the limit on "plain"');
  await select(makePull, 'remote');
  const remote = defineJob({ type: 'remote', limit: api });
  await expect(jobs.enqueue(remote)).rejects.toThrow(
    'cannot be enforced in the pull queue "remote"',
  );
});

test('a queue cannot be deleted while running code declares its settings', async () => {
  const narrow = defineJob({ type: 'narrow', concurrency: 1, run });
  const { jobs, pass } = createApp([narrow, plain], [api]);
  await jobs.enqueue(plain);
  await pass('0 s');
  const remove = `select leasehold.delete_queue($1, 'maria')`;
  expect(await select(remove, 'plain')).toEqual(['deleted']);
  expect(await select(remove, 'narrow')).toEqual(['is_declared']);
  await select(`delete from leasehold.processes`);
  expect(await select(remove, 'narrow')).toEqual(['deleted']);
});

const FAST = { units: 100, per: '1 s' } as const;

test.each([
  ['that is just being formed', false],
  ['whose transaction outlasts the deploy', true],
])('a deploy that raises a limit reaches a list %s', async (_title, outlastsDeploy) => {
  const { jobs } = await createSpent();
  const client = await begin();
  const { id } = await jobs.enqueue(plain, undefined, { tx: client });
  // Runs what the commit would, so the list has chosen its time by the old rate.
  await client.query('set constraints leasehold.check_limit_at_commit immediate');

  const faster = defineLimit({ name: 'api', rate: FAST });
  const next = createApp([defineJob({ type: 'plain', limit: faster, run })], [faster]);
  let isDeploying = true;
  const deployed = next.jobs.runDue().finally(() => (isDeploying = false));
  await (outlastsDeploy ? deployed : untilBlocked(db.pool, () => Number(isDeploying)));
  await client.query('commit');
  await deployed;
  await next.pass('1 s', 2);
  expect(await jobs.get(id)).toMatchObject({ state: 'succeeded' });
});

test('a new value of a key holds although it commits during a promotion', async () => {
  const { jobs, pass } = await createSpent();
  const { id } = await jobs.enqueue(plain);
  const client = await begin();
  await client.query('lock table leasehold.limit_checks in share mode');
  const promoted = select(`select leasehold.promote_keys('{api:}')`);
  await untilBlocked(db.pool);
  await jobs.limits.set(api, { rate: FAST }, { tx: client });
  await client.query('commit');
  await promoted;
  await pass('1 s', 2);
  expect(await jobs.get(id)).toMatchObject({ state: 'succeeded' });
});

test('a step that ignores its timeout keeps its permit until its function ends', async () => {
  const mayEnd = Promise.withResolvers<void>();
  const getHolders = () => select('select step from leasehold.permits');
  const late = defineJob({
    type: 'late',
    async run(_, ctx) {
      const options = { limit: plan, timeout: '1 ms', maxAttempts: 1 } as const;
      await ctx.step('call', () => mayEnd.promise, options).catch(() => undefined);
      return await ctx.step('look', async () => {
        const holders = await getHolders();
        mayEnd.resolve();
        await expect.poll(getHolders).toEqual([]);
        return holders;
      });
    },
  });
  const { jobs, pass } = createApp([late], [plan]);
  const { id } = await jobs.enqueue(late);
  await pass('0 s');
  expect(await jobs.get(id)).toMatchObject({ state: 'succeeded', result: ['call'] });
});

test('a step that needs a person before its function runs gives its permit back', async () => {
  const pay = defineJob({
    type: 'pay',
    run: (_, ctx) => ctx.step('call', lose, { limit: plan, check: 'person' }),
  });
  const { jobs, pass } = createApp([pay], [plan]);
  const { id } = await jobs.enqueue(pay);
  await pass('5 min', 2);
  expect(await jobs.get(id)).toMatchObject({ state: 'escalated' });
  expect(await select('select step from leasehold.permits')).toEqual([]);
});
