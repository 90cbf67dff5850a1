import { describe, expect, onTestFinished, test } from 'vitest';

import { advanceClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { buffers, explain, nodes } from '../../../support/sql/explained.ts';
import { pagesOf } from '../../../support/sql/plan-rules.ts';

const db = await useDatabase({ changesSchema: true });

const RETAIN = 'select leasehold.retain(100, 24)';

describe('the work of one call of retention is bounded', () => {
  test('it deletes at most ten rows of history for each job of its limit', async () => {
    await addOldJobs({ jobs: 10, events: 300 });
    await db.pool.query(RETAIN);
    expect([await count('jobs'), await count('job_events')]).toEqual([7, 2100]);
    await repeat(RETAIN, 3);
    expect(await count('job_events')).toBe(0);
  });

  test('a longer history is deleted in parts, and the jobs behind it follow', async () => {
    await addOldJobs({ jobs: 1, events: 2500, days: 41 });
    await addOldJobs({ jobs: 1 });
    const left: number[] = [];
    for (let call = 0; call < 5; call += 1) {
      await db.pool.query(RETAIN);
      left.push(await count('job_events'));
    }
    expect(left).toEqual([2501, 1501, 501, 1, 0]);
  });

  test(
    'jobs that are kept longer are not read again, until their setting changes',
    { tags: 'slow' },
    async () => {
      await addOldJobs({ jobs: 10_000, queue: 'long', days: 50 });
      await addOldJobs({ jobs: 1, queue: 'short' });
      await db.pool.query(`select leasehold.configure_queue('long', '{"retention_days": 90}')`);
      await repeat(RETAIN, 11);
      expect(await count('jobs')).toBe(10_000);

      await addOldJobs({ jobs: 1, queue: 'short', days: 39 });
      const client = await db.pool.connect();
      try {
        await client.query(RETAIN); // also reads the catalogs
        expect(await count('jobs')).toBe(10_000);
        const reads = (await explain(client, RETAIN, [])).filter(({ text }) =>
          /leasehold\.(old_)?jobs\b/.test(text),
        );
        expect(reads).not.toEqual([]);
        expect(Math.max(...reads.map((read) => pagesOf([read])))).toBeLessThan(30);
      } finally {
        client.release();
      }

      await db.pool.query(`select leasehold.configure_queue('long', '{"retention_days": 45}')`);
      await db.pool.query(RETAIN);
      expect(await count('jobs')).toBe(9900);
    },
  );

  test(
    'young idempotency keys and starts of rate limits are not read',
    { tags: 'slow' },
    async () => {
      await db.pool.query(`
      insert into leasehold.idempotency_keys (actor, key, fingerprint, seed)
      select 'a', i, 'f', gen_random_uuid() from generate_series(1, 5000) i;
      insert into leasehold.rate_starts (queue, at) select 'q', now() from generate_series(1, 5000) i`);
      const client = await db.pool.connect();
      try {
        const scans = (await explain(client, RETAIN, []))
          .flatMap(({ plan }) => nodes(plan))
          .filter((node) => /^(idempotency_keys|rate_starts)$/.test(node['Relation Name'] ?? ''));
        expect(scans.map((scan) => buffers(scan) < 10)).toEqual([true, true]);
      } finally {
        client.release();
      }
    },
  );
});

describe('after a time-out, maintenance goes on with smaller pages', () => {
  test('jobs', async () => {
    await addOldJobs({ jobs: 30 });
    await timeOutAbove(10, 'delete', 'jobs');
    await repeat(RETAIN, 7);
    expect(await count('jobs')).toBe(0);
  });

  test('idempotency keys', async () => {
    await db.pool.query(
      `insert into leasehold.idempotency_keys (actor, key, fingerprint, seed, created_at)
       select 'a', i, 'f', gen_random_uuid(), now() - interval '2 days' from generate_series(1, 30) i`,
    );
    await timeOutAbove(10, 'delete', 'idempotency_keys');
    await repeat(RETAIN, 7);
    expect(await count('idempotency_keys')).toBe(0);
  });

  test('outbox and inbox', async () => {
    await db.pool.query(
      `insert into leasehold.inbox_events (consumer, sender, event_id, at)
       select 'c', '', i, now() - interval '100 days' from generate_series(1, 30) i`,
    );
    await timeOutAbove(10, 'delete', 'inbox_events');
    await repeat('select leasehold.retain_outbox(100, 30, 90, 90)', 7);
    expect(await count('inbox_events')).toBe(0);
  });

  test('the charts, which count each event once', async () => {
    await addOldJobs({ jobs: 30, days: 0 });
    // Each event has its own type, so it adds three rows.
    await db.pool.query('update leasehold.jobs set type = id');
    await timeOutAbove(30, 'insert', 'stats');
    await expect
      .poll(
        async () => {
          await db.pool.query('select leasehold.roll_up_stats(100)');
          const done = 'select sum(done)::int as done from leasehold.stats where step_seconds = 60';
          return (await db.pool.query<{ done: number }>(done)).rows;
        },
        { timeout: 20_000 },
      )
      .toEqual([{ done: 30 }]);
  });

  test('the page grows back', async () => {
    await addOldJobs({ jobs: 100 });
    await timeOutAbove(30, 'delete', 'jobs');
    await repeat(RETAIN, 2);
    expect(await count('jobs')).toBe(75);
    await db.pool.query('drop function cancel_large_write cascade');
    await advanceClock(db.pool, '2 min');
    await db.pool.query(RETAIN);
    expect(await count('jobs')).toBe(0);
  });

  test('if a single row times out, the caller gets the error', async () => {
    await addOldJobs({ jobs: 1 });
    await timeOutAbove(0, 'delete', 'jobs');
    await repeat(RETAIN, 3);
    await expect(db.pool.query(RETAIN)).rejects.toMatchObject({ code: '57014' });
  });
});

describe('what retention keeps', () => {
  test('by default, a succeeded job for 7 days', async () => {
    await addOldJobs({ jobs: 3, days: 8 });
    await addOldJobs({ jobs: 2, days: 6 });
    await db.pool.query(RETAIN);
    expect(await count('jobs')).toBe(2);
  });

  test('a child and its large result, until its parent has finished', async () => {
    const [child] = await addOldJobs({ jobs: 1 });
    const { rows } = await db.pool.query<{ job_id: string }>(
      `select job_id from leasehold.enqueue(leasehold.new_job_id(), 'q', 'parent', '1')`,
    );
    const parent = rows[0]?.job_id;
    // A large result is not copied into this row.
    await db.pool.query(
      `insert into leasehold.children (parent_id, step_id, position, child_id, state) values ($1, 1, 1, $2, 'succeeded')`,
      [parent, child],
    );
    const readChild = async () =>
      (await db.pool.query<{ job: unknown }>('select leasehold.get_job($1) as job', [child])).rows;
    await db.pool.query(RETAIN);
    expect(await readChild()).toMatchObject([{ job: { state: 'succeeded' } }]);

    await db.pool.query(
      `select leasehold.complete(job_id, 'w', fencing_token) from leasehold.claim('q', 'w', gen_random_uuid())`,
    );
    const isLate = `select from leasehold.retention_backlog() where since < now() - interval '1 day'`;
    expect((await db.pool.query(isLate)).rowCount).toBe(0);
    await db.pool.query(RETAIN);
    expect(await readChild()).toEqual([{ job: null }]);
  });

  test('the slots of a schedule for 30 days, and the slot of its last job', async () => {
    await db.pool.query(`
      insert into leasehold.schedule_slots
      select 's', now() - days * interval '1 day', gen_random_uuid() from unnest('{29, 31, 32}'::int[]) days;
      insert into leasehold.schedules (name, cron, time_zone, queue, type, payload, decided_until, created_by, last_job_id)
      select 's', '0 0 * * *', 'UTC', 'q', 't', '1', now(), 'test', job_id
      from leasehold.schedule_slots order by slot_at limit 1`);
    await db.pool.query(RETAIN);
    const { rows } = await db.pool.query(
      `select round(date_part('epoch', now() - slot_at) / 86400) as days from leasehold.schedule_slots order by 1`,
    );
    expect(rows).toEqual([{ days: 29 }, { days: 32 }]);
  });
});

test(
  'the index for readers of the log takes less than 31 bytes per event',
  { tags: 'slow' },
  async () => {
    await db.pool.query('reindex index leasehold.job_events_feed');
    await addOldJobs({ jobs: 1, events: 30_000 });
    const { rows } = await db.pool.query<{ bytes: number }>(
      `select pg_relation_size('leasehold.job_events_feed') / 30000::float8 as bytes`,
    );
    expect(rows[0]?.bytes).toBeLessThan(31);
  },
);

/** Adds jobs that succeeded `days` ago, each with `events` rows of history. Returns their ids. */
async function addOldJobs({ jobs = 1, events = 1, days = 40, queue = 'q' }): Promise<string[]> {
  const { rows } = await db.pool.query<{ id: string }>(
    `with queue as (insert into leasehold.queues (name) values ($4) on conflict do nothing),
     jobs as (
       insert into leasehold.jobs (id, queue, type, payload, home_lane, max_attempts, run_at, created_at, created_by)
       select leasehold.min_job_id(at - i * interval '1 ms'), $4, 't', '1', 3, 5, at, at, 'test'
       from generate_series(1, $1) i, (select now() - make_interval(days => $3)) t (at)
       returning id, created_at
     ),
     history as (
       insert into leasehold.job_events (job_id, at, actor, type, next_state)
       select id, created_at, 'test', case when i = $2 then 'completed' else 'heartbeat' end, case when i = $2 then 'succeeded' end
       from jobs, generate_series(1, $2::int) i
       order by id, i
     )
     select id from jobs`,
    [jobs, events, days, queue],
  );
  return rows.map(({ id }) => id);
}

/** Stands in for `statement_timeout`, on a machine of any speed: a statement that changes more rows gets the same error. */
async function timeOutAbove(rows: number, write: 'insert' | 'delete', table: string) {
  onTestFinished(async () => {
    await db.pool.query('drop function if exists cancel_large_write cascade');
  });
  await db.pool.query(`
    create function cancel_large_write() returns trigger language plpgsql as $$ begin
      if (select count(*) from changed) > ${rows} then raise query_canceled; end if;
      return null;
    end $$;
    create trigger cancel_large_write after ${write} on leasehold.${table}
      referencing ${write === 'insert' ? 'new' : 'old'} table as changed
      for each statement execute function cancel_large_write()`);
}

async function repeat(call: string, times: number): Promise<void> {
  for (let done = 0; done < times; done += 1) await db.pool.query(call);
}

async function count(table: string): Promise<number> {
  return (await db.pool.query(`select from leasehold.${table}`)).rowCount ?? 0;
}
