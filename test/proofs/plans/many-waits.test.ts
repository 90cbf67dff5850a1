/** What whole workloads read, through `jobs.*`, counted by the statistics of Postgres. */
import pg from 'pg';
import { expect, onTestFinished, test } from 'vitest';

import { defineEvent, defineJob, unchecked } from '../../../functions/package/index.ts';
import { leasehold } from '../../../functions/package/node.ts';
import { NO_GRACE } from '../../support/clock.ts';
import { createTestDatabase } from '../../support/database.ts';
import { RecordingLog } from '../../support/recording-log.ts';

/** One connection, because only the session that has read pages can publish its counts. */
async function open() {
  const db = await createTestDatabase({ clock: 'real' });
  const pool = new pg.Pool({ ...db.pool.options, max: 1, idleTimeoutMillis: 0 });
  onTestFinished(() => pool.end().then(() => db.drop()));
  const readPages = async (): Promise<number> => {
    await pool.query('select pg_stat_force_next_flush()');
    const { rows } = await pool.query<{ pages: number }>(
      `select sum(heap_blks_hit + heap_blks_read + idx_blks_hit + idx_blks_read)::int as pages from pg_statio_user_tables`,
    );
    return rows[0]?.pages ?? 0;
  };
  return { pool, readPages };
}

const paid = defineEvent({ type: 'paid', schema: unchecked<string>(), key: (id) => id });

async function countPages(length: number, kind: string, arrival: string): Promise<number> {
  const { pool, readPages } = await open();
  const keys = Array.from({ length }, (_, at) => `k${at}`);
  const timeout = '1 day';
  const gather = defineJob({
    type: 'gather',
    run: async (_, ctx) => {
      await Promise.all(
        keys.map((key) =>
          kind === 'events' ? ctx.waitFor(paid, { key, timeout }) : ctx.waitFor(key, { timeout }),
        ),
      );
    },
  });
  const jobs = leasehold({
    jobs: [gather],
    database: pool,
    logger: new RecordingLog(),
    ...NO_GRACE,
  });
  const { id } = await jobs.enqueue(gather);
  await jobs.runDue();
  const send = (key: string) =>
    kind === 'events' ? jobs.publish(paid, key) : jobs.sendSignal(id, key);
  // Each of these costs a replay, so five stand for all.
  if (arrival === 'one by one') {
    const opened = await readPages();
    for (const key of keys.slice(-5)) await send(key).then(() => jobs.runDue());
    return opened + (((await readPages()) - opened) * length) / 5;
  }
  for (const key of keys) await send(key);
  await jobs.runDue();
  const pages = await readPages();
  expect(await jobs.get(id)).toMatchObject({ state: 'succeeded' });
  return pages;
}

test.for([
  ['events', 'together'],
  ['signals', 'together'],
  ['events', 'one by one'],
] as const)(
  '800 waits for %s that come %s read at most 25 times the pages of 50',
  { timeout: 180_000 },
  async ([kind, arrival]) => {
    const few = await countPages(50, kind, arrival);
    expect((await countPages(800, kind, arrival)) / few).toBeLessThanOrEqual(25);
  },
);

test('a poll reads a few pages per quiet queue', async () => {
  const { pool, readPages } = await open();
  await pool.query(
    `select leasehold.enqueue(leasehold.new_job_id(), 'q' || n, 't', '1', 3600000 + n) from generate_series(1, 500) n`,
  );
  const before = await readPages();
  await pool.query(
    'select leasehold.next_wake(), (select count(*) from leasehold.due_queues(1000, 1))',
  );
  expect((await readPages()) - before).toBeLessThan(500 * 7);
});
