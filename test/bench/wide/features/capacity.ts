/**
 * The rows for capacity planning: the whole life of a job with each option, and its maintenance.
 * They call the same functions as producers and workers, one statement at a time.
 */
import { randomBytes } from 'node:crypto';
import { uuidv7 } from 'uuidv7';

import { readRoutines } from '../../../../functions/platforms/node/migrations/routines.ts';
import { callRow, callSql } from '../../../../shared/database/call-sql.ts';
import { enqueueBatch } from '../../../../shared/jobs/enqueue.ts';
import type { NewJob } from '../../../../shared/jobs/options.ts';
import { MAX_RETENTION_ROWS } from '../../../../shared/lib/limits.ts';
import type { Sql } from '../../../../shared/lib/ports.ts';
import { claimEvents } from '../../../../shared/outbox/relay.ts';
import { rollUpStats } from '../../../../shared/stats/roll-up.ts';
import { claimJobs } from '../../../support/sql/lease-core.ts';
import type { Lease } from '../../../support/sql/lease-core.ts';
import { OWNER as owner } from '../../job-cost/loops.ts';
import {
  BATCH_LEASE_SECONDS as leaseSeconds,
  BATCH_SIZE,
  directSql,
  plainSql,
} from '../../support/systems/leasehold-calls.ts';
import type { Feature } from '../feature.ts';
import { addJobs, countEnded, countRows } from '../jobs.ts';

interface Life {
  /** Settings of the job's queue. */
  readonly settings?: object;
  readonly isPrepared?: boolean;
  readonly perCall?: number;
  readonly options?: (index: number) => Partial<NewJob>;
  readonly work?: (sql: Sql, lease: Lease) => Promise<unknown>;
  readonly failsOnce?: boolean;
}

const queue = 'life';
const FAIR = { key_mode: 'fair', key_concurrency: 10, key_after_death: 'continue' };
const tenant = (index: number) => ({ ordering_key: `tenant-${index % 5}` });
/** Postgres cannot compress random text. */
const text = (bytes: number): string => randomBytes(bytes * 0.75).toString('base64');

export const CAPACITY: readonly Feature[] = [
  life('plain', {}),
  life('plain, prepared statements', { isPrepared: true }),
  life('batches of 50', { perCall: BATCH_SIZE }),
  life('ordering key', { options: tenant }),
  life('fair share', { settings: FAIR, options: tenant }),
  life('fair share, batches of 50', { settings: FAIR, options: tenant, perCall: BATCH_SIZE }),
  life('dedup key', { options: () => ({ dedup_key: uuidv7() }) }),
  life('three tags', { options: () => ({ tags: ['shop', 'europe', text(12)] }) }),
  life('concurrency limit', { settings: { concurrency: 100 } }),
  life('rate limit', { settings: { rate_limit_units: 10_000, rate_limit_per_ms: 1000 } }),
  life('one retry', { settings: { backoff_initial_ms: 0 }, failsOnce: true }),
  life('one heartbeat', { work: (sql, lease) => callRow(sql, 'heartbeat', { ...lease, step: 1 }) }),
  life('one step', { work: (sql, lease) => steps(sql, lease, 1) }),
  life('three steps', { work: (sql, lease) => steps(sql, lease, 3) }),
  ...[1, 10, 100].map((kb) =>
    life(`payload of ${kb} kB`, { options: () => ({ payload: text(kb * 1000) }) }),
  ),
  {
    name: 'life-outbox-event',
    capacity: 'outbox event, without a job',
    size: 40,
    sql: ({ pool, n }) => events(plainSql(pool), n),
    count: countRows(
      'leasehold.outbox_events e where not exists (select from leasehold.outbox_pending)',
    ),
  },
  {
    name: 'roll-up',
    capacity: 'maintenance: roll-up for the charts',
    size: 500,
    prepare: (round) => addJobs(round, 'succeeded', () => ({ tags: [] })),
    sql: ({ pool }) => rollUpStats(plainSql(pool), { calls: 100 }),
    count: async ({ api }) => (await api.readStats({ range: '1h' })).total.done,
  },
  {
    name: 'retention',
    capacity: 'maintenance: retention',
    size: 500,
    prepare: async (round) => {
      await addJobs(round, 'succeeded', () => ({ tags: [] }));
      await rollUpStats(plainSql(round.pool), { calls: 100 });
      // For retention, it is eight days later, and a new sweep begins.
      const routine = new Map(readRoutines()).get('retain') ?? '';
      await round.sql(
        routine.replaceAll('clock_timestamp()', "(clock_timestamp() + interval '8 days')"),
      );
      await round.sql(
        `update leasehold.maintenance set retention_hash = null where kind = 'cursor' and name = 'jobs'`,
      );
    },
    sql: async ({ pool, n }) => {
      for (let left = n; left > 0; left -= MAX_RETENTION_ROWS)
        await callRow(plainSql(pool), 'retain', { limit: MAX_RETENTION_ROWS, key_hours: 24 });
    },
    count: async (round) => round.n - (await countRows('leasehold.jobs')(round)),
  },
];

