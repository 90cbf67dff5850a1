import { uuidv7 } from 'uuidv7';
import { expect, test } from 'vitest';

import { callRow, callSql, callValue } from '../../../../shared/database/call-sql.ts';
import type { Job } from '../../../../shared/jobs/schemas.ts';
import type { Sql } from '../../../../shared/lib/ports.ts';
import { breaksInvariant } from '../../../support/audit.ts';
import { addJob, claimJob } from '../../../support/sql/lease-core.ts';
import { callStep } from '../../../support/sql/step-calls.ts';
import { withQueue } from '../../../support/sql/with-queue.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { TABLES } from '../support/tables.ts';

const db = await useDatabase();
const scene = withQueue(db);

test('a plain job touches none of the tables of steps', async () => {
  const { queue } = scene;
  await scene.configure({ backoff_initial_ms: 0 });
  const locked = await scene.inTransaction(async (sql) => {
    const take = () => claimJob(sql, queue);
    for (let i = 0; i < 4; i += 1) await addJob(sql, { queue });
    const job = await take();
    await callRow(sql, 'heartbeat', { ...job, step: 1 });
    await callRow(sql, 'release', job);
    await callRow(sql, 'fail', {
      ...(await take()),
      error: { code: 'busy', message: 'M.' },
      class: 'transient',
    });
    await scene.kill(await take(), sql);
    await callRow(sql, 'complete', await take());
    await callSql(sql, 'complete_batch', { owner: job.owner, reports: [await take()] });
    await callValue(sql, 'cancel', { job_id: await addJob(sql, { queue }), actor: 'tom' });
    // A transaction keeps a lock on each table that it has read or written.
    return await sql.query<{ relname: string }>(
      'select relname from pg_locks join pg_class c on c.oid = relation where pid = pg_backend_pid()',
      [],
    );
  });
  expect(locked).toContainEqual({ relname: 'job_state' });
  expect(locked.filter(({ relname }) => TABLES.includes(relname))).toEqual([]);
});

test('steps without an undo touch none of the tables of sagas', async () => {
  const locked = await scene.inTransaction(async (sql) => {
    await addJob(sql, { queue: scene.queue });
    const job = await claimJob(sql, scene.queue);
    await callStep(sql, job, 'save_step', 'a', 'done', '1');
    await callRow(sql, 'complete', job);
    return await sql.query(
      `select distinct relname from pg_locks join pg_class c on c.oid = relation
       where pid = pg_backend_pid() and relname in ('steps', 'undos', 'rollbacks')`,
      [],
    );
  });
  expect(locked).toEqual([{ relname: 'steps' }]);
});

test(
  'no call reads the steps, signals or children of other jobs, even with plans from a small database',
  { tags: 'release' },
  async () => {
    // The rows that fill the tables belong to no job.
    breaksInvariant('steps_stay', 'children_match');
    await db.pool.query('vacuum analyze');
    const rowsRead = await scene.inTransaction(async (sql) => {
      // From the sixth call on, Postgres may keep a plan.
      for (let i = 0; i < 7; i += 1) await useEverything(sql);
      for (const rows of [
        `steps (job_id, name, kind, state, fencing_token, started_at) select gen_random_uuid(), 'a', 'step', 'done', 1, now()`,
        `signals (job_id, id, name, actor, at, woke) select gen_random_uuid(), gen_random_uuid(), 'go', 'ada', now(), false`,
        `children select gen_random_uuid(), 1, 1, gen_random_uuid(), true, gen_random_uuid(), 'open'`,
      ]) {
        await sql.query(`insert into leasehold.${rows} from generate_series(1, 5000)`, []);
      }
      const before = await countRowsRead(sql);
      await useEverything(sql);
      return (await countRowsRead(sql)) - before;
    });
    expect(rowsRead).toBeGreaterThan(0);
    expect(rowsRead).toBeLessThan(1000);
  },
);

