/** The life of a job with each feature, through the same functions that producers and workers call. */
import { randomBytes } from 'node:crypto';
import { uuidv7 } from 'uuidv7';

import { callRow, callSql } from '../../../shared/database/call-sql.ts';
import { enqueueBatch } from '../../../shared/jobs/enqueue.ts';
import type { NewJob } from '../../../shared/jobs/options.ts';
import type { Sql } from '../../../shared/lib/ports.ts';
import { claimEvents } from '../../../shared/outbox/relay.ts';
import { claimJobs } from '../../support/sql/lease-core.ts';
import type { Lease } from '../../support/sql/lease-core.ts';
import { OWNER as owner } from '../job-cost/loops.ts';
import {
  BATCH_LEASE_SECONDS as leaseSeconds,
  BATCH_SIZE,
} from '../support/systems/leasehold-calls.ts';

export interface Feature {
  readonly name: string;
  /** Settings of its queue. */
  readonly settings?: object;
  /** Adds `count` jobs and finishes them. */
  run(sql: Sql, queue: string, count: number): Promise<void>;
}

interface Life {
  readonly perCall?: number;
  readonly options?: (index: number) => Partial<NewJob>;
  readonly work?: (sql: Sql, lease: Lease) => Promise<unknown>;
  readonly failsOnce?: boolean;
}

const FAIR = { key_mode: 'fair', key_concurrency: 10, key_after_death: 'continue' };
const tenant = (index: number) => ({ ordering_key: `tenant-${index % 5}` });
/** Postgres cannot compress random text. */
const text = (bytes: number): string => randomBytes(bytes * 0.75).toString('base64');

export const PLAIN: Feature = { name: 'plain', run: jobs({}) };
export const BATCHED: Feature = { name: 'batches of 50', run: jobs({ perCall: BATCH_SIZE }) };

export const FEATURES: readonly Feature[] = [
  PLAIN,
  BATCHED,
  { name: 'ordering key', run: jobs({ options: tenant }) },
  { name: 'fair share', settings: FAIR, run: jobs({ options: tenant }) },
  {
    name: 'fair share, batches of 50',
    settings: FAIR,
    run: jobs({ options: tenant, perCall: BATCH_SIZE }),
  },
  { name: 'dedup key', run: jobs({ options: () => ({ dedup_key: uuidv7() }) }) },
  { name: 'three tags', run: jobs({ options: () => ({ tags: ['shop', 'europe', text(12)] }) }) },
  { name: 'concurrency limit', settings: { concurrency: 100 }, run: jobs({}) },
  {
    name: 'rate limit',
    settings: { rate_limit_units: 10_000, rate_limit_per_ms: 1000 },
    run: jobs({}),
  },
  { name: 'one retry', settings: { backoff_initial_ms: 0 }, run: jobs({ failsOnce: true }) },
  {
    name: 'one heartbeat',
    run: jobs({ work: (sql, lease) => callRow(sql, 'heartbeat', { ...lease, step: 1 }) }),
  },
  { name: 'one step', run: jobs({ work: (sql, lease) => steps(sql, lease, 1) }) },
  { name: 'three steps', run: jobs({ work: (sql, lease) => steps(sql, lease, 3) }) },
  ...[1, 10, 100].map((kb) => ({
    name: `payload of ${kb} kB`,
    run: jobs({ options: () => ({ payload: text(kb * 1000) }) }),
  })),
  { name: 'outbox event, without a job', run: events },
];

function jobs({ perCall = 1, options, work, failsOnce = false }: Life): Feature['run'] {
  return async (sql, queue, count) => {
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
  };
}

async function steps(sql: Sql, lease: Lease, count: number): Promise<void> {
  const held = { job_id: lease.job_id, owner: lease.owner, fencing_token: lease.fencing_token };
  await callSql(sql, 'load_steps', held);
  for (let at = 0; at < count; at += 1) {
    const step = { ...held, name: `step-${at}`, state: 'done', result: `"${text(100)}"` };
    await callSql(sql, 'save_steps', { owner, steps: [step] });
  }
}

async function events(sql: Sql, _queue: string, count: number): Promise<void> {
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