function life(capacity: string, given: Life): Feature {
  return {
    name: `life-${capacity.toLowerCase().replaceAll(/\W+/g, '-')}`,
    capacity,
    size: given.perCall === undefined ? 30 : 150,
    prepare: async (round) => {
      await round.sql('select leasehold.configure_queue($1, $2)', [queue, given.settings ?? {}]);
      // Real tables are not empty, and Postgres plans differently for empty ones.
      await addJobs({ ...round, n: round.n });
    },
    sql: async ({ pool, n }) => {
      const client = await pool.connect();
      await live((given.isPrepared ? directSql : plainSql)(client), n, given).finally(() =>
        client.release(),
      );
    },
    count: countEnded('succeeded'),
  };
}

async function live(
  sql: Sql,
  count: number,
  { perCall = 1, options, work, failsOnce }: Life,
): Promise<void> {
  const waiting = Array.from({ length: count }, (_, index) => ({
    id: uuidv7(),
    queue,
    type: 'bench',
    payload: text(100),
    ...options?.(index),
  }));
  while (waiting.length > 0)
    await enqueueBatch(sql, { jobs: waiting.splice(0, perCall), actor: owner });
  for (let left = count; left > 0;) {
    const reports = await claimJobs(sql, {
      queue,
      owner,
      claim_id: uuidv7(),
      limit: perCall,
      lease_seconds: leaseSeconds,
    });
    if (reports[0] === undefined) throw new Error(`A claim found none of ${left} jobs.`);
    const lease = { ...reports[0], owner };
    await work?.(sql, lease);
    if (failsOnce && lease.attempt === 1) {
      const error = { code: 'timeout', message: text(100) };
      await callRow(sql, 'fail', { ...lease, error, class: 'transient' });
      continue;
    }
    const ends =
      perCall > 1
        ? await callSql(sql, 'complete_batch', { owner, reports })
        : [await callRow(sql, 'complete', lease)];
    left -= ends.filter(({ outcome }) => outcome === 'succeeded').length;
  }
}

async function steps(sql: Sql, lease: Lease, count: number): Promise<void> {
  const held = { job_id: lease.job_id, owner: lease.owner, fencing_token: lease.fencing_token };
  await callSql(sql, 'load_steps', held);
  for (let at = 0; at < count; at += 1) {
    const step = { ...held, name: `step-${at}`, state: 'done', result: `"${text(100)}"` };
    await callSql(sql, 'save_steps', { owner, steps: [step] });
  }
}

async function events(sql: Sql, count: number): Promise<void> {
  for (let done = 0; done < count; done += 1) {
    const event = {
      id: uuidv7(),
      aggregate_type: 'order',
      aggregate_id: uuidv7(),
      type: 'placed',
      payload: text(100),
    };
    await callRow(sql, 'append_event', { ...event, actor: owner });
  }
  for (let left = count; left > 0;) {
    const claimed = await claimEvents(sql, {
      owner,
      claim_id: uuidv7(),
      lease_seconds: leaseSeconds,
      limit: 100,
    });
    if (claimed === undefined) throw new Error(`A claim found none of ${left} events.`);
    const results = claimed.events.map(({ id }) => ({ id, outcome: 'published' as const }));
    await callRow(sql, 'acknowledge_events', {
      ...claimed.lease,
      results,
      more: false,
      lease_seconds: leaseSeconds,
      max_attempts: 10,
    });
    left -= results.length;
  }
}