test.each(['done', 'begun'])(
  'a step that is %s reads no more rows in a job with many steps',
  { tags: 'release' },
  async (state) => {
    const job = await scene.start();
    const saveHundred = (batch: number) =>
      scene.inTransaction(async (sql) => {
        const before = await countRowsRead(sql, ['steps']);
        const steps = Array.from({ length: 100 }, (_, n) => ({
          job_id: job.job_id,
          fencing_token: job.fencing_token,
          name: `${batch} ${n}`,
          state,
        }));
        const saved = await callSql(sql, 'save_steps', { owner: job.owner, steps });
        expect(saved.filter(({ outcome }) => outcome === 'saved')).toHaveLength(100);
        return (await countRowsRead(sql, ['steps'])) - before;
      });
    for (let batch = 0; batch < 12; batch += 1) await saveHundred(batch);
    expect(await saveHundred(12)).toBeLessThan(100);
  },
);

test(
  'a saga reads no undos or rollbacks of others, even with plans from a small database',
  { tags: 'release' },
  async () => {
    await db.pool.query('vacuum analyze');
    const rowsRead = await scene.inTransaction(async (sql) => {
      for (let i = 0; i < 7; i += 1) await useSaga(sql);
      for (const rows of [
        `undos (job_id, seq, via, step, idempotency_key, is_pivot, state, effect, settle_ms, owed_at, undo_job_id)
       select gen_random_uuid(), 1, 'a', 'a', 'k', n % 2 = 0, (array['open', 'held', 'owed'])[1 + n % 3], 'done', 0, now(),
         case when n % 5 < 3 then gen_random_uuid() end`,
        `rollbacks select gen_random_uuid(), null, '${scene.queue}', n`,
      ])
        await sql.query(`insert into leasehold.${rows} from generate_series(1, 10000) n`, []);
      const before = await countRowsRead(sql, ['undos', 'rollbacks']);
      await useSaga(sql);
      await useEverything(sql);
      return (await countRowsRead(sql, ['undos', 'rollbacks'])) - before;
    });
    expect(rowsRead).toBeGreaterThan(0);
    expect(rowsRead).toBeLessThan(1000);
  },
);

/** Two sagas of one ordering key pass a pivot and a step. The first dies and is undone, and the second succeeds. */
async function useSaga(sql: Sql): Promise<void> {
  const { queue } = scene;
  const settle = async () => {
    await sql.query('select leasehold.wake_parents()', []);
    await sql.query('set constraints all immediate', []);
  };
  for (let i = 0; i < 2; i += 1) await addJob(sql, { queue, ordering_key: 'k' });
  for (const dies of [true, false]) {
    await settle();
    const job = await claimJob(sql, queue);
    for (const [name, undo] of [
      ['pivot', undefined],
      ['a', { id: uuidv7(), queue, type: 'undo' }],
    ] as const) {
      await callRow(sql, 'begin_undo', { ...job, name, key: name, job: undo, settle_ms: 0 });
      await callStep(sql, job, 'save_step', name, 'done', '1');
    }
    await callSql(sql, 'load_steps', job);
    await callValue(sql, 'get_job', job);
    if (dies) {
      await scene.kill(job, sql);
      await callSql(sql, 'cancel_dead', { job_ids: [job.job_id], reason: 'r', actor: 'tom' });
      await settle();
    }
    expect(await callRow(sql, 'complete', dies ? await claimJob(sql, queue) : job)).toMatchObject({
      outcome: 'succeeded',
    });
  }
}

test(
  'events read only their own topic, even with plans from a small database',
  { tags: 'release' },
  async () => {
    await db.pool.query('vacuum analyze');
    const tables = [...TABLES, 'job_tags', 'job_state', 'jobs'];
    const events = 100;
    const rowsRead = await scene.inTransaction(async (sql) => {
      for (let i = 0; i < 7; i += 1) await useEvents(sql, `paid=${i}`, 1);
      for (const statement of [
        `insert into leasehold.keyed_events (id, topic, actor, is_new, at) select gen_random_uuid(), 'other=' || n, 'ada', false, now() + interval '1 hour'`,
        `insert into leasehold.steps (job_id, name, kind, state, fencing_token, started_at, options)
       select gen_random_uuid(), 'a', 'signal', 'open', 1, now(), jsonb_build_object('topic', 'other=' || n)`,
        `select leasehold.enqueue_batch(jsonb_build_array(jsonb_build_object('id', leasehold.new_job_id(), 'queue', 'other', 'type', 't', 'cancel_on', array['other=' || n])), 'test')`,
      ]) {
        await sql.query(`${statement} from generate_series(1, 2000) n`, []);
      }
      const before = await countRowsRead(sql, tables);
      await useEvents(sql, 'paid=last', events);
      return (await countRowsRead(sql, tables)) - before;
    });
    expect(rowsRead).toBeGreaterThan(events);
    expect(rowsRead).toBeLessThan(20 * events);
  },
);

