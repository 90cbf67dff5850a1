/** A report that frees a key or a limited slot carries its worker's next claim. */
import pg from 'pg';
import { describe, expect, onTestFinished, test } from 'vitest';

import { defineJob, unchecked } from '../../../functions/package/index.ts';
import type { Job } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { useDatabase } from '../../support/fixture.ts';
import { RecordingLog } from '../../support/recording-log.ts';

const db = await useDatabase({ clock: 'running' });

const POLLING = { timeout: 20_000, interval: 10 };
const NUMBERS = [0, 1, 2, 3, 4, 5, 6, 7];

/** Handles the n-th shared statement, counted from 1. */
type Intercept = (
  send: Send,
  n: number,
  query: (text: string) => Promise<unknown>,
) => Promise<unknown>;
type Send = () => Promise<unknown>;

function openApp(list: Job[], intercept: Intercept = (send) => send(), max = 10) {
  const pool = new pg.Pool({ connectionString: db.pgUrl, max });
  onTestFinished(() => pool.end());
  const sent = { shared: 0, claims: 0, reports: 0 };
  pool.on('connect', (client) => {
    const query = client.query.bind(client) as (...args: unknown[]) => Promise<unknown>;
    client.query = ((config: { text?: string }, ...more: unknown[]) => {
      const send = () => query({ ...config }, ...more);
      const text = config.text ?? '';
      if (text.includes('claim_after_report')) return intercept(send, (sent.shared += 1), query);
      if (text.includes('claim_as_app')) sent.claims += 1;
      if (/leasehold\.(?:complete|fail|report_batch)/.test(text)) sent.reports += 1;
      return query(config, ...more);
    }) as never;
  });
  return {
    pool,
    sent,
    jobs: leasehold({ jobs: list, database: pool, logger: new RecordingLog() }),
  };
}

function defineChain(options: object, during?: (n: number) => unknown) {
  const seen = { order: [] as number[], peak: 0 };
  let running = 0;
  const job = defineJob({
    type: 'link',
    schema: unchecked<number>(),
    maxAttempts: 1,
    ...options,
    run: async ({ payload }) => {
      seen.order.push(payload);
      seen.peak = Math.max(seen.peak, (running += 1));
      try {
        await during?.(payload);
      } finally {
        running -= 1;
      }
    },
  });
  return { job, seen, all: NUMBERS.map((n) => job.job(n)) };
}

const listEnds = () => db.select(`select state || ' ' || attempt from leasehold.finished_jobs`);
const ALL_AT_ONCE = NUMBERS.map(() => 'succeeded 1');

const cut = () => Promise.reject(Object.assign(new Error('reset'), { code: 'ECONNRESET' }));
const FAULTS: [string, (send: Send) => Promise<unknown>][] = [
  ['is lost', cut],
  ['loses its response', (send) => send().then(cut)],
  ['arrives twice', (send) => send().then(send)],
];

