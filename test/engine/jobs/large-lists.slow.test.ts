/** Work on long lists grows with their length, and a list above the limits is refused early. */
import { neon } from '@neondatabase/serverless';
import pg from 'pg';
import { expect, onTestFinished, test, vi } from 'vitest';
import { z } from 'zod';

import { defineEvent, defineJob, unchecked } from '../../../functions/package/index.ts';
import type { EnqueueOptions } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { runOnce } from '../../../functions/package/testing.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

let checks = 0;
const counted = z.string().refine(() => (checks += 1) > 0);
const item = defineJob({ type: 'item', schema: unchecked<number>() });
const large = defineJob({ type: 'large', schema: counted });
const grown = defineEvent({ type: 'grown', schema: counted });
const db = await useDatabase();
const jobs = leasehold({ jobs: [item, large], database: db.pool, logger: new RecordingLog() });
type Key = { job: typeof item; dedupKey: string };
const QUEUED = { where: { state: 'queued' } } as const;
const many = <One>(length: number, make: (at: number) => One) =>
  Array.from({ length }, (_, at) => make(at));

/** The counts include earlier transactions of the connection, until Postgres has flushed them. */
async function countFunctionCalls(tx: pg.PoolClient, ...names: string[]): Promise<number> {
  const { rows } = await tx.query<{ calls: number }>(
    'select coalesce(sum(calls), 0)::int as calls from pg_stat_xact_user_functions where funcname = any ($1)',
    [names],
  );
  return rows[0]?.calls ?? NaN;
}

test.for([
  { dedupKey: 'key', onDuplicate: 'replace' },
  { debounce: { key: 'key', wait: '1 min' } },
] as const)('a list with %j reads no index entry of the jobs that it replaced', async (options) => {
  const tx = await db.pool.connect();
  onTestFinished(() => tx.query('rollback').then(() => tx.release()));
  const countReads = async () =>
    Number(
      (
        await tx.query(
          `select pg_stat_get_xact_tuples_returned('leasehold.job_state_dedup_key'::regclass) as n`,
        )
      ).rows[0].n,
    );
  await tx.query('begin');
  const before = await countReads();
  const added = await jobs.enqueue(
    many(500, (at) => item.job(at, options)),
    { tx },
  );
  expect((await countReads()) - before).toBeLessThan(2000);
  const live = await tx.query(
    'select job_id, dedup_key is not null as has_key from leasehold.job_state',
  );
  expect(live.rows).toEqual([{ job_id: added.at(-1)?.id, has_key: true }]);
});

test.for([
  (key) => ({ dedupKey: key, onDuplicate: 'replace' }),
  (key) => ({ debounce: { key, wait: '1 min', maxWait: '1 h' } }),
] satisfies ((key: string) => EnqueueOptions)[])(
  'a list stores and ends the jobs that it replaces together (%#)',
  async (options) => {
    const tx = await db.pool.connect();
    onTestFinished(() => tx.query('rollback').then(() => tx.release()));
    await tx.query(`begin; set local track_functions = 'pl'`);
    const countCalls = () => countFunctionCalls(tx, 'store_jobs', 'end_cancelled');
    const before = await countCalls();
    const added = await jobs.enqueue(
      many(600, (at) => item.job(at, options(`${at % 3}`))),
      { tx },
    );
    expect((await countCalls()) - before).toBeLessThanOrEqual(14);
    const { rows } = await tx.query(
      'select f.replaced_by from unnest($1::uuid[]) with ordinality i (id, at) left join leasehold.finished_jobs f on f.job_id = i.id order by i.at',
      [added.map(({ id }) => id)],
    );
    expect(rows).toEqual(added.map((_, at) => ({ replaced_by: added[at + 3]?.id ?? null })));
  },
);

