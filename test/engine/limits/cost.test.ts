/** What limits cost in statements and locks. `test/proofs/plans/limit-plans.release.test.ts` counts their pages. */
import pg from 'pg';
import { uuidv7 } from 'uuidv7';
import { expect, onTestFinished, test, vi } from 'vitest';

import { defineJob, defineLimit, unchecked } from '../../../functions/package/index.ts';
import { withLimits } from './support/with-limits.ts';
import { useDatabase } from '../../support/fixture.ts';
import { countCalls } from '../../support/sql/count-calls.ts';

const { db, select, createApp } = withLimits(await useDatabase());
const api = defineLimit({ name: 'api', rate: { units: 1, per: '1 min' } });
const fast = defineLimit({ name: 'fast', rate: { units: 5, per: '1 s' } });

async function begin() {
  const tx = await db.pool.connect();
  onTestFinished(() => tx.release(true));
  await tx.query('begin');
  return tx;
}

test('a job or a step without a limit sends no statement for limits, and a job under a rate sends one', async () => {
  const plain = defineJob({ type: 'plain', run: (_, ctx) => ctx.step('one', () => 1) });
  const exempt = defineJob({ type: 'exempt', limit: () => undefined, run: () => undefined });
  const limited = defineJob({ type: 'limited', limit: api, run: () => undefined });
  const { jobs, pass } = createApp([plain, exempt, limited], [api]);
  const query = vi.spyOn(pg.Client.prototype, 'query');
  onTestFinished(() => query.mockRestore());
  const sent = () =>
    JSON.stringify(query.mock.calls).match(/(?<=leasehold\.)(\w+_limits|promote_waiting)/g) ?? [];

  const added = await jobs.enqueue([plain.job(), exempt.job()]);
  await pass('1 s');
  for (const { id } of added) expect(await jobs.get(id)).toMatchObject({ state: 'succeeded' });
  expect(sent()).toEqual([]);
  await jobs.enqueue(limited);
  await pass('1 s');
  expect(sent()).toEqual(['acquire_limits']);
});

test('the jobs of a list skip the wait list of a free key, unless they share it', async () => {
  const plan = defineLimit({ name: 'plan', concurrency: 1 });
  const ran: string[] = [];
  const report = defineJob({
    type: 'report',
    schema: unchecked<string>(),
    limit: (customer) => plan.for(customer),
    run: ({ payload }) => void ran.push(payload),
  });
  const { jobs, pass } = createApp([report], [plan]);
  await pass('0 s');
  await jobs.enqueue(report, 'busy');
  const customers = ['busy', 'twice', 'twice', ...Array.from({ length: 20 }, (_, at) => `${at}`)];
  const list = customers.map((customer) => ({
    id: uuidv7(),
    queue: 'report',
    type: 'report',
    payload: customer,
    limits: [{ key_id: `plan:${customer}`, cost: 1 }],
  }));
  const calls = await countCalls(db.pool, `select leasehold.enqueue_batch($1, 'test')`, [
    JSON.stringify(list),
  ]);
  expect(calls['promote']).toBe(2);
  expect(
    await select(`select key_id from leasehold.tickets where due_at is null order by 1`),
  ).toEqual(['plan:busy', 'plan:twice']);
  await pass('1 s', 2);
  expect(ran).toHaveLength(24);
});

test('a step that has paid the right cost ends without the lock of its key', async () => {
  const other = await begin();
  const lockKey = async () => {
    await other.query(`select leasehold.lock_limits('{api:}')`);
  };
  const flow = defineJob({
    type: 'flow',
    run: (_, ctx) => ctx.step('call', lockKey, { limit: api }),
  });
  const { jobs, pass } = createApp([flow], [api]);
  await jobs.enqueue(flow);
  await pass('1 s');
  await expect.poll(() => select('select job_id from leasehold.permits')).toEqual([]);
});

test('a job that commits after later ones have had their turn is not left below the low watermark', async () => {
  const ran: string[] = [];
  const mail = defineJob({
    type: 'mail',
    schema: unchecked<string>(),
    limit: api,
    run: ({ payload }) => void ran.push(payload),
  });
  const { jobs, pass } = createApp([mail], [api]);
  await pass('0 s');
  const tx = await begin();
  await jobs.enqueue(mail, 'late', { tx });
  await jobs.enqueue(['a', 'b', 'c'].map((name) => mail.job(name)));
  await pass('0 s');
  await pass('1 min');
  await tx.query('commit');
  await pass('1 min', 2);
  expect(ran).toEqual(['a', 'b', 'late', 'c']);
});

test(
  'while promoted jobs are late, a step takes the units that would be lost',
  { tags: 'slow' },
  async () => {
    const ran: string[] = [];
    const unserved = defineJob({ type: 'unserved', limit: fast, run: () => undefined });
    const flow = defineJob({
      type: 'flow',
      schema: unchecked<string>(),
      run: ({ payload }, ctx) => ctx.step('call', () => ran.push(payload), { limit: fast }),
    });
    const { jobs, pass } = createApp([flow], [fast]);
    await pass('0 s');
    await jobs.enqueue(Array.from({ length: 50 }, () => unserved.job()));
    await jobs.enqueue(flow, 'in time');
    await pass('100 ms');
    await jobs.enqueue([flow.job('late'), flow.job('late')]);
    await pass('400 ms');
    expect(ran).toEqual(['late']);
  },
);

test('promoted jobs move up when work before them gives up its turn', async () => {
  const mail = defineJob({ type: 'mail', limit: fast, run: () => undefined });
  const { jobs, pass } = createApp([mail], [fast]);
  await pass('0 s');
  await jobs.enqueue(Array.from({ length: 50 }, () => mail.job()));
  const firstDue = () =>
    select<number>(`
      select round(date_part('epoch', s.run_at - clock_timestamp()) * 20)::int * 50
      from leasehold.tickets t join leasehold.job_state s using (job_id)
      order by t.place limit 3`);
  expect(await firstDue()).toEqual([0, 50, 250]);
  await db.pool.query(
    'select leasehold.drop_ticket(x.t) from (select t from leasehold.tickets t order by t.place limit 5) x',
  );
  await db.pool.query('select leasehold.promote_waiting()');
  expect(await firstDue()).toEqual([0, 50, 250]);
});

test('a job under several rates pays the real cost of one, although the others stay as estimated', async () => {
  const tokens = defineLimit({ name: 'tokens', rate: { units: 100, per: '1 h' } });
  const ask = defineJob({
    type: 'ask',
    limit: () => [
      tokens.for('a', { cost: 5, actual: () => -1 }),
      tokens.for('b', { cost: 5, actual: () => 0 }),
    ],
    run: () => 1,
  });
  const { jobs, pass } = createApp([ask], [tokens]);
  await jobs.enqueue(ask);
  await pass('0 s');
  await expect
    .poll(() => select('select round(debt) from leasehold.limit_keys order by id'))
    .toEqual([5, 0]);
});

test('estimates and real costs are rounded', async () => {
  const ask = defineJob({
    type: 'ask',
    limit: () => [fast.for('a', { cost: 5e-324 }), fast.for('b', { cost: 0, actual: () => 1 / 3 })],
    run: () => 1,
  });
  const { jobs, pass } = createApp([ask], [fast]);
  await jobs.enqueue(ask);
  await pass('0 s');
  await expect
    .poll(() => select('select debt from leasehold.limit_keys order by id'))
    .toEqual([0, 0.333_333]);
});