describe.for([
  { chain: 'an ordering key', options: { orderingKey: () => 'key' } },
  { chain: 'a limit of one', options: { concurrency: 1 } },
])('behind $chain', ({ options }) => {
  test('each job takes one statement', async () => {
    const { job, seen, all } = defineChain(options);
    const { jobs, sent } = openApp([job]);
    await jobs.enqueue(all);
    await jobs.runDue();
    expect(seen).toEqual({ order: NUMBERS, peak: 1 });
    expect(sent).toMatchObject({ shared: NUMBERS.length, reports: 0 });
    expect(sent.claims).toBeLessThanOrEqual(4);
  });

  test.for(FAULTS)(
    'a statement that %s repeats and reorders nothing',
    { tags: 'slow' },
    async ([, fault]) => {
      const { job, seen, all } = defineChain(options);
      const { jobs } = openApp([job], (send, n) => (n % 3 === 2 ? fault(send) : send()));
      await jobs.enqueue(all);
      await jobs.runDue();
      expect(seen).toEqual({ order: NUMBERS, peak: 1 });
      expect(await listEnds()).toEqual(ALL_AT_ONCE);
    },
  );

  test('the jobs go on without a response that is slow', { tags: 'slow' }, async () => {
    const last = Promise.withResolvers<void>();
    const { job, seen, all } = defineChain(options, (n) => n === NUMBERS.at(-1) && last.resolve());
    const { jobs } = openApp([job], async (send, n) => {
      const response = await send();
      if (n === 2) await last.promise;
      return response;
    });
    await jobs.enqueue(all);
    await jobs.runDue();
    expect(seen).toEqual({ order: NUMBERS, peak: 1 });
    expect(await listEnds()).toEqual(ALL_AT_ONCE);
  });

  test(
    'a job that a late statement has leased is released, and keeps its attempt',
    { tags: 'slow' },
    async () => {
      const mayArrive = Promise.withResolvers<void>();
      const { job, seen, all } = defineChain(options);
      const { jobs } = openApp([job], async (send, n, query) => {
        if (n > 1) return await send();
        await mayArrive.promise;
        // Only the late statement may see the last job.
        await query(`begin; select leasehold.enqueue(leasehold.new_job_id(), 'link', 'link', '7')`);
        const response = await send();
        await query('commit');
        return response;
      });
      await jobs.enqueue(all.slice(0, 7));
      const running = jobs.runDue();
      await expect.poll(listEnds, POLLING).toHaveLength(7);
      mayArrive.resolve();
      const releases = `select from leasehold.job_events where type = 'released'`;
      await expect.poll(() => db.select(releases), POLLING).toHaveLength(1);
      await running;
      await jobs.runDue();
      expect(seen).toEqual({ order: NUMBERS, peak: 1 });
      expect(await listEnds()).toEqual(ALL_AT_ONCE);
    },
  );
});

describe('jobs that fail behind a limit of one', { tags: 'slow' }, () => {
  const defineFailing = () =>
    defineChain({ concurrency: 1, maxAttempts: 2, backoff: '1 hour' }, () => {
      throw new Error('Busy.');
    });
  const listAttempts = () => db.select(`select outcome || ' ' || attempt from leasehold.attempts`);
  const ALL_FAILED_ONCE = NUMBERS.map(() => 'failed 1');

  test('each take one statement', async () => {
    const { job, seen, all } = defineFailing();
    const { jobs, sent } = openApp([job]);
    await jobs.enqueue(all);
    await jobs.runDue();
    expect(seen).toEqual({ order: NUMBERS, peak: 1 });
    expect(sent).toMatchObject({ shared: NUMBERS.length, reports: 0 });
    expect(await listAttempts()).toEqual(ALL_FAILED_ONCE);
  });

  test.for(FAULTS)('lose no attempt to a statement that %s', async ([, fault]) => {
    const { job, seen, all } = defineFailing();
    const { jobs } = openApp([job], (send, n) => (n % 3 === 2 ? fault(send) : send()));
    await jobs.enqueue(all);
    await jobs.runDue();
    expect(seen).toEqual({ order: NUMBERS, peak: 1 });
    expect(await listAttempts()).toEqual(ALL_FAILED_ONCE);
  });
});

test(
  'while the pool is full, the report gets through, and no job is claimed',
  { tags: 'slow' },
  async () => {
    let held: pg.PoolClient | undefined;
    const { job, seen, all } = defineChain({ orderingKey: () => 'key' }, async (n) => {
      if (n === 0) held = await pool.connect();
    });
    const { jobs, pool } = openApp([job], undefined, 1);
    await jobs.enqueue(all);
    const running = jobs.runDue();
    await expect.poll(listEnds, POLLING).toHaveLength(1);
    expect(await db.select('select from leasehold.job_state where owner is not null')).toEqual([]);
    held?.release();
    await running;
    expect(seen.order).toEqual(NUMBERS);
    expect(await listEnds()).toEqual(ALL_AT_ONCE);
  },
);

test("a job's replacement starts beside the next job of its key", async () => {
  const replaced = Promise.withResolvers<void>();
  const { job, seen } = defineChain({}, async (n) => {
    if (n === 0) await jobs.enqueue(job, 2, { dedupKey: 'report', onDuplicate: 'replace' });
    if (n === 1) await replaced.promise;
    if (n === 2) replaced.resolve();
  });
  const { jobs } = openApp([job]);
  await jobs.enqueue(job, 0, { orderingKey: 'key', dedupKey: 'report' });
  await jobs.enqueue(job, 1, { orderingKey: 'key' });
  await jobs.runDue();
  expect(seen.order.toSorted((a, b) => a - b)).toEqual([0, 1, 2]);
});