test('cancelling 1,000 jobs by their state takes a few statements', async () => {
  await jobs.enqueue(many(1000, (at) => item.job(at)));
  let statements = 0;
  const count = () => void (statements += 1);
  db.pool.on('release', count);
  onTestFinished(() => void db.pool.off('release', count));
  expect(await jobs.cancelMany(QUEUED)).toMatchObject({ count: 1000 });
  expect(statements).toBeLessThanOrEqual(20);
  expect((await db.pool.query('select from leasehold.job_state')).rowCount).toBe(0);
});

test('cancelling one job takes two statements', async () => {
  const added = await jobs.enqueue(item, 1);
  using query = vi.spyOn(pg.Client.prototype, 'query');
  expect(await jobs.cancel(added)).toMatchObject({ outcome: 'cancelled' });
  expect(query).toHaveBeenCalledTimes(2);
});

test.for([
  ['cancel by keys', (keys) => jobs.cancel(keys)],
  ['cancel without undos', (keys) => jobs.cancel(keys, { skipUndos: true, reason: 'Refunded.' })],
  [
    'cancel in a transaction',
    (keys) => jobs.transaction(db.pool, (tx) => jobs.cancel(keys, { tx })),
  ],
  ['retry by keys', (keys) => jobs.retry(keys)],
  ['delete by keys', (keys) => jobs.delete(keys)],
] as const satisfies [string, (keys: Key[]) => unknown][])(
  '%s takes a few statements for 1,000 jobs',
  async ([name, act]) => {
    const keys = many(1000, (at): Key => ({ job: item, dedupKey: `${at}` }));
    await jobs.enqueue(keys.map(({ dedupKey }) => item.job(1, { dedupKey })));
    for (let killed = 0; killed < 1000 && !name.startsWith('cancel'); killed += 100)
      await db.pool.query(`
        select leasehold.fail(c.job_id, 'w', c.fencing_token, '{"code": "no", "message": "No."}', 'permanent')
        from leasehold.claim('item', 'w', gen_random_uuid(), 600, 100, 0.001) c`);
    using query = vi.spyOn(pg.Client.prototype, 'query');
    expect(await act(keys)).toMatchObject({ count: 1000 });
    expect(query.mock.calls.length).toBeLessThanOrEqual(20);
  },
);

test('an action counts and selects 6,000 jobs in a few statements, and builds no document', async () => {
  await jobs.enqueue(many(6000, (at) => item.job(at)));
  const tx = await db.pool.connect();
  onTestFinished(() => tx.query('rollback').then(() => tx.release()));
  await tx.query(`begin; set local track_functions = 'pl'`);
  expect(await jobs.cancelMany(QUEUED, { tx, dryRun: true })).toMatchObject({ count: 6000 });
  const { rows } = await tx.query(
    `select funcname, calls::int from pg_stat_xact_user_functions where funcname in ('open_search', 'job_documents')`,
  );
  // A slow machine may end a page early.
  expect(rows).toEqual([
    { funcname: 'open_search', calls: expect.toSatisfy((calls) => calls < 8) },
  ]);
});

test('a cancel of several jobs holds none of them while it waits for a locked one', async () => {
  const ids = (await jobs.enqueue(many(3, (at) => item.job(at))))
    .map(({ id }) => id)
    .toSorted()
    .toReversed();
  const tx = await db.pool.connect();
  onTestFinished(() => tx.query('rollback').then(() => tx.release()));
  await tx.query('begin');
  await tx.query('select from leasehold.job_state where job_id = $1 for update', [ids[1]]);
  const cancelling = jobs.cancelMany(QUEUED);
  await expect.poll(async () => (await jobs.get(ids[0]))?.state).toBe('cancelled');
  expect((await jobs.get(ids[2]))?.state).toBe('queued');
  await tx.query('rollback');
  expect(await cancelling).toMatchObject({ count: 3 });
});

// No list of these tests is sent.
const http = neon('postgres://nobody:none@127.0.0.1:1/none');
const MEGABYTE = '.'.repeat(1_000_000);
const parent = defineJob({
  type: 'parent',
  run: (_, ctx) => ctx.spawn('all', Array(500).fill(large.job(MEGABYTE))),
});