/** A job that an event has started waits, and this many events wake it. They cancel another job. */
async function useEvents(sql: Sql, topic: string, count: number): Promise<void> {
  const { queue } = scene;
  await addJob(sql, { queue, origin: { event: { type: 't', id: crypto.randomUUID() } } });
  await addJob(sql, { queue: 'other', cancel_on: [topic] });
  const wait = async () =>
    await callRow(sql, 'wait', {
      ...(await claimJob(sql, queue)),
      waits: [{ name: topic, kind: 'signal', options: { signals: [topic], topic } }],
    });
  expect(await wait()).toMatchObject({ outcome: 'suspended' });
  const events = Array.from({ length: count }, () => ({ id: crypto.randomUUID(), topic }));
  await callValue(sql, 'publish_events', { deliveries: {}, jobs: [], keyed: events, actor: 'ada' });
  await sql.query('select leasehold.wake_parents()', []);
  expect(await wait()).toMatchObject({ outcome: 'saved' });
}

async function useEverything(sql: Sql): Promise<void> {
  const { queue } = scene;
  const take = () => claimJob(sql, queue);
  await addJob(sql, { queue });
  const job = await take();
  await sql.query('select from leasehold.load_steps($1, $2, 1)', [job.job_id, job.owner]);
  await scene.signal(job, { sql });
  await scene.waitFor(job, { name: 'copy/0/reply', sql });
  await callStep(sql, job, 'next_iteration', 'copy', 1, null);
  await scene.spawn(job, [{}, {}], sql);
  await scene.join(job, 'continue', sql);
  await callRow(sql, 'complete', await take());
  const child = await take();
  await scene.kill(child, sql);
  await callSql(sql, 'cancel_dead', { job_ids: [child.job_id], reason: 'r', actor: 'tom' });
  await sql.query('select leasehold.wake_parents()', []);
  await callValue<'get_job', Job | null>(sql, 'get_job', { job_id: job.job_id });
  await callSql(sql, 'list_children', { job_id: job.job_id, step: 'parts' });
  await scene.kill(await take(), sql);
  await scene.retry(job, 'parts', sql);
  await scene.ask(await take(), sql);
  await callValue(sql, 'cancel', { job_id: job.job_id, actor: 'tom' });
}

async function countRowsRead(sql: Sql, tables = TABLES): Promise<number> {
  const [row] = await sql.query<{ rows: number }>(
    `select sum(pg_stat_get_xact_tuples_returned(oid))::int as rows from pg_class where relname ~ $1`,
    [`^(${tables.join('|')})`],
  );
  return row?.rows ?? 0;
}

test(
  'leasehold.get_job does not read the results that it leaves out',
  { tags: 'release' },
  async () => {
    const { job_id, owner, fencing_token } = await scene.start();
    await db.pool.query(
      `select leasehold.save_step($1, $2, $3, n::text, 'done', (select to_json(string_agg(md5(i::text), ''))::text from generate_series(1, 31000) i))
     from generate_series(1, 32) n`,
      [job_id, owner, fencing_token],
    );
    const { rows } = await db.pool.query<{ 'QUERY PLAN': [{ Plan: Record<string, number> }] }>(
      'explain (analyze, buffers, format json) select leasehold.get_job($1)',
      [job_id],
    );
    const plan = rows[0]?.['QUERY PLAN'][0].Plan;
    // The results fill 4,000 pages. A new connection also reads about 1,200 of the catalogue.
    expect(Number(plan?.['Shared Hit Blocks']) + Number(plan?.['Shared Read Blocks'])).toBeLessThan(
      3000,
    );
  },
);
