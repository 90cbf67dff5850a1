import { describe, expect, test } from 'vitest';

import { callRow, callValue } from '../../../../shared/database/call-sql.ts';
import type { Metrics, QueueMetrics } from '../../../../shared/metrics/metrics.ts';
import { advanceClock, resumeClock } from '../../../support/clock.ts';
import { useDatabase } from '../../../support/fixture.ts';
import { untilBlocked } from '../../../support/locks.ts';
import { addJob, claimJob, makeDue } from '../../../support/sql/lease-core.ts';

const db = await useDatabase();

const read = async (): Promise<Metrics> => await callValue(db.sql, 'metrics', {});
const queueIn = ({ queues }: Metrics, name: string): QueueMetrics => {
  const found = queues.find((queue) => queue.name === name);
  if (found === undefined) throw new Error(`no queue ${name}`);
  return found;
};

async function failJob(queue: string, code: string, times: number): Promise<void> {
  const jobId = await addJob(db.sql, { queue });
  for (let i = 0; i < times; i += 1) {
    if (i > 0) await makeDue(db.pool, jobId);
    const lease = await claimJob(db.sql, queue);
    await callRow(db.sql, 'fail', { ...lease, error: { code, message: '' }, class: 'transient' });
  }
}

describe('S1.19 leasehold.metrics', () => {
  test('returns times and counts per queue, and how long a claim takes', async () => {
    const queue = 'measured';
    await callValue(db.sql, 'configure_queue', {
      queue,
      settings: { concurrency: 7 },
      actor: 'test',
    });
    await addJob(db.sql, { queue });
    const lease = await claimJob(db.sql, queue);
    await addJob(db.sql, { queue });
    // The routine measures itself with the clock.
    await resumeClock(db.pool);
    const metrics = await read();
    expect(queueIn(metrics, queue)).toEqual({
      name: queue,
      paused: false,
      delivery: 'handler',
      concurrency: 7,
      first_run_at: expect.stringMatching(/Z$/) as string,
      first_lease_end_at: lease.lease_expires_at.toISOString(),
      oldest_dead_at: null,
      oldest_escalated_at: null,
      due: 1,
      scheduled: 0,
      waiting: 0,
      retrying: 0,
      parked: 0,
      running: 1,
      close_to_expiry: 0,
      expired: 0,
      dead: 0,
      escalated: 0,
      peek_ms: expect.any(Number) as number,
    });
    expect(queueIn(metrics, queue).peek_ms).toBeGreaterThan(0);
    expect(metrics.read_ms).toBeGreaterThan(queueIn(metrics, queue).peek_ms ?? Infinity);
    await addJob(db.sql, { queue: 'never claimed' });
    expect(queueIn(await read(), 'never claimed').peek_ms).toBeNull();
    expect(metrics.counted_up_to).toBe(1_000);
  });

  test('leasehold.recent_transitions and leasehold.quantiles: the time until a job is taken, and until it is completed', async () => {
    const queue = 'latencies';
    for (const seconds of [1, 2, 3]) {
      await addJob(db.sql, { queue });
      await advanceClock(db.pool, seconds * 20_000);
      const lease = await claimJob(db.sql, queue);
      await advanceClock(db.pool, seconds * 5_000);
      await callRow(db.sql, 'complete', lease);
    }
    // To a twentieth of a second, because a paused clock creeps.
    const quantiles = (...values: number[]) => {
      const [p50, p95, p99] = values.map((ms): unknown => expect.closeTo(ms, -2));
      return { count: 3, p50, p95, p99 };
    };
    expect((await read()).recent.queues[queue]).toEqual({
      transitions: { created: 3, claimed: 3, completed: 3 },
      claim_ms: quantiles(40_000, 58_000, 59_600),
      run_ms: quantiles(10_000, 14_500, 14_900),
      total_ms: quantiles(50_000, 72_500, 74_500),
      retries: [],
    });
  });

  test('counts retries by error code and attempt, and adds up the rare ones', async () => {
    await failJob('retries', 'timeout', 2);
    await failJob('retries', 'timeout', 1);
    await failJob('retries', 'declined', 1);
    expect((await read()).recent.queues['retries']?.retries).toEqual([
      { code: 'timeout', attempt: 1, count: 2 },
      { code: 'declined', attempt: 1, count: 1 },
      { code: 'timeout', attempt: 2, count: 1 },
    ]);
    for (let i = 0; i < 22; i += 1) await failJob('many codes', `code ${i}`, 1);
    const retries = (await read()).recent.queues['many codes']?.retries ?? [];
    expect(retries).toHaveLength(21);
    expect(retries.at(-1)).toEqual({ code: null, attempt: null, count: 2 });
  });

  test('does not count a permanent failure as a retry', async () => {
    const queue = 'at once';
    await addJob(db.sql, { queue });
    const lease = await claimJob(db.sql, queue);
    const error = { code: 'gone', message: '' };
    await callRow(db.sql, 'fail', { ...lease, error, class: 'permanent' });
    expect((await read()).recent.queues[queue]).toMatchObject({
      transitions: { failed: 1, dead: 1 },
      retries: [],
    });
  });

  test('counts late reports by kind, for five minutes', async () => {
    await db.pool.query(
      `insert into leasehold.queue_events (xact_id, type, actor, details, queue, at)
       select null, 'lost_report', 'w', jsonb_build_object('job_id', leasehold.new_job_id(), 'kind', kind), 'lost', now() - age
       from (values
         ('complete', interval '1 second'), ('complete', '2 minutes'), ('heartbeat', '4 minutes'), ('fail', '6 minutes')
       ) r (kind, age)`,
    );
    expect((await read()).lost).toEqual([
      { queue: 'lost', kind: 'complete', count: 2 },
      { queue: 'lost', kind: 'heartbeat', count: 1 },
    ]);
  });

  test('counts lock waits and connections of the whole server', async () => {
    const holder = await db.pool.connect();
    const waiter = await db.pool.connect();
    try {
      await holder.query('begin');
      await holder.query('select pg_advisory_xact_lock(77)');
      const second = waiter.query('select pg_advisory_lock(77)');
      await untilBlocked(db.pool);
      const { database } = await read();
      expect(database.lock_waits).toBeGreaterThanOrEqual(1);
      expect(database.connections).toBeGreaterThanOrEqual(2);
      expect(database.max_connections).toBeGreaterThan(database.connections);
      await holder.query('rollback');
      await second;
    } finally {
      holder.release();
      waiter.release(true);
    }
  });
});
