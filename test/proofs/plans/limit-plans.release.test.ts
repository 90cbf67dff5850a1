/** The cost of limits must not grow with a backlog, nor with what has passed through it since the last vacuum. */
import { uuidv7 } from 'uuidv7';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';

import { advanceClock } from '../../support/clock.ts';
import { createTestDatabase } from '../../support/database.ts';
import { buffers, explain, nodes, runExplained } from '../../support/sql/explained.ts';

const TABLES = ['tickets', 'permits', 'limit_flows', 'limit_keys', 'limit_checks', 'limits'];
const LIMITS = JSON.stringify([
  { key_id: 'api:', cost: 1 },
  { key_id: 'plan:', cost: 1 },
]);
/** For one scan. Each index of the backlog has hundreds of pages, and those of the other keys have dozens. */
const MAX_PAGES = 20;

const db = await createTestDatabase();
const client = await db.pool.connect();
afterAll(async () => {
  client.release();
  await db.drop();
});

const ENQUEUE = `select count(*) from leasehold.enqueue_batch((
  select jsonb_agg(jsonb_build_object('id', leasehold.new_job_id(), 'queue', 'q', 'type', 't', 'payload', n, 'limits', $1::jsonb))
  from generate_series(1, $2) n
), 'test')`;

/** Makes each frequent call, and lists the scans that have read too much. */
async function findFaults(): Promise<string[]> {
  const faults = new Set<string>();
  const call = async (text: string, ...values: unknown[]) => {
    const { statements, rows } = await runExplained(client, { text, values });
    for (const statement of statements) {
      for (const node of nodes(statement.plan)) {
        if (!node['Node Type'].includes('Scan') || !TABLES.includes(node['Relation Name'] ?? ''))
          continue;
        const pages = buffers(node) / (node['Actual Loops'] || 1);
        if (pages > MAX_PAGES)
          faults.add(
            `${pages} pages of ${node['Index Name'] ?? node['Relation Name']}: ${statement.text.replaceAll(/\s+/g, ' ').slice(0, 150)}`,
          );
      }
    }
    return rows;
  };
  await call(ENQUEUE, LIMITS, 1);
  await advanceClock(db.pool, '1 s');
  await call(
    'select leasehold.promote_waiting(), leasehold.has_deferred_work(), leasehold.next_wake()',
  );
  const { rows } = await client.query<{ job_id: string; fencing_token: string }>(
    `select job_id, fencing_token from leasehold.claim('q', 'w', gen_random_uuid())`,
  );
  const request = (cost: number) =>
    JSON.stringify([
      { ...rows[0], limits: (JSON.parse(LIMITS) as object[]).map((use) => ({ ...use, cost })) },
    ]);
  expect(await call(`select outcome from leasehold.acquire_limits('w', $1)`, request(1))).toEqual([
    { outcome: 'acquired' },
  ]);
  // With a refund. The freed permit goes to the next job.
  expect(await call('select wake from leasehold.release_limits($1)', request(0.5))).toMatchObject([
    { wake: { queues: ['q'] } },
  ]);
  await call(`select leasehold.complete($1, 'w', $2)`, rows[0]?.job_id, rows[0]?.fencing_token);
  return [...faults];
}

/** Copies a ticket. The tests never reach these, so they need no jobs. */
const addTickets = (count: number, place: string, flowId: string, dueAt: string) =>
  client.query(`
    insert into leasehold.tickets (place, job_id, flow_id, due_at, since, joined_at, lane, is_paid, has_tenant, step, key_id, limits, queue, type)
    select ${place}, gen_random_uuid(), ${flowId}, ${dueAt}, t.since, t.joined_at, t.lane, t.is_paid, t.has_tenant, t.step, t.key_id, t.limits, t.queue, t.type
    from (select * from leasehold.tickets where flow_id not between 1 and 10000 limit 1) t, generate_series(1, ${count}) n`);