test.for([
  ['enqueue', () => jobs.enqueue(Array(500).fill(large.job(MEGABYTE)))],
  ['publish', () => jobs.publish(Array(500).fill(grown.event(MEGABYTE)))],
  ['spawn', () => runOnce(parent)],
  ['a list of jobs', () => jobs.transaction(http, Array(500).fill(large.job(MEGABYTE)))],
  ['a list of events', () => jobs.transaction(http, Array(500).fill(grown.event(MEGABYTE)))],
] as const)('%s refuses 500 MB before it has looked at most of it', async ([, add]) => {
  checks = 0;
  await expect(add()).rejects.toThrow('at most 32 MiB');
  expect(checks).toBeLessThanOrEqual(50);
  expect((await db.pool.query('select from leasehold.jobs')).rowCount).toBe(0);
});

test('a list whose jobs stand between queries is refused at the size of one request', async () => {
  checks = 0;
  const list = many(500, () => [http`select 1`, large.job(MEGABYTE)]).flat();
  await expect(jobs.transaction(http, list)).rejects.toThrow('64 MiB');
  expect(checks).toBeLessThan(100);
});

test.for([
  ['bytes', () => new Uint8Array(20_000_000)],
  ['items', () => Array<number>(9_000_000)],
  ['texts', () => Array<string>(500).fill(MEGABYTE)],
] as const)('a value with far too many %s is never serialized', async ([, make]) => {
  let reads = 0;
  const value = {
    get data() {
      reads += 1;
      return make();
    },
  };
  await expect(jobs.enqueue(item, value as never)).rejects.toThrow('must be at most 1 MiB');
  const returns = defineJob({ type: 'returns', run: () => value });
  await expect(runOnce(returns).then(({ result }) => result)).rejects.toThrow('it is too large');
  // Each looked at the value once. `JSON.stringify` would have read it again.
  expect(reads).toBe(2);
});

test("the app's logger gets no huge list or text", async () => {
  const log = new RecordingLog();
  const fields = { list: Array<number>(2_000_000), text: MEGABYTE.repeat(9), rows: 3 };
  await runOnce(
    defineJob({ type: 'logs', run: (_, ctx) => ctx.log.info('Read', fields) }),
    undefined,
    { log },
  );
  expect(JSON.stringify(log)).toContain('"list":"[left out]","text":"[left out]","rows":3');
});

test('one huge payload is not told to split, and a bad delay is not repeated whole', async () => {
  await expect(jobs.enqueue(large, MEGABYTE.repeat(40))).rejects.toThrow('must be at most 1 MiB');
  await expect(jobs.enqueue(item, 1, { delay: MEGABYTE })).rejects.toThrow(/^.{1,200}$/);
});

test.for<[string, (app: typeof jobs, huge: string) => Promise<unknown>, string]>([
  ['a payload', (app, huge) => app.enqueue(large, huge), 'payload: must be at most'],
  [
    'a payload in a list',
    (app, huge) => app.enqueue([large.job(huge)]),
    'payload: must be at most',
  ],
  ['an event', (app, huge) => app.publish(grown, huge), 'payload: must be at most'],
  [
    'a signal',
    (app, huge) => app.sendSignal({ job: item, dedupKey: 'a' }, 'go', huge),
    'payload: must be at most',
  ],
  ['a key', (app, huge) => app.enqueue(item, 1, { dedupKey: huge }), 'dedupKey: must be 1 to 200'],
  ['a tag', (app, huge) => app.enqueue(item, 1, { tags: [huge] }), 'tags: is too large'],
])('%s of 2 MB is refused by its name, before it is sent', async ([, send, message]) => {
  const closed = new pg.Pool({ connectionString: db.pgUrl });
  await closed.end();
  const app = leasehold({ jobs: [item, large], database: closed, logger: new RecordingLog() });
  await expect(send(app, MEGABYTE.repeat(2))).rejects.toThrow(message);
});
