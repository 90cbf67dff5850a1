/** While an old snapshot is open, each job leaves dead entries in the claim index. No reader may step over all of them. */
import { afterAll, afterEach, beforeEach, describe, expect, test } from 'vitest';
import { advanceClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { holdSnapshot, type OldSnapshot } from '../../../support/sql/old-snapshot.ts';

const JOBS = 1_000;

const db = await useDatabase({ changesSchema: true });
const session = await db.pool.connect();
afterAll(async () => {
  session.release();
});

let old: OldSnapshot;
const queue = 'q';
beforeEach(async () => {
  // The fixture empties small tables with `delete`, which would leave the previous test's entries in the index that we measure.
  await db.pool.query('truncate leasehold.job_state');
  old = await holdSnapshot(db.pool);
});
afterEach(() => old.release());

/** Runs a statement about the queue, and returns the first value. */
async function value(text: string): Promise<unknown> {
  const { rows } = await session.query<unknown[]>({
    text: text.replaceAll('$queue', `'${queue}'`),
    rowMode: 'array',
  });
  return rows[0]?.[0];
}

/** How many entries or pages of an index a statement reads. */
async function cost(
  text: string,
  what = 'tuples_returned',
  index = 'job_state_claim',
): Promise<number> {
  const counter = `select pg_stat_get_xact_${what}('leasehold.${index}'::regclass)::int`;
  await session.query('begin');
  const before = Number(await value(counter));
  await value(text);
  const after = Number(await value(counter));
  await session.query('commit');
  return after - before;
}

const add = (count: number, key = 'null') => `
  select count(*) from leasehold.enqueue_batch((
    select jsonb_agg(jsonb_strip_nulls(jsonb_build_object(
      'id', leasehold.new_job_id(), 'queue', $queue, 'type', 't', 'payload', 1, 'ordering_key', ${key}
    )))
    from generate_series(1, ${count}) i
  ), 'test')`;
const claim = (seconds: number) =>
  `select count(*)::int from leasehold.claim($queue, 'w', gen_random_uuid(), ${seconds})`;
const dueQueues = (columns: string) =>
  `select array[${columns}] from leasehold.due_queues(10, 10, jsonb_build_array($queue))
   where (select leasehold.refresh_idle_watermarks()) >= 0 and queue = $queue`;
const SECONDS_TO_WAKE = `select extract(epoch from leasehold.next_wake() - clock_timestamp())::float`;

/** Runs many jobs. Their leases would have ended in ten minutes. Then the dispatcher polls for a while. */
async function runJobs(key?: string): Promise<void> {
  await value(add(JOBS, key));
  await advanceClock(db.pool, '1 ms'); // until the last job of the batch is due
  for (let done = 0; done < JOBS; done += 100) {
    await value(`
      select count(*) from leasehold.complete_batch('w', (
        select jsonb_agg(c) from leasehold.claim($queue, 'w', gen_random_uuid(), 600, p_limit => 100) c
      ))`);
  }
  await poll(3);
}

async function poll(times: number, everyMs = 6_000): Promise<void> {
  for (let i = 0; i < times; i += 1) {
    await advanceClock(db.pool, everyMs);
    await value(dueQueues('due'));
  }
}

describe('behind an open transaction', () => {
  test(`no reader of the claim index steps over the entries of ${JOBS} finished jobs`, async () => {
    await value(`select leasehold.configure_queue($queue, '{"concurrency": 200}')`);
    // A slow job runs all the time. Jobs with a key also leave an entry among the parked jobs.
    await value(add(1));
    await value(claim(600));
    await runJobs('i::text');
    await value(add(3));
    const readers = [
      'due_queues(10, 10)',
      'next_wake()',
      'has_due($queue)',
      'metrics()',
      'overview()',
      `list_jobs('{"state": "queued"}', 10, null)`,
      `reap($queue, 10, 'test')`,
      'quarantine_broken($queue)',
      'retain(100, 24)',
      `claim($queue, 'w', gen_random_uuid(), 600)`,
    ];
    const costly: Record<string, number> = {};
    for (const reader of readers) {
      const entries = await cost(`select * from leasehold.${reader}`);
      if (entries > 50) costly[reader] = entries;
    }
    expect(costly).toEqual({});
    expect(await value(dueQueues('due, workers'))).toEqual([2, 2]);
    const overview = await value(
      `select leasehold.overview(jsonb_build_array($queue)) -> 'queues'`,
    );
    expect(overview).toMatchObject([{ due: { count: 2 }, running: { count: 2 } }]);
  });

  test(`no reader steps over ${JOBS} launches that have ended, and none misses a live one`, async () => {
    const launch = (count: number) => `
      select array_agg(launch_id) from leasehold.add_launches(
        jsonb_build_array(jsonb_build_object('queue', $queue, 'weight', 1, 'slots', 0, 'missing', ${count}, 'seconds', 10)),
        (select jsonb_agg(gen_random_uuid()) from generate_series(1, ${count})), 1)`;
    const arrive = (ids: unknown) => `
      select count(*) from unnest('{${String(ids)}}'::uuid[]) id,
        leasehold.claim_as_app($queue, 'w', id, 600, p_launch_id => id)`;
    const readLaunches = dueQueues('launching, (overdue_since is not null)::int');
    await runJobs();
    await value(arrive(await value(launch(JOBS))));
    await value(add(3));
    // This one is lost, so it must outlast the refreshes.
    await value(launch(1));
    await poll(3);
    const inTime = await value(launch(1));
    expect(await value(readLaunches)).toEqual([1, 1]);
    for (const reader of [readLaunches, arrive(inTime)])
      expect(await cost(reader, 'tuples_returned', 'launches_by_queue')).toBeLessThan(50);
    expect(await value(readLaunches)).toEqual([0, 0]);
  });

  test('the dispatcher keeps the watermarks of a queue from which no worker claims any more', async () => {
    await runJobs();
    await poll(2, 120_000);
    expect(
      await cost('select count(*), leasehold.next_wake() from leasehold.due_queues(10, 10)'),
    ).toBeLessThan(50);
  });

  test('a lease that is shorter than those before it counts at once, also for the limit', async () => {
    await value(`select leasehold.configure_queue($queue, '{"concurrency": 100}')`);
    await runJobs();
    await value(`select leasehold.configure_queue($queue, '{"concurrency": 2}')`);
    await value(add(3));
    expect([await value(claim(600)), await value(claim(300)), await value(claim(300))]).toEqual([
      1, 1, 0,
    ]);
    expect(await value(dueQueues('startable, workers'))).toEqual([0, 2]);
    await poll(3);
    expect(await cost(dueQueues('workers'))).toBeLessThan(JOBS + 50);
    expect(await value(dueQueues('startable, workers'))).toEqual([0, 2]);
    expect(await value(claim(300))).toBe(0);
    expect(await value(SECONDS_TO_WAKE)).toBeLessThan(300 - 18);
  });

  test('the dispatcher sees a job as soon as it commits below the watermarks', async () => {
    await runJobs();
    const producer = await db.pool.connect();
    await producer.query(`begin; ${add(1).replace('$queue', `'${queue}'`)}`);
    await poll(3);
    await producer.query('commit');
    producer.release();
    // A reader that can't write new watermarks must not trust the old ones.
    await session.query('begin read only');
    expect(await value(dueQueues('due'))).toEqual([1]);
    await session.query('commit');
    expect(await value(dueQueues('due'))).toEqual([1]);
    expect(await cost(dueQueues('due'))).toBeLessThan(50);
  });

  test('the dispatcher finds a job that a step of the clock has put below the watermarks', async () => {
    await runJobs();
    await advanceClock(db.pool, -30_000);
    await value(add(1));
    await advanceClock(db.pool, 30_000);
    expect(await value(dueQueues('due'))).toBeUndefined();
    await advanceClock(db.pool, 1_000 * Math.ceil(Number(await value(SECONDS_TO_WAKE))));
    expect(await value(dueQueues('due'))).toEqual([1]);
  });

  test('watermarks stay on after the transaction has ended, until vacuum has run', async () => {
    await runJobs();
    // Many more entries, which fill pages.
    await value(`
      insert into leasehold.job_state (job_id, run_at, max_attempts, lane, home_lane, queue)
      select gen_random_uuid(), clock_timestamp() - i * interval '1 ms', 1, 3, 3, $queue from generate_series(1, 10000) i`);
    await value('delete from leasehold.job_state');
    await old.release();
    old = { release: async () => {} };
    const hasWatermarks = 'select has_watermarks from leasehold.queues where name = $queue';
    // The first read marks the entries as dead. Later reads skip them, but still visit their pages.
    await poll(4, 61_000);
    expect(await value(hasWatermarks)).toBe(true);
    expect(await cost(claim(600), 'blocks_fetched')).toBeLessThan(60);
    await value('vacuum leasehold.job_state');
    await poll(1, 61_000);
    expect(await value(hasWatermarks)).toBe(false);
    expect(await value(SECONDS_TO_WAKE)).toBeNull();
  });
});