test('adding jobs reads no other job, even with the plan for an empty table', async () => {
  const empty = await createTestDatabase();
  const session = await empty.pool.connect();
  try {
    await session.query('vacuum analyze leasehold.job_state');
    await session.query(ENQUEUE, [LIMITS, 1]);
    await session.query(ENQUEUE, [LIMITS, 300]);
    const rows = (await explain(session, ENQUEUE, [LIMITS, 2]))
      .flatMap(({ plan }) => nodes(plan))
      .filter((node) => node['Relation Name'] === 'job_state')
      .map((node) => (node['Actual Rows'] ?? 0) + (node['Rows Removed by Filter'] ?? 0));
    expect(Math.max(...rows)).toBe(2);
  } finally {
    session.release();
    await empty.drop();
  }
});

test('no routine touches a table of limits for a job that has none', async () => {
  const enqueue = `select * from leasehold.enqueue_batch(
    jsonb_build_array(jsonb_build_object('id', $1::uuid, 'queue', 'plain', 'type', 't', 'payload', 1)), 'test')`;
  const id = uuidv7();
  const added = await explain(client, enqueue, [id]);
  await advanceClock(db.pool, '1 s');
  const tables = [
    ...added,
    ...(await explain(
      client,
      `select * from leasehold.claim('plain', 'w', gen_random_uuid())`,
      [],
    )),
    ...(await explain(client, `select leasehold.complete($1, 'w', 1)`, [id])),
  ].flatMap(({ plan }) => nodes(plan).map((node) => node['Relation Name'] ?? ''));
  expect(
    (await client.query('select from leasehold.job_state where job_id = $1', [id])).rows,
  ).toEqual([]);
  expect(tables).toContain('job_state');
  expect(tables.filter((table) => TABLES.includes(table))).toEqual([]);
});

describe('with 100,000 tickets and 10,000 other keys, no scan of a frequent call reads more than a few pages', () => {
  beforeAll(async () => {
    for (const table of TABLES)
      await client.query(`alter table leasehold.${table} set (autovacuum_enabled = off)`);
    await client.query(`
      select setval('leasehold.job_event_id', 100000);
      insert into leasehold.limits (id, units, per_ms, concurrency) values ('api', 100, 1000, null), ('plan', null, null, 1)`);
    await client.query(ENQUEUE, [LIMITS, 50]);
    // The session makes its plans now, while the tables are nearly empty.
    await findFaults();
    const nextPlace = `nextval('leasehold.job_event_id')`;
    await addTickets(100_000, nextPlace, 't.flow_id', 'null');
    await addTickets(10_000, nextPlace, 'n', `clock_timestamp() + interval '1 day'`);
    await client.query(`
      create temporary view others as select n, 'plan:' || n as key_id, clock_timestamp() + interval '1 day' as at from generate_series(1, 10000) n;
      insert into leasehold.limits (id, concurrency) select key_id, 2 from others;
      insert into leasehold.limit_keys (id, check_at) select key_id, at from others;
      insert into leasehold.limit_flows (id, key_id, queue, lane) select n, key_id, 'q', 3 from others;
      insert into leasehold.permits (job_id, step, key_id, state, cost, at)
      select gen_random_uuid(), '', key_id, state, 1, at from others, unnest('{reserved,held}'::text[]) state
      union all
      select gen_random_uuid(), '', 'api:', 'spent', 1, at from others`);
  }, 60_000);

  test.each([
    ['with the plans for empty tables', 'select'],
    ['without statistics', 'discard plans'],
    ['with statistics', `analyze ${TABLES.map((table) => `leasehold.${table}`).join(', ')}`],
  ])('%s', async (_, prepare) => {
    await client.query(prepare);
    expect(await findFaults()).toEqual([]);
  });

  test('behind the dead index entries of 30,000 tickets that have had their turn', async () => {
    await addTickets(30_000, 'n', 't.flow_id', 'null');
    await client.query(`
      update leasehold.tickets set due_at = clock_timestamp() - interval '1 hour' + place * interval '1 ms' where place <= 30000;
      delete from leasehold.tickets where place <= 30000;
      update leasehold.limit_flows set min_place = default, min_due_at = default where key_id in ('api:', 'plan:')`);
    await findFaults();
    expect(await findFaults()).toEqual([]);
  });
});
